//! Counters, sets and maps, directly and through the client as a gateway.

use std::time::Duration;

use dynamokv_api::crdt::{Action, Crdt, Elements};
use dynamokv_api::{Request, Store, Trusted};
use dynamokv_client::{Client, CrdtKind, Error, ErrorKind, Idempotency, Options, Outcome, Reason};
use dynamokv_testkit::{TestNode, cluster, eventually};
use futures_util::TryStreamExt;

use crate::lossy::{self, Loss, Losses, Lossy};

pub(crate) async fn start() -> (Vec<TestNode>, Client<Lossy>, Losses) {
    let nodes = cluster(3).await;
    let (client, losses) = lossy::connect(&nodes).await;
    eventually("CRDTs are on", async || client.types("k").await.is_ok()).await;
    (nodes, client, losses)
}

#[tokio::test(start_paused = true)]
async fn an_addition_is_sent_again_only_after_a_certain_failure() {
    let (_nodes, client, losses) = start().await;
    let likes = client.counter("likes");

    losses.set(Loss::Response, 1);
    let error = likes.add(1).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(error.details().unwrap().attempts, 1);
    assert!(client.repeat_of(&error).is_none());

    losses.set(Loss::Response, 1);
    let add = Action::Add {
        name: "".into(),
        amount: 10,
    };
    let request = Request::new("", "likes", Crdt::new(CrdtKind::Counter, add));
    let forwarded = client.send::<Elements>(&Trusted, request).await;
    assert_eq!(forwarded.unwrap_err().kind, ErrorKind::Unknown);
    assert_eq!(likes.get().await, Ok(11));

    losses.set(Loss::Connection, 1);
    assert_eq!(likes.add(100).await, Ok(111));
    assert!(losses.are_over());

    let named = client.with(Options {
        idempotency: Idempotency::Key("once".into()),
        ..Options::default()
    });
    let second = Duration::from_secs(1);
    for unfit in [
        named,
        client.repeating(second),
        client.with_ttl(second).unwrap(),
        client.items_of("k"),
    ] {
        let added = unfit.counter("likes").add(1).await;
        assert!(matches!(added, Err(Error::Invalid(_))), "{added:?}");
    }
    assert_eq!(likes.get().await, Ok(111));
}

#[tokio::test(start_paused = true)]
async fn other_writes_are_repeated_after_a_lost_response() {
    let (_nodes, client, losses) = start().await;
    let cart = client.map("cart");
    cart.add("milk", 3).await.unwrap();

    losses.next_write(Loss::Response);
    let error = cart.set("note", "ring").await.unwrap_err();
    let again = client.repeat_of(&error).unwrap();
    again.map("cart").set("note", "ring").await.unwrap();

    losses.set(Loss::Response, 1);
    cart.remove(["milk"]).await.unwrap();
    let fields: Vec<_> = cart
        .fields()
        .map_ok(|field| field.bytes)
        .try_collect()
        .await
        .unwrap();
    assert_eq!(fields, [Some("ring".into())]);

    losses.set(Loss::Response, 1);
    cart.delete().await.unwrap();
    assert_eq!(client.types("cart").await, Ok(vec![]));
}

#[tokio::test(start_paused = true)]
async fn many_members_take_several_requests() {
    let (_nodes, client, _) = start().await;
    let set = client.set("large");
    let mut members = Vec::from_iter((0..1_001).map(|number| format!("{number:04}")));

    assert_eq!(set.add(members.clone()).await, Ok(1_001));
    assert_eq!(set.size().await, Ok(1_001));
    assert_eq!(
        set.members().try_collect::<Vec<_>>().await.unwrap(),
        members
    );

    let error = client.counter("large").add(1).await.unwrap_err();
    assert_eq!(error.details().unwrap().reason, Reason::WrongType);

    // The second request is refused, when the first has been applied.
    members.push("z".repeat(70_000));
    assert_eq!(
        set.remove(members).await.unwrap_err().outcome(),
        Outcome::Unknown
    );
    assert_eq!(set.delete().await, Ok(1));
}
