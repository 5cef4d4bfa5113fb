//! One call changes three keyspaces of a healthy node: all changes are applied, or none.

use super::embedded::Embedded;

#[tokio::test]
async fn main() {
    let changes = [
        ("keyspace/first", "strict"),
        ("keyspace/used", "linearizable"),
        ("keyspace/last", "strict"),
    ];
    let (mut embedded, result) = Embedded::after(&changes).await;

    for name in ["keyspace/first", "keyspace/last"] {
        assert_eq!(
            embedded.has(name).await,
            result.is_ok(),
            "{name}: {result:?}"
        );
    }
}
