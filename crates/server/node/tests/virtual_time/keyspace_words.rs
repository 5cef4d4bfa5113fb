//! Quorums by name and `non-exclusive-nx`, from the words of a command to what other members list.

use dynamokv_api::KeyspaceSettings;
use dynamokv_testkit::{TestNode, cluster, setting_changes};

/// Returns the settings of the keyspace `k` under `keyspace/k`, and after `|` the others.
async fn listed(node: &TestNode) -> String {
    let settings = node.client().settings().await;
    let value_of = |name: &str| {
        let setting = settings.iter().find(|setting| setting.name == name)?;
        Some(setting.value.as_str())
    };

    let together = value_of("keyspace/k").unwrap_or("none");
    let apart = KeyspaceSettings::from_listing("k", "", value_of).unwrap();
    format!("{together}|{apart}")
}

#[tokio::test(start_paused = true)]
async fn a_quorum_has_either_a_name_or_a_number() {
    let mut nodes = cluster(3).await;
    let operator = nodes[0].client();

    for (command, expected) in [
        (
            "create read-quorum=2 read-quorum=local write-quorum=3",
            "write-quorum=3|read-quorum=local",
        ),
        (
            "update write-quorum=each-zone",
            "|read-quorum=local write-quorum=each-zone",
        ),
        (
            "update read-quorum=1",
            "read-quorum=1|write-quorum=each-zone",
        ),
        ("strict", "strict|write-quorum=each-zone"),
        ("write-quorum=2", "write-quorum=2|"),
        (
            "update read-quorum=local non-exclusive-nx",
            "write-quorum=2|non-exclusive-nx read-quorum=local",
        ),
        ("update -read-quorum -write-quorum", "|non-exclusive-nx"),
        ("clear", "|non-exclusive-nx"),
        ("drop", "none|"),
        // Such a keyspace is pending at first, and the members write its entry again.
        (
            "create ttl-max-s=60 write-quorum=local",
            "ttl-max-s=60|write-quorum=local",
        ),
    ] {
        operator
            .order_keyspace("k", Some(command))
            .await
            .expect(command);
        assert_eq!(listed(&nodes[1]).await, expected, "{command}");
    }

    nodes[1].kill().await;
    nodes[1].restart().await.unwrap();
    assert_eq!(listed(&nodes[1]).await, listed(&nodes[0]).await);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_word_refuses_the_whole_command_with_its_reason() {
    let nodes = cluster(3).await;
    let mut admin = nodes[0].client().admin();

    for (words, reason) in [
        ("read-quorum=each-zone", "only for writes"),
        ("write-quorum=lokal", "`local` or `each-zone`"),
        ("write-quorum", "`local` or `each-zone`"),
        ("non-exclusive-nx=off", "takes no value"),
        ("linearizable read-quorum=local", "needs a majority"),
        ("linearizable write-quorum=each-zone", "needs a majority"),
        ("linearizable non-exclusive-nx", "has an exclusive"),
        ("last-writer non-exclusive-nx", "one of the two"),
        ("-write-quorum drop", "no such setting"),
    ] {
        let changes = [
            ("keyspace/k", Some("write-quorum=local")),
            ("keyspace/l", Some(words)),
        ];
        let refused = admin
            .change_settings(setting_changes(&changes))
            .await
            .expect_err(words);

        assert!(refused.message().contains(reason), "{words}: {refused}");
        assert_eq!(listed(&nodes[0]).await, "none|");
    }
}
