//! The command line and its client, while a key has too few owners.

use dynamokv_client::{Change, Client, Error, LastWriter, Reason, Updated};

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster, eventually, set_keyspace};

/// Starts five nodes with the last-writer keyspace `sessions`.
async fn five_nodes() -> (Vec<TestNode>, Client) {
    let nodes = cluster(5).await;
    for node in &nodes {
        let shell = Dynamokv::through([node.address()]);
        let lists = async || exit(&shell.run(&["keys", "--items"]).await) == 0;
        eventually("all features are on", lists).await;
    }
    set_keyspace(&nodes, "sessions", "last-writer").await;

    let client = Client::connect([nodes[0].address()]).await.unwrap();
    (nodes, client)
}

/// Kills the first owners of the key `cart`. Returns a shell for the other nodes, and a key of
/// the keyspace `sessions` that had the same owners.
async fn kill_owners(
    nodes: &mut Vec<TestNode>,
    client: &Client,
    count: usize,
) -> (Dynamokv, String) {
    let doomed = &client.owners(b"cart")[..count];
    for owner in doomed {
        let at = nodes.iter().position(|node| node.id() == owner.to_string());
        nodes.remove(at.unwrap()).kill().await;
    }

    let sessions = client.in_keyspace("sessions");
    let session = (0..10_000).map(|number| number.to_string()).find(|key| {
        let owners = sessions.owners(key.as_bytes());
        doomed.iter().all(|owner| owners.contains(owner))
    });
    (
        Dynamokv::through(nodes.iter().map(TestNode::address)),
        session.unwrap(),
    )
}

async fn update(client: &Client, key: &str) -> Result<Updated, Error> {
    client
        .modify(key.to_owned(), |_| Change::Put("new".into()))
        .await
}

async fn assert_no_update(client: &Client, key: &str) {
    let error = update(client, key).await.unwrap_err();
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
    assert_eq!(error.details().unwrap().reason, Reason::Unreadable);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_one_owner_each_call_says_that_it_is_degraded() {
    let (mut nodes, client) = five_nodes().await;
    let shell = Dynamokv::through([nodes[0].address()]);
    let put = [
        "put", "cart", "--sort", "a", "tea", "--quorum", "3", "--strict",
    ];
    assert_eq!(shell.json(&put).await["degraded"], false);
    let (shell, session) = kill_owners(&mut nodes, &client, 2).await;

    for (args, code, told) in [
        (["get", "cart"].as_slice(), 3, "degraded"),
        (
            &["get", "cart", "--output", "json"],
            3,
            r#""degraded": true"#,
        ),
        (&["get", "cart", "--sort", "a", "--raw"], 0, "degraded"),
        (&["range", "cart"], 0, "degraded"),
        (&["range", "cart", "--strict"], 4, "strict"),
        (&["delete", "cart"], 4, "degraded"),
        (&["put", "cart", "v", "--strict"], 4, "not readable"),
    ] {
        let output = shell.run(args).await;
        let tells = String::from_utf8_lossy(&output.stderr).contains(told);
        assert_eq!((exit(&output), tells), (code, true), "{args:?}: {output:?}");
    }

    assert_no_update(&client.in_keyspace("sessions"), &session).await;
    assert_no_update(&client.resolving(LastWriter), "cart").await;
    assert_no_update(&client.keeping_ttl(), "cart").await;
    assert!(update(&client, "cart").await.unwrap().degraded);

    for args in [
        ["get", "cart", "--sort", "a"].as_slice(),
        &["range", "cart"],
        &["delete", "cart", "--sort", "a"],
        &["put", "cart", "--sort", "b", "milk"],
        &["delete", "-k", "sessions", &session],
    ] {
        assert_eq!(shell.json(args).await["degraded"], true, "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_owner_a_put_goes_on_and_an_update_only_if_it_may() {
    let (mut nodes, client) = five_nodes().await;
    let (shell, session) = kill_owners(&mut nodes, &client, 3).await;

    assert_eq!(exit(&shell.run(&["get", "cart"]).await), 4);
    assert_eq!(exit(&shell.run(&["delete", "cart"]).await), 4);
    let put = ["put", "cart", "--sort", "a", "tea"];
    assert_eq!(shell.json(&put).await["degraded"], true);
    assert!(
        client
            .items_of("cart")
            .put("b", "v")
            .await
            .unwrap()
            .degraded
    );

    let allowing = client.allowing_unread();
    assert_no_update(&client, "cart").await;
    assert_no_update(&allowing.in_keyspace("sessions"), &session).await;
    assert_no_update(&allowing.resolving(LastWriter), "cart").await;
    assert!(update(&allowing, "cart").await.unwrap().degraded);
    assert_eq!(shell.text(&["get", "cart"]).await, "new\n");

    shell.text(&["delete", "-k", "sessions", &session]).await;
}
