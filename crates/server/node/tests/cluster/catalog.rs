//! Keyspaces and settings that a majority confirms, on nodes with real connections.

use std::sync::Arc;

use dynamokv::rpc::pb::{
    GetRequest, ItemKey, ListKeysRequest, PutRequest, RangeRequest, SettingsResponse,
    kv_client::KvClient,
};
use dynamokv::storage::{Batch, Family};
use dynamokv_testkit::from_earlier_release;
use futures_util::future::join_all;
use tonic::{Code, Status};

use dynamokv_testkit::{
    Client, TestNode, bodies, cluster, cluster_with, eventually, memory, network, setting_changes,
    settle,
};

fn request(keyspace: &str, key: &str) -> PutRequest {
    PutRequest {
        keyspace: keyspace.to_owned(),
        key: key.to_owned().into(),
        value: "v".into(),
        ..PutRequest::default()
    }
}

async fn get(client: &Client, keyspace: &str, key: &str) -> Result<Vec<String>, Status> {
    let request = GetRequest {
        keyspace: keyspace.to_owned(),
        key: key.to_owned().into(),
        ..GetRequest::default()
    };
    Ok(bodies(&client.get_request(request).await?.values))
}

async fn set(node: &TestNode, name: &str, value: &str) -> Result<SettingsResponse, Status> {
    let request = setting_changes(&[(name, Some(value))]);
    let answer = node.client().admin().change_settings(request).await?;
    Ok(answer.into_inner())
}

async fn value(node: &TestNode, name: &str) -> Option<String> {
    let setting = node.client().setting(name).await;
    setting.map(|setting| setting.value)
}

async fn await_ready(node: &TestNode) {
    eventually("the node is ready", async || {
        node.client().status().await.ready
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn orders_at_the_same_time_all_hold_or_say_that_they_do_not() {
    let nodes = cluster(3).await;
    let through = |n: usize| &nodes[n % 3];
    let own =
        (0..30).map(async |n| set(through(n), &format!("keyspace/k{n}"), "create strict").await);
    assert!(
        join_all(own)
            .await
            .iter()
            .all(|answer| answer.as_ref().unwrap().lacking.is_empty())
    );
    let rivals = (0..3).map(async |n| {
        set(
            through(n),
            "keyspace/k",
            &format!("create keys-max={}", n + 1),
        )
        .await
    });
    let rivals = join_all(rivals).await;
    let winner = rivals.iter().position(Result::is_ok).unwrap();
    let refused = rivals.iter().filter_map(|answer| answer.as_ref().err());
    assert_eq!(
        refused.map(Status::code).collect::<Vec<_>>(),
        [Code::FailedPrecondition; 2]
    );
    let updates = ["non-atomic", "strict", "ttl-s=60"].into_iter().enumerate();
    let updates = updates.map(async |(n, word)| {
        set(through(n), "keyspace/k", &format!("update {word}"))
            .await
            .unwrap()
    });
    join_all(updates).await;
    for node in &nodes {
        let all = format!("keys-max={} non-atomic strict ttl-s=60", winner + 1);
        assert_eq!(value(node, "keyspace/k").await, Some(all));
        for n in 0..30 {
            assert_eq!(
                value(node, &format!("keyspace/k{n}")).await.unwrap(),
                "strict"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cleared_keyspace_is_empty_and_usable_at_once_with_a_member_down() {
    let mut nodes = cluster(3).await;
    let client = nodes[0].client();
    set(&nodes[0], "keyspace/chat", "create keys-max=100")
        .await
        .unwrap();
    let item = |sort: &'static str| PutRequest {
        item: Some(ItemKey {
            key: "room".into(),
            sort: sort.into(),
        }),
        ..request("chat", "")
    };
    for old in [
        request("chat", "old"),
        item("0"),
        request("default", "other"),
    ] {
        client
            .put_request(PutRequest { w: Some(3), ..old })
            .await
            .unwrap();
    }
    let away = nodes[2].id();
    nodes[2].kill().await;
    assert_eq!(
        set(&nodes[0], "keyspace/chat", "clear")
            .await
            .unwrap()
            .lacking,
        [away]
    );

    let client = nodes[1].client();
    assert_eq!(get(&client, "chat", "old").await.unwrap(), [""; 0]);
    for new in [request("chat", "a"), request("chat", "b"), item("1")] {
        client.put_request(new).await.unwrap();
    }
    let range = RangeRequest {
        keyspace: "chat".to_owned(),
        key: "room".into(),
        ..RangeRequest::default()
    };
    let items = client.range(range.clone()).await.unwrap().items;
    assert_eq!(
        items.iter().map(|item| &item.sort[..]).collect::<Vec<_>>(),
        [b"1"]
    );
    // The context of a range, and the cursor of a listing, are valid in the new incarnation.
    let replacing = PutRequest {
        context: items[0].context.clone(),
        value: "w".into(),
        ..item("1")
    };
    client.put_request(replacing).await.unwrap();
    assert_eq!(
        bodies(&client.range(range).await.unwrap().items[0].values),
        ["w"]
    );
    let mut kv = KvClient::new(network::channel(nodes[1].address()));
    let mut listing = ListKeysRequest {
        keyspace: "chat".to_owned(),
        limit: Some(1),
        ..ListKeysRequest::default()
    };
    let mut keys = Vec::new();
    loop {
        let page = kv
            .list_keys(listing.clone())
            .await
            .unwrap()
            .into_inner()
            .message()
            .await
            .unwrap()
            .unwrap();
        keys.extend(page.keys);
        listing.cursor = page.cursor;
        if listing.cursor.is_empty() {
            break;
        }
    }
    keys.sort();
    assert_eq!(keys, ["a", "b", "room"]);

    nodes[2].restart().await.unwrap();
    await_ready(&nodes[2]).await;
    assert_eq!(
        get(&nodes[2].client(), "chat", "old").await.unwrap(),
        [""; 0]
    );
    let old = dynamokv::storage::ObjectKey::new("chat", "old").unwrap();
    for node in &nodes {
        let store = node.parts().store();
        eventually("the old data is deleted", async || {
            store.get(&old).unwrap().is_none()
        })
        .await;
        assert_eq!(
            get(&node.client(), "default", "other").await.unwrap(),
            ["v"]
        );
        assert_eq!(value(node, "keyspace/chat").await.unwrap(), "keys-max=100");
    }
}

#[tokio::test(start_paused = true)]
async fn versions_keep_rising_and_a_dropped_name_takes_another_kind() {
    let mut nodes = cluster(3).await;
    from_earlier_release(&mut nodes).await;
    let client = nodes[1].client();
    client.put_request(request("locks", "key")).await.unwrap();
    let refused = set(&nodes[0], "keyspace/locks", "create linearizable")
        .await
        .unwrap_err();
    assert!(refused.message().contains("it has keys"), "{refused}");
    assert_eq!(get(&client, "locks", "key").await.unwrap(), ["v"]);
    set(&nodes[0], "keyspace/locks", "drop").await.unwrap();
    set(&nodes[0], "keyspace/locks", "create linearizable")
        .await
        .unwrap();
    let mut last = None;
    for _ in 0..3 {
        let absent = PutRequest {
            if_version: Some(0),
            ..request("locks", "key")
        };
        let version = client.put_request(absent).await.unwrap().version;
        assert!(version > last);
        last = version;
        set(&nodes[2], "keyspace/locks", "clear").await.unwrap();
    }
    nodes[2].kill().await;
    for order in ["drop", "create linearizable"] {
        set(&nodes[0], "keyspace/locks", order).await.unwrap();
    }
    assert!(
        client
            .put_request(request("locks", "key"))
            .await
            .unwrap()
            .version
            > last
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_never_answers_by_the_defaults_and_serves_alone_by_its_copy() {
    let mut nodes = cluster(3).await;
    set(&nodes[0], "keyspace/locks", "create linearizable")
        .await
        .unwrap();
    nodes[2].config.id = Some(nodes[2].id());
    for round in 0..5 {
        nodes[2].kill().await;
        nodes[2].replace_disk(memory());
        nodes[2].restart().await.unwrap();
        let absent = PutRequest {
            if_version: Some(0),
            ..request("locks", &format!("key-{round}"))
        };
        eventually("the emptied node serves", async || {
            let answer = nodes[2].client().put_request(absent.clone()).await;
            assert!(
                !answer
                    .as_ref()
                    .is_err_and(|refused| refused.code() == Code::InvalidArgument),
                "{answer:?}"
            );
            answer.is_ok()
                || answer.is_err_and(|refused| refused.code() == Code::FailedPrecondition)
        })
        .await;
    }
    set(
        &nodes[0],
        "keyspace/small",
        "create value-bytes-max=1 write-quorum=1",
    )
    .await
    .unwrap();
    for node in &mut nodes {
        node.kill().await;
    }
    nodes[0].restart().await.unwrap();

    // A node that reaches no quorum is not ready, so only its answer shows that it has started.
    let large = PutRequest {
        value: "vv".into(),
        ..request("small", "key")
    };
    let mut code = Code::Unavailable;
    eventually("the node serves", async || {
        code = nodes[0]
            .client()
            .put_request(large.clone())
            .await
            .unwrap_err()
            .code();
        code != Code::Unavailable
    })
    .await;
    assert_eq!(code, Code::InvalidArgument);

    // Its disk may be from before this keyspace.
    let conditional = PutRequest {
        if_version: Some(0),
        ..request("newer-locks", "key")
    };
    let refused = nodes[0]
        .client()
        .put_request(conditional)
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
}

#[tokio::test(start_paused = true)]
async fn usage_reports_that_exceed_a_gossip_value_arrive() {
    let nodes = cluster(4).await;
    let name = |n| format!("{n:0>64}");
    for n in 0..120 {
        set(
            &nodes[0],
            &format!("keyspace/{}", name(n)),
            "create keys-max=1000",
        )
        .await
        .unwrap();
    }
    for key in 0..7 {
        let request = PutRequest {
            w: Some(3),
            ..request(&name(5), &format!("key-{key}"))
        };
        nodes[0].client().put_request(request).await.unwrap();
    }
    for node in &nodes {
        eventually("the node knows the usage", async || {
            let settings = node.client().settings().await;
            settings.iter().any(|setting| setting.keys == Some(7))
                && node.client().members().await.iter().all(|member| {
                    member
                        .details
                        .get("keyspace-usage")
                        .is_some_and(|text| text.starts_with('#'))
                })
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_counts_an_emptied_owner_as_lost_and_a_restarted_one_not() {
    for is_emptied in [true, false] {
        let mut nodes = cluster(3).await;
        set(&nodes[0], "keyspace/locks", "create linearizable")
            .await
            .unwrap();
        let dead = nodes[2].id();
        nodes[1].config.id = Some(nodes[1].id());
        // A refill that lacks an owner is tried again at this interval, and the removal waits for it.
        nodes[1].config.exchange_interval_ms = 200;
        nodes[2].kill().await;
        nodes[1].kill().await;
        if is_emptied {
            nodes[1].replace_disk(memory());
        }
        nodes[1].restart().await.unwrap();
        await_ready(&nodes[1]).await;
        eventually("its standing is known", async || {
            let members = nodes[0].client().members().await;
            let it = members.iter().find(|member| member.name == "n2").unwrap();
            it.live
                && it
                    .details
                    .get("learner")
                    .is_some_and(|value| !value.is_empty())
                    == is_emptied
        })
        .await;
        let answer = nodes[0].client().try_remove(&dead, false).await;
        assert_eq!(answer.is_err(), is_emptied, "{answer:?}");
        if is_emptied {
            // The catalog has no majority of voters either, which the removal does not need.
            nodes[0].client().try_remove(&dead, true).await.unwrap();
        }
        settle(&nodes, 2).await;
        set(&nodes[1], "keyspace/carts", "create").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_one_request_are_checked_together() {
    let nodes = cluster(3).await;
    let change = async |changes: [(&str, &str); 2]| {
        let request = setting_changes(&changes.map(|(name, value)| (name, Some(value))));
        let answer = nodes[0].client().admin().change_settings(request).await;
        answer.map(drop).map_err(|refused| refused.code())
    };

    let quorum = ("keyspace/sessions", "read-quorum=3");
    let fewer = ("replicas", "2");
    assert_eq!(change([quorum, fewer]).await, Err(Code::InvalidArgument));
    assert_eq!(value(&nodes[0], "replicas").await.unwrap(), "3");

    change([quorum, ("replicas", "3")]).await.unwrap();
    let refused = set(&nodes[0], "replicas", "2").await.unwrap_err();
    assert!(
        refused.message().contains("sessions: a quorum"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_is_fetched_again_before_the_node_serves() {
    let disk = memory();
    let mut nodes = cluster_with(3, |number, _| {
        if number == 1 {
            Arc::clone(&disk)
        } else {
            memory()
        }
    })
    .await;
    set(&nodes[0], "keyspace/carts", "create strict")
        .await
        .unwrap();
    for node in &mut nodes {
        node.stop().await;
    }
    let mut batch = Batch::new();
    for name in ["origin", "keyspace/carts"] {
        batch.put(
            &Family::META,
            format!("user/catalog/records/{name}"),
            "damaged",
        );
    }
    disk.write(batch).unwrap();
    nodes[0].restart().await.unwrap();
    eventually("it says that it has no copy", async || {
        let refused = nodes[0]
            .client()
            .put_request(request("carts", "key"))
            .await
            .unwrap_err();
        refused.message().contains("catalog")
    })
    .await;
    nodes[1].restart().await.unwrap();
    await_ready(&nodes[0]).await;
    assert_eq!(value(&nodes[0], "keyspace/carts").await.unwrap(), "strict");
}

#[tokio::test(start_paused = true)]
async fn a_crdt_ttl_stays_until_a_command_names_it_or_drops_the_keyspace() {
    let mut nodes = cluster(3).await;

    // The other settings must stay readable for earlier programs.
    for (command, others, ttl_s) in [
        ("create crdt-ttl-s=9", Some(""), Some("9")),
        ("update strict", Some("strict"), Some("9")),
        ("keys-max=5", Some("keys-max=5"), Some("9")),
        ("clear", Some("keys-max=5"), Some("9")),
        ("update -crdt-ttl-s", Some("keys-max=5"), None),
        ("update crdt-ttl-s=8", Some("keys-max=5"), Some("8")),
        ("drop", None, None),
        ("replace crdt-ttl-s=7 strict", Some("strict"), Some("7")),
        ("discard", Some("strict"), Some("7")),
    ] {
        set(&nodes[0], "keyspace/k", command).await.expect(command);
        nodes[1].kill().await;
        nodes[1].restart().await.unwrap();

        let restarted = nodes[1].client();
        restarted.await_keyspace("k", others).await;
        restarted.await_setting("crdt-ttl-s/k", ttl_s).await;
    }

    for (name, command, reason) in [
        ("keyspace/l", "crdt-ttl-s=1 ttl-max-s=9", "one by one"),
        ("keyspace/k", "update crdt-ttl-s=0", "must be 1 to"),
        ("keyspace/l", "last-writer crdt-ttl-s=1", "has no counters"),
        ("keyspace/l", "linearizable crdt-ttl-s=1", "has no counters"),
        ("keyspace/k", "drop -crdt-ttl-s", "no such setting"),
        ("keyspace/k", "-crdt-ttl-s clear", "no such setting"),
        ("keyspace/l", "-crdt-ttl-s replace", "no such setting"),
    ] {
        let refused = set(&nodes[0], name, command).await.expect_err(command);
        assert!(refused.message().contains(reason), "{command}: {refused}");
    }
}
