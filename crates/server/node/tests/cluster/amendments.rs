//! Writes that depend on what their key has: `replace`, `keep_ttl` and `touch`, in each kind of
//! keyspace.

use std::time::Duration;

use dynamokv::rpc::pb::{DeleteRequest, PutRequest, TouchKey};
use dynamokv_client::{Client, Context, Error, Idempotency, NewValue, Options, Reason, Value};
use futures_util::future::{join, join_all};
use tonic::Code;

use dynamokv_testkit::{TestNode, by_tier, cluster, eventually, network, set_keyspace};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

async fn connect(nodes: &[TestNode]) -> Client {
    let addresses = nodes.iter().map(TestNode::address);
    network::connect(addresses).await.unwrap()
}

/// Returns a client for each kind of keyspace, and for items. Some of five nodes must forward.
async fn each_kind(nodes: &[TestNode]) -> [Client; 5] {
    set_keyspace(nodes, "last", "last-writer").await;
    set_keyspace(nodes, "locks", "linearizable").await;
    let client = connect(nodes).await;
    let last = client.in_keyspace("last");
    let items = client.items_of("room");
    let locks = client.in_keyspace("locks");
    [client, items, last.items_of("room"), last, locks]
}

/// Returns those of them that take a touch.
async fn kinds_with_one_value(nodes: &[TestNode]) -> [Client; 3] {
    let [_, _, kinds @ ..] = each_kind(nodes).await;
    kinds
}

fn touch(key: &'static str) -> PutRequest {
    let key = key.into();
    let sort = None;
    PutRequest {
        touch: Some(TouchKey { key, sort }),
        ttl_ms: Some(3_600_000),
        ..PutRequest::default()
    }
}

fn replace(keyspace: &str, value: &'static str, id: &'static str) -> PutRequest {
    PutRequest {
        keyspace: keyspace.to_owned(),
        key: "k".into(),
        value: value.into(),
        idempotency_key: id.into(),
        replace: true,
        ..PutRequest::default()
    }
}

async fn values(client: &Client) -> Vec<Value> {
    let mut values = client.get("k").await.unwrap().values;
    values.sort_by(|one, other| one.bytes.cmp(&other.bytes));
    values
}

async fn one(client: &Client) -> Value {
    let [value] = values(client).await.try_into().unwrap();
    value
}

fn reason(error: &Error) -> Reason {
    error.details().unwrap().reason
}

#[tokio::test(start_paused = true)]
async fn touch_changes_the_ttl_alone_and_keep_ttl_the_value() {
    let nodes = cluster(3).await;
    for client in kinds_with_one_value(&nodes).await {
        let value = NewValue::new("a").with_content_type("text/plain");
        client
            .with_ttl(MINUTE)
            .unwrap()
            .put("k", value)
            .await
            .unwrap();
        let first = one(&client).await;

        let renewing = client.with_ttl(HOUR).unwrap();
        renewing.touch("k").await.unwrap().unwrap();
        let renewed = one(&client).await;
        assert!(renewed.expires_ms > first.expires_ms.map(|ms| ms + 3_000_000));
        let rest = |value: &Value| {
            (
                value.bytes.clone(),
                value.content_type.clone(),
                value.time.millis(),
            )
        };
        assert_eq!(rest(&renewed), rest(&first), "{client:?}");

        // A ttl of its own is only for a key without a value.
        let keeping = client.with_ttl(MINUTE).unwrap().keeping_ttl();
        keeping.put("k", "b").await.unwrap();
        let blind = Context::new();
        client
            .keeping_ttl()
            .put_with("k", "c", &blind)
            .await
            .unwrap();
        let kept = one(&client).await;
        assert_eq!(
            (kept.bytes, kept.expires_ms),
            ("c".into(), renewed.expires_ms)
        );

        let lasting = client.never_expiring();
        lasting.touch("k").await.unwrap().unwrap();
        keeping.put("k", "d").await.unwrap();
        assert_eq!(one(&client).await.expires_ms, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_missing_deleted_or_expired_is_not_created() {
    let nodes = cluster(3).await;
    let check = async |client: Client| {
        client.put("deleted", "a").await.unwrap();
        client.delete("deleted").await.unwrap();
        let brief = client.with_ttl(Duration::from_secs(5)).unwrap();
        brief.put("expired", "a").await.unwrap();
        let is_gone = async |key: &'static str| client.get(key).await.unwrap().is_empty();
        eventually("the value expires", async || is_gone("expired").await).await;
        for key in ["missing", "deleted", "expired"] {
            if client.keyspace() != "default" {
                assert_eq!(client.with_ttl(HOUR).unwrap().touch(key).await, Ok(None));
            }
            let refused = client.keeping_ttl().put(key, "b").await.unwrap_err();
            assert_eq!(reason(&refused), Reason::NotFound);
            assert!(is_gone(key).await);
        }
        let creating = client.with_ttl(HOUR).unwrap().keeping_ttl();
        creating.put("k", "b").await.unwrap();
        assert!(one(&client).await.expires_ms.is_some());
    };
    join_all(each_kind(&nodes).await.map(check)).await;
}

#[tokio::test(start_paused = true)]
async fn a_touch_is_refused_where_siblings_are_kept() {
    let nodes = cluster(3).await;
    let [values, items, ..] = each_kind(&nodes).await;
    for client in [values, items] {
        client.put("k", "a").await.unwrap();

        let refused = client.with_ttl(HOUR).unwrap().touch("k").await.unwrap_err();
        assert_eq!(reason(&refused), Reason::KeyspaceKind);
        assert!(
            refused.to_string().contains("--kind last-writer"),
            "{refused}"
        );
        assert_eq!(one(&client).await.expires_ms, None);
    }
}

#[tokio::test(start_paused = true)]
async fn keep_ttl_with_a_context_replaces_only_what_that_covers() {
    let nodes = cluster(3).await;
    let client = connect(&nodes).await;
    let read = client
        .with_ttl(MINUTE)
        .unwrap()
        .put("k", "a")
        .await
        .unwrap();
    let expiring = client.with_ttl(HOUR).unwrap();
    let blind = Context::new();
    expiring.put_with("k", "b", &blind).await.unwrap();
    let keeping = client.keeping_ttl();
    keeping.put_with("k", "c", &read.context).await.unwrap();
    let [b, c] = values(&client).await.try_into().unwrap();
    assert_eq!([b.bytes, c.bytes], ["b", "c"]);
    assert_eq!(c.expires_ms, b.expires_ms);
}

#[tokio::test(start_paused = true)]
async fn touch_follows_the_ttl_and_the_quota_of_its_keyspace() {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, "sessions", "keys-max=1 last-writer ttl-max-s=7200").await;
    let plain = connect(&nodes).await;
    let client = plain.in_keyspace("sessions");
    client
        .with_ttl(MINUTE)
        .unwrap()
        .put("k", "a")
        .await
        .unwrap();
    for lasting in [client.never_expiring(), client.with_ttl(3 * HOUR).unwrap()] {
        let refused = lasting.touch("k").await.unwrap_err();
        assert_eq!(reason(&refused), Reason::Ttl);
    }
    client.touch("k").await.unwrap().unwrap();
    let renewed = one(&client).await;
    assert!(renewed.expires_ms > Some(renewed.time.millis() + 7_000_000));
    assert_eq!(client.touch("other").await, Ok(None));
    for node in &nodes {
        let request = PutRequest {
            keep_ttl: true,
            ..replace("sessions", "b", "")
        };
        node.client().put_request(request).await.unwrap();
        assert_eq!(one(&client).await.expires_ms, renewed.expires_ms);
    }

    set_keyspace(&nodes, "last", "last-writer").await;
    let refused = plain.in_keyspace("last").touch("k").await.unwrap_err();
    assert!(refused.to_string().contains("no default"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_touch_with_anything_else_to_write_is_refused() {
    let nodes = cluster(3).await;
    connect(&nodes).await.put("k", "a").await.unwrap();
    type Change = fn(&mut PutRequest);
    let changes: [(&str, Change); 6] = [
        ("touch", |put| put.key = "k".into()),
        ("value", |put| put.value = "b".into()),
        ("content_type", |put| put.content_type = Some("a/b".into())),
        ("context", |put| put.context = "x".into()),
        ("replace", |put| put.replace = true),
        ("keep_ttl", |put| put.keep_ttl = true),
    ];
    for (field, change) in changes {
        let mut request = touch("k");
        change(&mut request);
        let refused = nodes[0].client().put_request(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().starts_with(field), "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_touch_never_undoes_a_write_where_one_writer_wins() {
    let nodes = cluster(3).await;
    let [.., last, locks] = each_kind(&nodes).await;
    for client in [last, locks] {
        let client = client.with_ttl(HOUR).unwrap();
        for number in 0..20 {
            let value = number.to_string();
            let (put, _) = join(client.put("k", value.clone()), client.touch("k")).await;
            put.unwrap();
            assert_eq!(one(&client).await.bytes, value);
            if number % 2 == 0 {
                let (deleted, _) = join(client.delete("k"), client.touch("k")).await;
                deleted.unwrap();
                assert_eq!(values(&client).await, []);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_keeps_the_ttl_beats_a_touch_and_never_undoes_a_delete() {
    let nodes = cluster(3).await;
    let [.., last, locks] = each_kind(&nodes).await;
    for client in [last, locks] {
        let expiring = client.with_ttl(HOUR).unwrap();
        let keeping = client.keeping_ttl();
        let blind = Context::new();
        for _ in 0..by_tier(6, 40) {
            expiring.put("k", "first").await.unwrap();
            for value in ["second", "third"] {
                let change = keeping.put_with("k", value, &blind);
                join(change, expiring.touch("k")).await.0.unwrap();
                assert_eq!(one(&client).await.bytes, value);
            }
            let change = keeping.put_with("k", "late", &blind);
            let deleted = nodes[1].client();
            let deleted = deleted.delete_request(DeleteRequest {
                keyspace: client.keyspace().to_owned(),
                key: "k".into(),
                replace: true,
                ..DeleteRequest::default()
            });
            join(deleted, change).await.0.unwrap();
            assert_eq!(values(&client).await, []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_holder_of_a_lock_renews_it() {
    let nodes = cluster(3).await;
    let [.., locks] = each_kind(&nodes).await;
    let locks = locks.with_ttl(HOUR).unwrap();
    let absent = Err(Error::VersionDiffers { present: 0 });
    assert_eq!(locks.touch_if("k", 7).await, absent);
    let first = locks.create("k", "a").await.unwrap().version.unwrap();
    let present = locks.touch_if("k", first).await.unwrap().version.unwrap();
    assert!(present > first);
    let refused = locks.touch_if("k", first).await;
    assert_eq!(refused, Err(Error::VersionDiffers { present }));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_touch_leaves_a_later_value_as_it_is() {
    let nodes = cluster(3).await;
    for client in kinds_with_one_value(&nodes).await {
        let once = client.with_ttl(HOUR).unwrap().with(Options {
            idempotency: Idempotency::Key("once".into()),
            ..Options::default()
        });
        client.put("k", "a").await.unwrap();
        for _ in 0..2 {
            once.touch("k").await.unwrap().unwrap();
            assert!(one(&client).await.expires_ms.is_some());
        }
        for value in ["a", "b"] {
            client.put("k", value).await.unwrap();
            once.touch("k").await.unwrap().unwrap();
            let later = one(&client).await;
            assert_eq!((later.bytes, later.expires_ms), (value.into(), None));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replace_needs_no_context_and_its_repeat_is_one_write() {
    let nodes = cluster(5).await;
    let [plain, _, _, last, locks] = each_kind(&nodes).await;
    for client in [plain, last, locks] {
        let keyspace = client.keyspace();
        let delete = |id: &'static str| DeleteRequest {
            keyspace: keyspace.to_owned(),
            key: "k".into(),
            idempotency_key: id.into(),
            replace: true,
            ..DeleteRequest::default()
        };
        nodes[0].client().delete_request(delete("")).await.unwrap();
        for value in ["x", "y"] {
            client.put_with("k", value, &Context::new()).await.unwrap();
        }
        let everywhere = async |request: PutRequest, expected: &str| {
            for node in &nodes {
                node.client().put_request(request.clone()).await.unwrap();
                assert_eq!(one(&client).await.bytes, expected, "{keyspace}");
            }
        };
        everywhere(replace(keyspace, "a", "first"), "a").await;
        everywhere(replace(keyspace, "b", "second"), "b").await;
        everywhere(replace(keyspace, "a", "first"), "b").await;

        nodes[0]
            .client()
            .delete_request(delete("third"))
            .await
            .unwrap();
        assert_eq!(values(&client).await, []);
        client.put("k", "c").await.unwrap();
        for node in &nodes {
            node.client().delete_request(delete("third")).await.unwrap();
            assert_eq!(one(&client).await.bytes, "c", "{keyspace}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_bytes_that_clients_of_0_1_1_put_before_a_context_are_skipped() {
    let nodes = cluster(3).await;
    let client = connect(&nodes).await;
    let written = client.put("k", "a").await.unwrap();

    let put = PutRequest {
        key: "k".into(),
        value: "b".into(),
        context: [b"if", &written.context.as_bytes()[..]].concat().into(),
        keep_ttl: true,
        ..PutRequest::default()
    };
    nodes[0].client().put_request(put).await.unwrap();
    let read = client.get("k").await.unwrap();
    assert_eq!(
        Vec::from_iter(read.values.iter().map(|it| &it.bytes)),
        ["b"]
    );
}
