//! A watch shows the present theme first, then a new one, and then its delete.

use dynamokv_client::{Client, Result};

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    let mut theme = client.watch("theme");
    assert!(theme.next().await.unwrap()?.values.is_empty());

    // The loops allow for a state that comes twice, as after a lost connection.
    client.put("theme", "dark").await?;
    let changed = loop {
        let state = theme.next().await.unwrap()?;
        if !state.values.is_empty() {
            break state;
        }
    };
    assert_eq!(changed.values[0].bytes, "dark");

    client.delete("theme").await?;
    while !theme.next().await.unwrap()?.values.is_empty() {}
    Ok(())
}
