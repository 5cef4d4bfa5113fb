//! Starts on a copy of the data directory, with default settings.

use dynamokv::api::Get;
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use super::{A_WHILE, Cluster, request_for, run};

#[test]
fn an_old_copy_does_not_vote_for_a_key_that_it_has_forgotten() {
    async fn scenario() -> bool {
        let cluster = Cluster::form(3, &[]).await;
        cluster.create_registers().await;
        cluster.world.host(1, |host| host.back_up());

        let lock = ObjectKey::new("locks", "lock").unwrap();
        cluster.kill(2);
        cluster.put(0, &lock).await;

        cluster.kill(0);
        cluster.kill(1);
        cluster.world.host(1, |host| host.restore_backup());
        for place in [1, 2] {
            cluster.world.start(place).unwrap();
        }
        sleep(A_WHILE).await;

        let read = cluster.read(2, request_for(&lock, Get::default())).await;
        read.is_none_or(|read| !read.values.is_empty())
    }
    check!(scenario, CopyTrusted);
}
