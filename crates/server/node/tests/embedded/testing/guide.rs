use std::error::Error;
use std::time::Duration;

use dynamokv::testing::Cluster;
use dynamokv::tokio;

#[tokio::test(start_paused = true)]
async fn a_session_survives_a_crash_and_then_expires() -> Result<(), Box<dyn Error>> {
    let mut cluster = Cluster::start(3).await;
    let settings = "last-writer ttl-s=1800".parse()?;
    cluster.create_keyspace("sessions", settings).await;

    let first = cluster.client(0).in_keyspace("sessions").latest::<u32>();
    let second = cluster.client(1).in_keyspace("sessions").latest::<u32>();
    first.put("ann", &7).await?;

    cluster.kill(0).await;
    assert_eq!(second.get("ann").await?, Some(7));

    cluster.skip(Duration::from_mins(30)).await;
    assert_eq!(second.get("ann").await?, None);
    Ok(())
}
