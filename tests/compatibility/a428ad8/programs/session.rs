//! A session keeps its TTL while it is modified, and a read of one value reports siblings.

use std::time::Duration;

use dynamokv_client::{Change, Client, Context, Error, Result};

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    assert!(client.with_ttl(Duration::ZERO).is_err());
    let for_a_day = client.with_ttl(Duration::from_secs(86_400))?;
    for_a_day.put("session", "guest").await?;

    client.modify("session", |_| Change::Put("ada".into())).await?;
    let versions = client.get("session").await?;
    let session = versions.value()?.unwrap();
    assert_eq!(session.bytes, "ada");
    assert!(session.expires_ms.is_some());

    let for_ever = for_a_day.never_expiring();
    for_ever.put_with("session", "grace", &Context::new()).await?;
    let versions = client.get("session").await?;
    assert!(matches!(versions.value(), Err(Error::Siblings { count: 2, .. })));

    assert!(client.modify("session", |_| Change::Delete).await?.deleted);
    assert!(client.get("session").await?.value()?.is_none());
    Ok(())
}
