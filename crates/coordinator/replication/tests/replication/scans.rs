//! Scans and ranges.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_replication::{Config, Options, ReplicaError, Scan, ScanAsk, Token, TokenRange, View};
use futures_util::future::{BoxFuture, poll_fn};

use crate::support::cluster;

/// A scan that no node answers.
struct Unanswered;

impl Scan for Unanswered {
    type Answer = ();

    fn ask<'a>(
        &'a self,
        _: &'a Arc<View>,
        _: ScanAsk,
        _: Option<&()>,
        _: Duration,
    ) -> BoxFuture<'a, Result<(), ReplicaError>> {
        Box::pin(std::future::pending())
    }
}

/// Paused time stands still while a task spins, so no timeout could end it.
async fn without_spinning<T>(request: impl Future<Output = T>) -> T {
    let mut request = std::pin::pin!(request);
    let mut polls = 0;

    poll_fn(|context| {
        polls += 1;
        assert!(polls < 10_000, "the request spins");
        request.as_mut().poll(context)
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn scans_and_ranges_end_at_their_deadline_if_slow_after_is_zero() {
    let mut config = Config::default();
    config.slow_after = Duration::ZERO;
    let (_network, nodes) = cluster(3, &config);
    let options = Options::default();

    let scan = nodes[0].scan(TokenRange::ALL, &options, &Unanswered);
    assert!(without_spinning(scan).await.is_err());

    let range = nodes[0].range(Token(0), &options, &Unanswered);
    assert!(without_spinning(range).await.is_err());
}
