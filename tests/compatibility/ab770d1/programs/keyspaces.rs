//! A program sets up its keyspaces in one call, with several changes of the same name.

use std::time::Duration;

use dynamokv::{EngineKind, Node, NodeConfig};
use dynamokv_rpc::{AdminError, AdminService, pb};

/// Long enough for a loaded machine.
const WAIT_MS: u32 = 120_000;

async fn change(node: &Node, changes: &[(&str, &str)]) -> Result<pb::SettingsResponse, AdminError> {
    let changes = changes.iter().map(|(keyspace, value)| pb::SettingChange {
        name: format!("keyspace/{keyspace}"),
        value: Some(value.to_string()),
    });
    let request = pb::ChangeSettingsRequest {
        changes: changes.collect(),
        without_other_keyspaces: false,
        wait_ms: WAIT_MS,
    };
    node.parts().service().change_settings(request).await
}

#[tokio::test]
async fn main() {
    let mut config = NodeConfig::default();
    config.listen = "127.0.0.1:0".to_owned();
    config.engine = EngineKind::Memory;
    config.single = true;
    let node = Node::builder(config).start().await.unwrap();
    assert!(
        node.wait_until_stable(Duration::from_millis(WAIT_MS.into()))
            .await
    );

    let changes = [
        ("locks", "create linearizable"),
        ("carts", "create"),
        ("carts", "update strict"),
    ];
    let shown = change(&node, &changes).await.unwrap().settings;
    for (name, value) in [
        ("keyspace/locks", "linearizable"),
        ("keyspace/carts", "strict"),
    ] {
        let setting = shown.iter().find(|setting| setting.name == name);
        assert_eq!(setting.unwrap().value, value);
    }

    let again = change(&node, &[("carts", "create")]).await;
    assert!(
        matches!(again, Err(AdminError::Precondition(_))),
        "{again:?}"
    );
}
