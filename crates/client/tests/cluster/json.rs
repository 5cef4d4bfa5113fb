//! Values of the caller's own type.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_client::{Client, Context, Error, Outcome};
use dynamokv_testkit::{TestNode, network};
use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};

use crate::lossy::linearizable;

type Set = BTreeSet<u32>;

/// Starts three nodes, and returns a client of a linearizable keyspace.
async fn exact() -> (Vec<TestNode>, Client) {
    let (nodes, lossy, _) = linearizable().await;
    let client = network::connect([nodes[0].address()]).await.unwrap();
    (nodes, client.in_keyspace(lossy.keyspace()))
}

fn union(one: Set, other: Set) -> Set {
    &one | &other
}

fn with(number: u32) -> impl Fn(Option<Set>) -> Option<Set> {
    move |set| Some(union(set.unwrap_or_default(), Set::from([number])))
}

#[tokio::test(start_paused = true)]
async fn typed_values_are_json_that_other_clients_read_and_write() {
    let (_nodes, exact) = exact().await;

    for client in [exact.in_keyspace("default"), exact] {
        let sets = client.json(union);
        let mut watch = sets.watch("key");
        assert_eq!(watch.next().await, Some(Ok(None)));
        assert_eq!(sets.get("key").await, Ok(None));

        sets.put("key", &Set::from([1, 2])).await.unwrap();
        assert_eq!(watch.next().await, Some(Ok(Some(Set::from([1, 2])))));
        let stored = client.get("key").await.unwrap().values.remove(0);
        assert_eq!(stored.bytes, "[1,2]");
        assert_eq!(stored.content_type.unwrap(), "application/json");

        client.put("key", "[3]").await.unwrap();
        let modified = sets.modify("key", with(4)).await;
        assert_eq!(modified, Ok(Some(Set::from([3, 4]))));

        assert_eq!(sets.modify("key", |_| None).await, Ok(None));
        assert!(client.get("key").await.unwrap().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn siblings_are_merged_from_the_earliest_to_the_latest() {
    let (_nodes, exact) = exact().await;
    let client = exact.in_keyspace("default");
    for text in ["\"b\"", "\"c\"", "\"a\""] {
        client.put_with("key", text, &Context::new()).await.unwrap();
    }

    let texts = client.json(|earlier: String, later| earlier + &later);
    assert_eq!(texts.get("key").await.unwrap().unwrap(), "bca");

    let latest = client.latest::<String>().get("key").await;
    assert_eq!(latest.unwrap().unwrap(), "a");

    texts.modify("key", |text| text).await.unwrap();
    let stored = client.get("key").await.unwrap();
    assert_eq!(stored.value().unwrap().unwrap().bytes, "\"bca\"");
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_each_applied_once() {
    let (_nodes, exact) = exact().await;

    let sets = exact.in_keyspace("default").json(union);
    let change = async |number| {
        let mut calls = 0;
        let counted = |set| {
            calls += 1;
            with(number)(set)
        };
        sets.modify("key", counted).await.map(|_| calls)
    };
    assert_eq!(try_join_all((0..4).map(change)).await, Ok(vec![1; 4]));
    assert_eq!(sets.get("key").await, Ok(Some((0..4).collect())));

    let sums = exact.json(u32::max);
    let add = |_| sums.modify("key", |sum| Some(sum.unwrap_or(0) + 1));
    try_join_all((0..4).map(add)).await.unwrap();
    assert_eq!(sums.get("key").await, Ok(Some(4)));
}

#[tokio::test(start_paused = true)]
async fn an_older_type_keeps_the_fields_that_it_lacks_or_writes_nothing() {
    #[derive(serde::Serialize, serde::Deserialize, Debug)]
    struct User {
        #[serde(alias = "visits")]
        logins: u32,
    }

    let (_nodes, exact) = exact().await;
    let client = exact.in_keyspace("default");
    let users = client.json(|_: User, later| later);
    let log_in = async |stored: &[&'static str]| {
        let key = stored.concat();
        for text in stored {
            client
                .put_with(key.clone(), *text, &Context::new())
                .await
                .unwrap();
        }

        let count = |user: Option<User>| {
            Some(User {
                logins: user?.logins + 1,
            })
        };
        let modified = users.modify(key.clone(), count).await;
        let values = client.get(key).await.unwrap().values;
        if modified.is_err() {
            assert!(
                values
                    .iter()
                    .all(|it| stored.iter().any(|text| it.bytes == *text))
            );
            assert_eq!(values.len(), stored.len());
        }
        modified.map(|_| values[0].bytes.clone())
    };

    let with_email = r#"{"email":"a","logins":1}"#;
    let counted = log_in(&[with_email, r#"{"logins":1}"#]).await;
    assert_eq!(counted.unwrap(), r#"{"email":"a","logins":2}"#);

    for stored in [
        &[with_email, r#"{"email":"b","logins":1}"#][..],
        &[r#"{"visits":1}"#],
    ] {
        let refused = log_in(stored).await;
        assert!(
            matches!(refused, Err(Error::Undecodable { .. })),
            "{refused:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_sibling_that_cannot_be_decoded_stays_until_it_is_overwritten() {
    let (_nodes, exact) = exact().await;
    let client = exact.in_keyspace("default");
    for text in ["[1]", "{\"later\":\"format\"}"] {
        client.put_with("key", text, &Context::new()).await.unwrap();
    }
    let before = client.get("key").await.unwrap().values;

    let sets = client.json(union);
    for error in [
        sets.get("key").await.unwrap_err(),
        sets.put("key", &Set::new()).await.unwrap_err(),
        sets.modify("key", with(2)).await.unwrap_err(),
        sets.modify("key", |_| None).await.unwrap_err(),
        sets.watch("key").next().await.unwrap().unwrap_err(),
    ] {
        assert!(matches!(error, Error::Undecodable { .. }), "{error:?}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }
    assert_eq!(client.get("key").await.unwrap().values, before);

    sets.overwrite("key", &Set::from([3])).await.unwrap();
    assert_eq!(sets.get("key").await, Ok(Some(Set::from([3]))));
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_an_undecodable_value_once_and_goes_on() {
    let (_nodes, exact) = exact().await;

    for client in [exact.in_keyspace("default"), exact] {
        let flags = client.latest::<bool>();
        let mut watch = flags.watch("flag");
        assert_eq!(watch.next().await, Some(Ok(None)));

        client.put("flag", r#""for-some""#).await.unwrap();
        let error = watch.next().await.unwrap().unwrap_err();
        assert!(matches!(error, Error::Undecodable { .. }), "{error:?}");
        let again = timeout(Duration::from_secs(5), watch.next()).await;
        assert!(again.is_err(), "{again:?}");

        flags.overwrite("flag", &false).await.unwrap();
        assert_eq!(watch.next().await, Some(Ok(Some(false))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_removes_a_value_of_any_type() {
    let (_nodes, exact) = exact().await;

    for client in [exact.in_keyspace("default"), exact] {
        let numbers = client.latest::<u32>();
        for text in ["1", "no JSON"] {
            client.put("key", text).await.unwrap();
            assert_eq!(numbers.delete("key").await, Ok(true));
            assert_eq!(numbers.get("key").await, Ok(None));
        }
        assert_eq!(numbers.delete("key").await, Ok(false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_lives_while_it_is_touched() {
    const TTL: Duration = Duration::from_secs(3);

    let (_nodes, exact) = exact().await;
    let sessions = exact.latest::<u32>().with_ttl(TTL).unwrap();
    sessions.put("touched", &1).await.unwrap();
    sessions.put("changed", &1).await.unwrap();
    sessions.never_expiring().put("lasting", &1).await.unwrap();

    sleep(TTL * 2 / 3).await;
    assert_eq!(sessions.touch("touched").await, Ok(true));
    sessions.keeping_ttl().put("changed", &2).await.unwrap();
    sleep(TTL * 2 / 3).await;
    assert_eq!(sessions.get("touched").await, Ok(Some(1)));
    assert_eq!(sessions.get("changed").await, Ok(None));

    sleep(TTL).await;
    assert_eq!(sessions.touch("touched").await, Ok(false));
    assert_eq!(sessions.get("lasting").await, Ok(Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_type_with_a_flattened_map_keeps_unknown_fields_through_a_put() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct User {
        logins: u32,
        #[serde(flatten)]
        unknown: serde_json::Map<String, serde_json::Value>,
    }

    let (_nodes, client) = exact().await;
    client
        .put("ann", r#"{"logins":1,"email":"a"}"#)
        .await
        .unwrap();

    let users = client.latest::<User>();
    let mut ann = users.get("ann").await.unwrap().unwrap();
    ann.logins += 1;
    users.put("ann", &ann).await.unwrap();

    let stored = client.get("ann").await.unwrap().values.remove(0);
    assert_eq!(stored.bytes, r#"{"logins":2,"email":"a"}"#);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_could_not_be_read_back_is_not_written() {
    let (_nodes, client) = exact().await;
    let refusal = client.json(f64::max).put("key", &f64::NAN).await;
    assert!(matches!(refusal, Err(Error::Invalid(_))), "{refusal:?}");
    assert!(client.get("key").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_keeps_the_ttl_and_a_put_does_not() {
    let (_nodes, exact) = exact().await;
    let client = exact.in_keyspace("default");
    let expiry = async || client.get("key").await.unwrap().values[0].expires_ms;

    let expiring = client.with_ttl(Duration::from_secs(600)).unwrap();
    expiring.json(union).put("key", &Set::new()).await.unwrap();
    let first = expiry().await;
    assert!(first.is_some());

    let sets = client.json(union);
    sets.modify("key", with(1)).await.unwrap();
    assert_eq!(expiry().await, first);
    sets.put("key", &Set::new()).await.unwrap();
    assert_eq!(expiry().await, None);
}
