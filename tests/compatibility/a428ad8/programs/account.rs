//! An account has a value and a set under one key, and one call deletes both.

use dynamokv_client::{Client, CrdtKind, DataType, Result, TypedKey};
use futures_util::TryStreamExt;

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    client.set("account:ada").add(["admin"]).await?;
    client.put("account:ada", "Ada").await?;

    let set = DataType::Crdt(CrdtKind::Set);
    let listed = accounts(&client).await?;
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].key, "account:ada");
    assert!(listed[0].types.contains(&DataType::Value) && listed[0].types.contains(&set));
    assert_eq!(client.remains("account:ada").await?, [set]);

    client.delete_all("account:ada").await?;
    assert_eq!(accounts(&client).await?, []);
    Ok(())
}

async fn accounts(client: &Client) -> Result<Vec<TypedKey>> {
    client.keys_with_types("account:").try_collect().await
}
