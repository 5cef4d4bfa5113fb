//! Runs the gossip state machine, which does no I/O, on tokio. One task starts the periodic rounds
//! of exchanges, and serves the messages that the transport receives.

mod handle;
mod metrics;
mod rounds;
mod transport;

use std::pin::pin;
use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::Gossip;

pub use handle::GossipHandle;
pub use metrics::Metrics;
pub use transport::{GossipTransport, TransportError};

/// Starts gossiping on the current tokio runtime, whose timer must be enabled. The task ends after
/// [`GossipHandle::stop`].
pub fn spawn<T: GossipTransport>(
    gossip: Gossip,
    transport: Arc<T>,
) -> (GossipHandle, JoinHandle<()>) {
    let handle = GossipHandle::new(gossip);
    let task = tokio::spawn(run(handle.clone(), transport));
    (handle, task)
}

/// Runs the gossip loop of a handle, for programs that spawn it themselves. Call it once for each
/// handle.
pub async fn run<T: GossipTransport>(handle: GossipHandle, transport: Arc<T>) {
    let serving = transport.serve_gossip(&handle);
    let mut rounds = pin!(rounds::Rounds::new(handle.clone(), transport.clone()).run());

    tokio::select! {
        // A flood of messages must not delay the rounds.
        biased;
        () = &mut rounds => {}
        // A transport whose messages arrive at another server returns at once.
        () = serving => rounds.await,
    }
}
