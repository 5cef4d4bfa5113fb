use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::{Caller, Outcomes, Request, Store, concurrently};
use dynamokv_http::Limits;
use futures_util::future::join;
use tokio::sync::Semaphore;

use crate::store::Memory;
use crate::{call, path, routes};

/// Answers when the test allows it.
struct Held {
    taken: Arc<Semaphore>,
    let_go: Arc<Semaphore>,
    store: Memory,
}

impl Store for Held {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            self.taken.add_permits(1);
            self.let_go.acquire().await.unwrap().forget();
            self.store.send(caller, request).await
        })
    }
}

#[tokio::test]
async fn requests_above_the_limit_are_refused() {
    let taken = Arc::new(Semaphore::new(0));
    let let_go = Arc::new(Semaphore::new(0));
    let store = Held {
        taken: Arc::clone(&taken),
        let_go: Arc::clone(&let_go),
        store: Memory::default(),
    };
    let limits = Limits {
        requests_max: 2,
        ..Limits::default()
    };
    let router = routes(store, limits);
    let path = path(b"milk");
    let one = || call(&router, "GET", &path, &[], "");
    let refused = async {
        let _both = taken.acquire_many(2).await.unwrap();
        let refused = one().await;
        let_go.add_permits(2);
        refused
    };
    let (refused, (first, second)) = join(refused, join(one(), one())).await;
    assert_eq!(
        (refused.status, first.status, second.status),
        (429, 404, 404)
    );
    assert_eq!(refused.header("retry-after"), "1");
    let_go.add_permits(1);
    assert_eq!(one().await.status, 404, "there is room again");
}

#[tokio::test]
async fn values_above_the_limit_are_refused() {
    let limits = Limits {
        value_bytes_max: 10,
        ..Limits::default()
    };
    let router = routes(Memory::default(), limits);
    let path = path(b"milk");
    let put = |bytes| call(&router, "PUT", &path, &[], Bytes::from(vec![7; bytes]));
    assert_eq!((put(10).await.status, put(11).await.status), (204, 413));
}
