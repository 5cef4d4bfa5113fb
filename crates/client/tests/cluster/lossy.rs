//! A client of real nodes whose writes or their responses get lost.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use dynamokv_client::{AttemptError, Cause, Client, ClientConfig, Grpc, Transport};
use dynamokv_proto::pb::{self, call::Operation};
use dynamokv_testkit::{TIMEOUT, TestNode, cluster, eventually, network, set_keyspace};
use futures_util::stream::{self, BoxStream};
use tokio::sync::mpsc::Receiver;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Loss {
    Connection,
    Request,
    Response,
}

#[derive(Clone, Default)]
pub(crate) struct Losses {
    /// What the next attempts of writes lose, and how many of them.
    writes: Arc<Mutex<Option<(Loss, u32)>>>,
    frozen: Arc<OnceLock<String>>,
    attempts: Arc<AtomicUsize>,
}

impl Losses {
    /// Loses all attempts of the next write.
    pub(crate) fn next_write(&self, loss: Loss) {
        self.set(loss, ClientConfig::default().attempts_max);
    }

    pub(crate) fn set(&self, loss: Loss, attempts: u32) {
        *self.writes.lock().unwrap() = Some((loss, attempts));
    }

    /// Returns the number of attempts of writes since the last call, lost or not.
    pub(crate) fn count_attempts(&self) -> usize {
        self.attempts.swap(0, Relaxed)
    }

    pub(crate) fn are_over(&self) -> bool {
        self.writes
            .lock()
            .unwrap()
            .is_none_or(|(_, left)| left == 0)
    }

    /// Leaves all further attempts and new streams at this address unanswered.
    pub(crate) fn freeze(&self, address: &str) {
        self.frozen.set(address.to_owned()).unwrap();
    }

    fn is_frozen(&self, address: &str) -> bool {
        self.frozen.get().is_some_and(|frozen| frozen == address)
    }

    async fn pass(&self, address: &str, timeout: Duration) -> Result<(), AttemptError> {
        if self.is_frozen(address) {
            tokio::time::sleep(timeout).await;
            return Err(AttemptError::new(Cause::Lost, "frozen by the test"));
        }
        Ok(())
    }

    fn take(&self) -> Option<Loss> {
        self.attempts.fetch_add(1, Relaxed);
        let mut losses = self.writes.lock().unwrap();
        let (loss, left) = losses.as_mut()?;
        *left = left.checked_sub(1)?;
        Some(*loss)
    }
}

pub(crate) struct Lossy(Grpc, Losses);

impl Transport for Lossy {
    async fn exchange(
        &self,
        address: &str,
        message: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        self.1.pass(address, timeout).await?;

        let is_write = |call: &pb::Call| {
            matches!(
                call.operation,
                Some(Operation::Put(_) | Operation::Delete(_) | Operation::Crdt(_))
            )
        };
        let is_write = matches!(&message.calls[..], [call] if is_write(call));
        match is_write.then(|| self.1.take()).flatten() {
            None => return self.0.exchange(address, message, timeout).await,
            Some(Loss::Response) => drop(self.0.exchange(address, message, timeout).await),
            Some(Loss::Connection) => return Err(AttemptError::new(Cause::NotSent, "refused")),
            Some(Loss::Request) => {}
        }
        Err(AttemptError::new(Cause::Lost, "lost by the test"))
    }

    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        if self.1.is_frozen(address) {
            let silence = stream::unfold(calls, async |_open| pending().await);
            return Box::pin(silence);
        }
        self.0.open_stream(address, calls)
    }

    async fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        self.1.pass(address, timeout).await?;
        self.0.topology(address, request, timeout).await
    }

    fn keep_only(&self, addresses: &[&str]) {
        self.0.keep_only(addresses);
    }
}

/// Returns a client with long timeouts.
pub(crate) async fn connect(nodes: &[TestNode]) -> (Client<Lossy>, Losses) {
    let config = ClientConfig {
        timeout: TIMEOUT,
        attempt_timeout: TIMEOUT / 4,
        ..ClientConfig::default()
    };
    connect_with(config, nodes).await
}

pub(crate) async fn connect_with(
    config: ClientConfig,
    nodes: &[TestNode],
) -> (Client<Lossy>, Losses) {
    let losses = Losses::default();
    let transport = Lossy(network::grpc(), losses.clone());
    let client = Client::over(transport, config, nodes.iter().map(TestNode::address));
    (client.await.unwrap(), losses)
}

/// Starts three nodes, and returns a client of a linearizable keyspace, with long timeouts.
pub(crate) async fn linearizable() -> (Vec<TestNode>, Client<Lossy>, Losses) {
    let nodes = cluster(3).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    let (client, losses) = connect(&nodes).await;
    let client = client.in_keyspace("locks");
    eventually("receipts are on", async || {
        client.settle("first", "none", None).await == Ok(None)
    })
    .await;
    (nodes, client, losses)
}
