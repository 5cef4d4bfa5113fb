//! A counter of likes goes up and down, and begins at zero again after a delete.

use dynamokv_client::{Client, CrdtKind, Result};

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    let likes = client.counter("likes");
    assert_eq!(likes.get().await?, 0);

    tokio::try_join!(likes.add(4), likes.add(6))?;
    assert_eq!(likes.add(-3).await?, 7);
    assert_eq!(client.types("likes").await?, [CrdtKind::Counter]);

    likes.delete().await?;
    assert_eq!(likes.add(1).await?, 1);
    Ok(())
}
