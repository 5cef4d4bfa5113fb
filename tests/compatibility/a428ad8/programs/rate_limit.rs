//! A counter of requests expires as a whole, until it is told to persist.

use std::time::Duration;

use dynamokv_client::{Client, Result};

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    let requests = client.counter("requests:ada");
    assert!(!requests.expire(DAY).await?);

    requests.add(1).await?;
    assert_eq!(requests.ttl().await?, None);
    assert!(requests.expire(DAY).await?);

    assert_eq!(requests.add(1).await?, 2);
    assert!(requests.ttl().await?.unwrap() > DAY / 2);

    assert!(requests.persist().await?);
    assert_eq!(requests.ttl().await?, None);
    Ok(())
}
