//! A set of tags is listed in order, as a whole and by pages.

use dynamokv_client::{Client, Result};
use futures_util::TryStreamExt;

#[tokio::test]
async fn main() {
    super::embedded::run(program).await;
}

async fn program(client: Client) -> Result<()> {
    let tags = client.set("tags");
    tags.add(["rust", "draft", "news", "async"]).await?;
    tags.remove(["draft", "news"]).await?;
    tags.add(["news", "rust"]).await?;
    assert!(!tags.contains("draft").await?);
    assert_eq!(tags.size().await?, 3);

    let all: Vec<_> = tags.members().try_collect().await?;
    assert_eq!(all, ["async", "news", "rust"]);

    let page = tags.page("news", 1).await?;
    assert_eq!(page.elements.len(), 1);
    assert_eq!(page.elements[0].name, "news");
    let page = tags.page(page.next.unwrap(), 10).await?;
    assert_eq!(page.elements[0].name, "rust");
    Ok(())
}
