use std::collections::BTreeSet;

use dynamokv_api::{ErrorKind, Store, Ticket, Trusted, Values, Write};
use dynamokv_proto::pb;
use dynamokv_proto::pb::call::Operation as Asked;

use super::*;
use crate::testing::{Behavior, Fake};
use crate::{Cause, ClientConfig, Context, Operation, Outcome};

const MILLI: Duration = Duration::from_millis(1);

/// Takes the puts that the nodes have got, also in batches.
fn puts(fake: &Fake) -> Vec<pb::PutRequest> {
    let asked = std::mem::take(&mut *fake.asked.lock());
    let calls = asked.into_iter().flat_map(|(_, calls)| calls);
    let put = |call: pb::Call| match call.operation {
        Some(Asked::Put(put)) => Some(put),
        _ => None,
    };
    calls.filter_map(put).collect()
}

fn slot(key: &[u8]) -> Vec<u8> {
    Ticket::parse(key).unwrap().0.to_vec()
}

#[tokio::test(start_paused = true)]
async fn a_slot_is_used_again_only_after_a_known_outcome() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    let put = || Operation::put("k", "v", Context::new());
    for _ in 0..3 {
        client.put("k", "v").await.unwrap();
        client.batch([put()]).await.remove(0).unwrap();
        client.pipeline(1).submit(put()).await.await.unwrap();
        let request = dynamokv_api::Request::new("", "k", Write::put("v"));
        client.send::<Values>(&Trusted, request).await.unwrap();
    }
    let keys = BTreeSet::from_iter(puts(&fake).into_iter().map(|put| put.idempotency_key));
    let slots = BTreeSet::from_iter(keys.iter().map(|key| slot(key)));
    assert_eq!((keys.len(), slots.len()), (9, 1));

    fake.behave(1..=3, Behavior::Bad(MILLI, Cause::Lost));
    let error = client.batch([put()]).await.remove(0).unwrap_err();
    let unknown = error.details().unwrap().idempotency_key().unwrap();
    assert!(puts(&fake).iter().all(|put| put.idempotency_key == unknown));
    fake.behaviors.lock().clear();
    client.put("k", "v").await.unwrap();
    assert_ne!(slot(&puts(&fake)[0].idempotency_key), slot(unknown));
}

#[tokio::test(start_paused = true)]
async fn each_repeat_has_the_age_of_the_first_attempt() {
    let fake = Fake::new(3);
    let config = ClientConfig {
        attempts_max: 3,
        ..ClientConfig::default()
    };
    let client = fake.client(config).await;
    let context = Context::new();
    let ages = || Vec::from_iter(puts(&fake).iter().map(|put| (put.repeated, put.age_ms)));
    fake.behave(1..=3, Behavior::Bad(100 * MILLI, Cause::Lost));
    let error = client.put_with("k", "v", &context).await.unwrap_err();
    let expected = [(false, None), (true, Some(100)), (true, Some(200))];
    assert_eq!(ages(), expected);

    let again = client.repeat_of(&error).unwrap();
    tokio::time::sleep(700 * MILLI).await;
    assert_eq!(error.details().unwrap().age(), Some(1_000 * MILLI));
    again.put_with("k", "v", &context).await.unwrap_err();
    assert_eq!(ages(), [1_000, 1_100, 1_200].map(|age| (true, Some(age))));

    // The time spent here would be too low an age.
    client.settle("k", "mine", None).await.unwrap_err();
    assert_eq!(ages(), [(true, None); 3]);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_has_no_effect_stays_unknown() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    fake.behave(1..=3, Behavior::Bad(MILLI, Cause::Lost));
    let context = Context::new();
    let first = client.put_with("k", "v", &context).await.unwrap_err();
    let again = client.repeat_of(&first).unwrap();
    for cause in [Cause::NotSent, Cause::Said(ErrorKind::Overloaded)] {
        fake.behave(1..=3, Behavior::Bad(MILLI, cause));
        for error in [
            again.put_with("k", "v", &context).await.unwrap_err(),
            again.put("k", "v").await.unwrap_err(),
            again.delete("k").await.unwrap_err(),
        ] {
            assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
            let keys = [&error, &first].map(|error| error.details().unwrap().idempotency_key());
            assert_eq!(keys[0], keys[1]);
        }
        let refused = client.put_with("k", "v", &context).await.unwrap_err();
        assert!(client.repeat_of(&refused).is_none());
    }
}
