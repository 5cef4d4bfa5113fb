//! A cart is a map, with a counter for each product and a note.

use dynamokv_client::{Client, Result};
use futures_util::TryStreamExt;

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    let cart = client.map("cart:ada");
    cart.set("note", "Ring twice.").await?;
    cart.add("milk", 3).await?;

    tokio::try_join!(
        cart.remove(["milk"]),
        cart.add("tea", 1),
        cart.add("tea", 1)
    )?;
    assert_eq!(cart.get("milk").await?, None);

    let fields: Vec<_> = cart.fields().try_collect().await?;
    let [note, tea] = &fields[..] else {
        panic!("expected two fields: {fields:?}");
    };
    assert_eq!(note.bytes, Some("Ring twice.".into()));
    assert_eq!(tea.name, "tea");
    assert_eq!(tea.number, Some(2));
    Ok(())
}
