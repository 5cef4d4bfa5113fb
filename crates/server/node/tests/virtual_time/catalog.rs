//! Orders while members are cut off from each other.

use std::time::Duration;

use dynamokv::AdminError;
use dynamokv::api::{Failure, Store, Trusted, Values, Write};
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::{CreateTokenRequest, RevokeTokenRequest, SettingsRequest, TokensRequest};
use dynamokv::storage::ObjectKey;
use dynamokv_testkit::setting_changes;
use tokio::time::sleep;

use super::cluster::{
    Network, Node, get, keyspace, members, order, put, request_for, until, upgraded_members,
};

async fn values(through: &Node, key: &ObjectKey) -> Result<usize, Failure> {
    Ok(get(through, key).await?.values.len())
}

async fn is_revoked(node: &Node) -> bool {
    let listed = node
        .service()
        .tokens(TokensRequest::default())
        .await
        .unwrap();
    listed.tokens[0].revoked
}

#[tokio::test(start_paused = true)]
async fn a_minority_confirms_no_order_but_spreads_a_revocation() {
    let network = Network::default();
    let nodes: [_; 5] = members(3, &network).await;
    let request = CreateTokenRequest {
        name: "shop".to_owned(),
        roles: vec!["read".to_owned()],
        valid_for_s: 3_600,
        ..CreateTokenRequest::default()
    };
    let id = nodes[0].service().create_token(request).await.unwrap().id;
    network.apart.lock().extend([NodeId(4), NodeId(5)]);

    let confirmed = order(&nodes[0], "carts", "create strict").await.unwrap();
    assert_eq!(
        confirmed.lacking,
        [NodeId(4).to_string(), NodeId(5).to_string()]
    );
    let waiting = async {
        sleep(Duration::from_millis(100)).await;
        nodes[4]
            .service()
            .settings(SettingsRequest::default())
            .await
            .unwrap()
            .waits_for
    };
    let (rival, waits_for) = tokio::join!(order(&nodes[4], "carts", "create last-writer"), waiting);
    assert!(matches!(rival, Err(AdminError::Unknown(_))), "{rival:?}");
    assert_eq!(waits_for, [1, 2, 3].map(|id| NodeId(id).to_string()));
    let revoked = nodes[4]
        .service()
        .revoke_token(RevokeTokenRequest { id })
        .await;
    assert!(
        matches!(revoked, Err(AdminError::Unknown(_))),
        "{revoked:?}"
    );
    assert!(is_revoked(&nodes[3]).await && !is_revoked(&nodes[0]).await);

    network.apart.lock().clear();
    for node in &nodes {
        until(async || is_revoked(node).await && keyspace(node, "carts").await.is_some()).await;
        assert_eq!(keyspace(node, "carts").await.unwrap(), "strict");
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_member_takes_while_it_lacks_a_clear_is_discarded() {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    let [old, meanwhile, new] =
        ["old", "meanwhile", "new"].map(|key| ObjectKey::new("carts", key).unwrap());
    order(&nodes[0], "carts", "create write-quorum=2")
        .await
        .unwrap();
    put(&nodes[0], &old, "v").await;
    network.apart.lock().insert(NodeId(3));
    order(&nodes[0], "carts", "clear").await.unwrap();
    let mut alone = request_for(&meanwhile, Write::put("v"));
    alone.quorum = Some(1);
    let _: Values = nodes[2].service().send(&Trusted, alone).await.unwrap();
    put(&nodes[1], &new, "v").await;
    network.apart.lock().clear();
    for node in &nodes {
        until(async || values(node, &new).await.ok() == Some(1)).await;
        for key in [&old, &meanwhile] {
            assert_eq!(values(node, key).await.unwrap(), 0);
            until(async || node.store().get(key).unwrap().is_none()).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_keyspace_is_cleared_only_with_most_owners_of_each_partition() {
    let network = Network::default();
    let nodes: [_; 5] = members(3, &network).await;
    order(&nodes[0], "locks", "create linearizable")
        .await
        .unwrap();
    let key = ObjectKey::new("locks", "key").unwrap();
    let owners = nodes[0].view().current.owners(key.token()).to_vec();
    let node = |id: NodeId| nodes.iter().find(|parts| parts.id() == id).unwrap();
    put(node(owners[0]), &key, "v").await;
    network.apart.lock().extend(&owners[..2]);
    // The two go on deciding the key, so the order must not end with success. It is refused once
    // they are known to be away.
    for repeated in ["clear", "drop", "drop"] {
        let cleared = order(node(owners[2]), "locks", repeated).await;
        assert!(
            matches!(
                cleared,
                Err(AdminError::Unknown(_) | AdminError::Precondition(_))
            ),
            "{cleared:?}"
        );
        assert_eq!(values(node(owners[0]), &key).await.unwrap(), 1);
    }
    network.apart.lock().remove(&owners[1]);
    until(async || order(node(owners[2]), "locks", "drop").await.is_ok()).await;
    assert!(values(node(owners[0]), &key).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn with_w_of_one_a_linearizable_keyspace_waits_for_every_member_and_names_it() {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    network.apart.lock().insert(NodeId(3));
    let waited = order(&nodes[0], "locks", "create linearizable")
        .await
        .unwrap_err();
    assert!(
        matches!(&waited, AdminError::Unknown(why) if why.contains(&NodeId(3).to_string())),
        "{waited}"
    );
    network.apart.lock().clear();
    for node in &nodes {
        until(async || keyspace(node, "locks").await.as_deref() == Some("linearizable")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_that_only_its_node_has_does_not_take_effect_when_that_returns() {
    // Without a later order, and with one that changes nothing.
    for later in [None, Some("strict")] {
        let network = Network::default();
        let nodes: [_; 3] = members(3, &network).await;
        order(&nodes[0], "carts", "strict").await.unwrap();
        let step = Duration::from_millis(100);
        network
            .delays
            .lock()
            .extend([(NodeId(1), step), (NodeId(2), step)]);
        // The others have promised, and their answers are on the way.
        let cut_off = async {
            sleep(step / 2).await;
            network.apart.lock().insert(NodeId(3));
        };
        let (dropped, ()) = tokio::join!(order(&nodes[2], "carts", "drop"), cut_off);
        assert!(
            matches!(dropped, Err(AdminError::Unknown(_))),
            "{dropped:?}"
        );
        match later {
            Some(settings) => drop(order(&nodes[1], "carts", settings).await.unwrap()),
            None => until(async || nodes[0].settled_catalog().is_some()).await,
        }
        network.apart.lock().clear();
        let first = || nodes[0].settled_catalog();
        until(async || {
            nodes
                .iter()
                .all(|node| first().is_some() && node.settled_catalog() == first())
        })
        .await;
        assert_eq!(keyspace(&nodes[2], "carts").await.unwrap(), "strict");
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_takes_effect_in_a_minority_and_outranks_an_earlier_end_of_one() {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    let deny = async |node: &Node, value: Option<&str>| {
        let request = setting_changes(&[("certificate/0A", value)]);
        node.service().change_settings(request).await
    };
    let is_denied = async |node: &Node| {
        let all = node
            .service()
            .settings(SettingsRequest::default())
            .await
            .unwrap();
        all.settings
            .iter()
            .any(|setting| setting.name == "certificate/a")
    };
    for value in [Some("denied"), None] {
        deny(&nodes[0], value).await.unwrap();
        assert_eq!(is_denied(&nodes[2]).await, value.is_some());
    }
    network.apart.lock().insert(NodeId(3));
    assert!(matches!(
        deny(&nodes[2], Some("denied")).await,
        Err(AdminError::Unknown(_))
    ));
    assert!(is_denied(&nodes[2]).await);
    network.apart.lock().clear();
    until(async || is_denied(&nodes[0]).await).await;
}

async fn change_all(through: &Node, changes: &[(&str, &str)]) -> Result<(), AdminError> {
    let changes = changes.iter().map(|&(name, value)| (name, Some(value)));
    let request = setting_changes(&Vec::from_iter(changes));
    through.service().change_settings(request).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_command_with_a_refused_change_has_no_effect() {
    let network = Network::default();
    let nodes: [_; 3] = upgraded_members(2, &network).await;
    order(&nodes[0], "carts", "create").await.unwrap();
    let key = ObjectKey::new("used", "key").unwrap();
    let item = ObjectKey::new("feeds", "key").unwrap();
    for key in [key, item.with_sort(&b"sort"[..]).unwrap()] {
        put(&nodes[0], &key, "v").await;
    }

    let version = async |node: &Node| {
        let settings = node.service().settings(SettingsRequest::default()).await;
        settings.unwrap().version
    };
    for refused in [
        ("keyspace/used", "linearizable"),
        ("keyspace/feeds", "ttl-max-s=60"),
        ("keyspace/carts", "create strict"),
        ("keyspace/first", "create"),
        ("keyspace/first", "update read-quorum=1"),
        ("keyspace/missing", "update strict"),
        ("token/1", "revoked"),
        ("linearizable-loss", "accepted"),
    ] {
        // One of the nodes has no copy of the key.
        for node in &nodes {
            let before = version(node).await;
            let changes = [
                ("keyspace/first", "linearizable"),
                refused,
                ("feature-delay-s", "7"),
            ];
            let error = change_all(node, &changes).await.unwrap_err();
            assert!(
                matches!(
                    error,
                    AdminError::Precondition(_) | AdminError::InvalidArgument(_)
                ),
                "{refused:?}: {error:?}"
            );
            assert_eq!(version(node).await, before, "{refused:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_change_of_a_command_applies_to_the_result_of_those_before() {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    order(&nodes[0], "used", "create").await.unwrap();
    let key = ObjectKey::new("used", "key").unwrap();
    put(&nodes[0], &key, "v").await;

    let changes = [
        ("keyspace/used", "drop"),
        ("keyspace/used", "create linearizable"),
        ("keyspace/brief", "create linearizable"),
        ("keyspace/brief", "drop"),
        ("keyspace/new", "create"),
        ("keyspace/new", "update strict"),
    ];
    change_all(&nodes[0], &changes).await.unwrap();

    assert_eq!(keyspace(&nodes[1], "used").await.unwrap(), "linearizable");
    assert_eq!(keyspace(&nodes[1], "brief").await, None);
    assert_eq!(keyspace(&nodes[1], "new").await.unwrap(), "strict");
}

#[tokio::test(start_paused = true)]
async fn a_creation_that_waits_holds_back_no_other_change() {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    network.apart.lock().insert(NodeId(3));

    let changes = [
        ("keyspace/locks", "linearizable"),
        ("keyspace/carts", "strict"),
    ];
    let waited = change_all(&nodes[0], &changes).await;

    assert!(matches!(waited, Err(AdminError::Unknown(_))), "{waited:?}");
    assert_eq!(keyspace(&nodes[1], "carts").await.unwrap(), "strict");
}
