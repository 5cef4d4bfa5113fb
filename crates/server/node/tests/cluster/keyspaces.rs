//! A keyspace exists only once it is created, and an upgrade creates those that are in use.

use dynamokv_client::{Client, Error, KeyspaceSettings, Options, Reason};
use dynamokv_testkit::{
    TestNode, cluster, eventually, from_earlier_release, http, network, setting_changes,
};

use super::gateway::gateway;

async fn connect(node: &TestNode) -> Client<impl dynamokv_client::Transport> {
    network::connect([node.address()]).await.unwrap()
}

fn settings(words: &str) -> KeyspaceSettings {
    words.parse().unwrap()
}

async fn is_unknown(node: &TestNode, keyspace: &str) -> bool {
    let read = connect(node).await.in_keyspace(keyspace).get("key").await;
    read.is_err_and(|error| error.details().unwrap().reason == Reason::KeyspaceUnknown)
}

async fn has_value(node: &TestNode, keyspace: &str) -> bool {
    let read = connect(node).await.in_keyspace(keyspace).get("key").await;
    read.is_ok_and(|found| !found.values.is_empty())
}

async fn switch_on(node: &TestNode) {
    let change = setting_changes(&[("format-11", Some("on"))]);
    eventually("the switch is on", async || {
        node.client()
            .admin()
            .change_settings(change.clone())
            .await
            .is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_name_is_served_only_from_its_creation_to_its_drop() {
    let nodes = cluster(3).await;
    let client = connect(&nodes[0]).await;
    assert!(!is_unknown(&nodes[1], "default").await);

    for words in ["", "last-writer ttl-max-s=60", "keys-max=5 linearizable"] {
        assert!(is_unknown(&nodes[1], "shop").await);
        for _ in 0..2 {
            client
                .create_keyspace("shop", settings(words))
                .await
                .unwrap();
            assert!(!is_unknown(&nodes[1], "shop").await);
        }

        let other = client.create_keyspace("shop", settings("ttl-s=7")).await;
        assert!(
            matches!(&other, Err(Error::Precondition(it)) if it.to_string().contains("`ttl-s` is unset, not 7")),
            "{other:?}"
        );
        nodes[2]
            .client()
            .order_keyspace("shop", Some("drop"))
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn http_creates_a_keyspace_at_a_node_and_at_a_gateway() {
    let nodes = cluster(3).await;
    let gateway = gateway(&nodes).await;

    for (name, body, status) in [
        ("plain", "", 200),
        ("plain", "{}", 200),
        ("locks", r#"{"kind": "linearizable", "ttl_s": 60}"#, 200),
        ("locks", r#"{"kind": "linearizable", "ttl_s": 60}"#, 200),
        ("locks", r#"{"kind": "last-writer", "ttl_s": 60}"#, 409),
        ("other", r#"{"kind": "exact"}"#, 400),
        ("other", r#"{"ttl": 60}"#, 400),
        ("other", r#"{"ttl_s": 61, "ttl_max_s": 60}"#, 400),
        ("Other", "", 400),
    ] {
        let path = format!("/v1/keyspaces/{name}");
        let answer = http::send(gateway.http_address(), "PUT", &path, &[], body).await;
        assert_eq!(answer.status, status, "{name} {body}: {}", answer.body);
    }

    nodes[2]
        .client()
        .await_keyspace("locks", Some("linearizable ttl-s=60"))
        .await;
    assert!(is_unknown(&nodes[0], "other").await);
}

#[tokio::test(start_paused = true)]
async fn a_program_finds_its_keyspace_without_a_majority() {
    let mut nodes = cluster(3).await;
    let client = connect(&nodes[0]).await;
    client.create_keyspace("shop", settings("")).await.unwrap();

    for node in &mut nodes[1..] {
        node.kill().await;
    }
    client.create_keyspace("shop", settings("")).await.unwrap();
    let new = client.create_keyspace("other", settings("")).await;
    assert!(matches!(new, Err(Error::Unknown(_))), "{new:?}");
}

#[tokio::test(start_paused = true)]
async fn no_creation_lets_the_last_writer_hide_what_a_name_has() {
    let nodes = cluster(3).await;
    let client = connect(&nodes[0]).await;
    client.counter("visits").add(1).await.unwrap();

    let created = client
        .create_keyspace("default", settings("last-writer"))
        .await;
    assert!(
        matches!(created, Err(Error::Precondition(_))),
        "{created:?}"
    );
    assert_eq!(client.counter("visits").add(1).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_clear_is_refused_while_the_members_that_are_away_could_acknowledge_a_write() {
    let mut nodes = cluster(5).await;
    let client = connect(&nodes[0]).await;
    for (name, words) in [("one", "write-quorum=1"), ("two", "write-quorum=2")] {
        client.create_keyspace(name, settings(words)).await.unwrap();
    }

    for (away, refused) in [(4, "one"), (3, "two")] {
        client.in_keyspace(refused).put("key", "v").await.unwrap();
        nodes[away].stop().await;

        for command in ["clear", "drop"] {
            let refusal = nodes[0]
                .client()
                .order_keyspace(refused, Some(command))
                .await;
            assert!(
                refusal
                    .unwrap_err()
                    .message()
                    .contains("could still take writes")
            );
        }
        assert!(has_value(&nodes[0], refused).await);

        if refused == "one" {
            nodes[0]
                .client()
                .order_keyspace("two", Some("clear"))
                .await
                .unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_creates_the_names_in_use_before_it_refuses_others() {
    let mut nodes = cluster(3).await;
    from_earlier_release(&mut nodes).await;

    let client = connect(&nodes[0]).await;
    for name in ["used", "dropped", "emptied", "default"] {
        client.in_keyspace(name).put("key", "v").await.unwrap();
    }
    client.in_keyspace("emptied").delete("key").await.unwrap();
    nodes[0]
        .client()
        .order_keyspace("dropped", Some("drop"))
        .await
        .unwrap();
    client
        .create_keyspace("created", settings("strict"))
        .await
        .unwrap();
    client
        .create_keyspace("latest", settings("last-writer"))
        .await
        .unwrap();

    // Only the search can find the names after a restart.
    for node in &mut nodes {
        node.stop().await;
        node.restart().await.unwrap();
    }
    assert!(!is_unknown(&nodes[0], "misspelt").await);

    switch_on(&nodes[0]).await;
    eventually("other names are refused", async || {
        assert!(has_value(&nodes[0], "used").await);
        is_unknown(&nodes[0], "misspelt").await
    })
    .await;

    assert!(is_unknown(&nodes[0], "dropped").await);
    for (name, flag) in [
        ("used", Some("on")),
        ("emptied", Some("on")),
        ("created", Some("on")),
        ("latest", None),
        ("default", None),
    ] {
        assert!(!is_unknown(&nodes[0], name).await, "{name}");
        let listed = format!("redis-siblings/{name}");
        nodes[0].client().await_setting(&listed, flag).await;
    }
    client
        .create_keyspace("created", settings("strict"))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn data_that_turns_up_under_an_unknown_name_gets_its_keyspace() {
    let mut nodes = cluster(3).await;
    from_earlier_release(&mut nodes).await;
    switch_on(&nodes[0]).await;
    eventually("it is adopted", async || {
        is_unknown(&nodes[0], "stray").await
    })
    .await;

    // A copy arrives, as from a node that has not heard that names are refused.
    let client = connect(&nodes[0]).await;
    let all = Options {
        w: Some(3),
        ..Options::default()
    };
    client.with(all).put("key", "v").await.unwrap();
    let key = |keyspace| dynamokv::storage::ObjectKey::new(keyspace, "key").unwrap();
    for node in &nodes[..2] {
        let store = node.parts().store();
        let state = store.get(&key("default")).unwrap().unwrap();
        store.join(&key("stray"), &state, |_| ()).unwrap();
    }

    eventually("it is served", async || has_value(&nodes[0], "stray").await).await;
}
