//! A watcher learns that its nodes are behind, also through a gateway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_api::{Caller, Outcomes, Request, Store, Watched, concurrently};
use tokio::time::timeout;

use crate::direct::client_of;

/// Ends each watch without a change.
struct Unchanged {
    is_behind: Arc<AtomicBool>,
}

impl Store for Unchanged {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |_| async {
            let mut watched = Watched::new("token".into(), None);
            watched.behind = self.is_behind.load(Relaxed);
            Ok(watched.into())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_has_an_outage_while_its_nodes_are_behind() {
    let flag = Arc::new(AtomicBool::new(false));
    let gateway = client_of(Unchanged {
        is_behind: flag.clone(),
    })
    .await;
    let mut watch = client_of(gateway).await.watch("k");

    for is_behind in [true, false] {
        flag.store(is_behind, Relaxed);
        assert!(timeout(Duration::from_secs(1), watch.next()).await.is_err());
        assert_eq!(watch.is_behind(), is_behind);
        assert_eq!(watch.outage().is_some(), is_behind);
    }
}
