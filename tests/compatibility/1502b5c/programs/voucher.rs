//! Updates issue a voucher, keep it, and delete it.

use dynamokv_client::{Change, Client, Result};

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    client
        .update_with("voucher", |_| Change::Put("10 %".into()))
        .await?;

    let kept = client.update_with("voucher", |_| Change::Keep).await?;
    assert!(!kept.deleted);
    assert_eq!(client.get("voucher").await?.values[0].bytes, "10 %");

    let redeemed = client.update_with("voucher", |_| Change::Delete).await?;
    assert!(redeemed.deleted);
    assert!(client.get("voucher").await?.values.is_empty());
    Ok(())
}
