//! A cluster that the example of 0.1.1 has stored opens whole.

use dynamokv_compose::Result;
use dynamokv_storage::{Batch, Engine, Family};
use dynamokv_testkit::golden::from_hex;

use crate::MINUTE;
use crate::cluster::{Cluster, ensure, eventually};
use crate::pipes::Pipes;

/// All entries of three members, each as its node, family, key and value.
const ENTRIES: &str = include_str!("stored-by-0.1.1.txt");

#[tokio::test(start_paused = true)]
async fn the_data_of_the_last_release_opens_and_moves_to_a_new_node() -> Result<()> {
    let pipes = Pipes::default();
    for line in ENTRIES.lines() {
        let [node, family, key, value] = line.split(',').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let family = Family::CLUSTER
            .into_iter()
            .find(|it| it.to_string() == family);
        let mut batch = Batch::new();
        batch.put(&family.unwrap(), from_hex(key), from_hex(value));
        pipes.disks[node].write(batch)?;
    }

    let mut cluster = Cluster::new(pipes);
    for name in ["oslo", "lima", "pune", "cork"] {
        cluster.start(name).await?;
    }
    eventually(async || ensure(cluster.is_joined(), "the members differ")).await?;
    cluster.nodes["oslo"].leave(MINUTE).await?;

    for number in 0..3 {
        let read = cluster.nodes["cork"].read(format!("cart {number}")).await?;
        assert_eq!(read.siblings, ["bread"]);
    }
    Ok(())
}
