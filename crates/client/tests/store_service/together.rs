//! Many programs that read, which a gateway tries in one message.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    Caller, Failure, Get, NodeId, Outcomes, Request, Store, Trusted, Values, concurrently,
};
use tokio::time::{Instant, sleep};

use crate::direct::client_of;

/// Counts its calls. It refuses the key `refused`, and takes a minute for the key `slow`.
#[derive(Default)]
struct Counting(AtomicUsize);

impl Store for Counting {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        self.0.fetch_add(1, Relaxed);
        concurrently(requests, |request| async move {
            match &request.key[..] {
                b"refused" => return Err(Failure::malformed("refused")),
                b"slow" => sleep(Duration::from_secs(60)).await,
                _ => {}
            }
            Ok(Values::new(Bytes::new(), Vec::new(), NodeId(1)).into())
        })
    }
}

/// Returns so many reads, the first of which has this key.
fn reads(count: usize, first: &'static str) -> Vec<Request> {
    let read = |number| {
        let mut get = Get::default();
        get.program = "program".into();
        Request::new("redis", if number == 0 { first } else { "key" }, get)
    };
    (0..count).map(read).collect()
}

#[tokio::test(start_paused = true)]
async fn reads_share_one_message_however_many_they_are() {
    for count in [10, 60] {
        let store = Arc::<Counting>::default();
        let client = client_of(Arc::clone(&store)).await;

        let answered = client.try_together(&Trusted, &reads(count, "key")).await;
        assert_eq!((answered.len(), store.0.load(Relaxed)), (count, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn refused_reads_and_those_of_a_slow_message_are_left_to_the_caller() {
    let client = client_of(Counting::default()).await;
    let answered = client.try_together(&Trusted, &reads(10, "refused")).await;
    assert!(answered.into_keys().eq(1..10));

    let began = Instant::now();
    let answered = client.try_together(&Trusted, &reads(10, "slow")).await;
    assert_eq!((answered.len(), began.elapsed().as_millis()), (0, 200));
}
