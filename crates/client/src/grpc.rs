//! The gRPC transport, which keeps one connection to each node.
//!
//! Frequent single requests to a node reuse one open stream, one request at a time, since that
//! answers sooner than a new gRPC call. This is the *lone* stream of the module `lone`. Timeouts
//! limit silence, not the length of a response: see `progress`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_proto::pb::{self, kv_client::KvClient, store_client::StoreClient};
use dynamokv_proto::{attach_request_id, endpoint};
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use tokio::sync::mpsc::Receiver;
use tonic::transport::Channel;

use crate::cluster::{self, CLUSTER, attach_cluster_id};
use crate::lone::{LoneCalls, LoneStream};
use crate::mutex::Mutex;
use crate::progress::Progress;
use crate::security::ClientSecurity;
use crate::sharing::fits_a_stream;
use crate::transport::{AttemptError, Cause, Transport};
use crate::wire::{failed, is_get};

/// One connection to each node, made at its first use and again after a failure.
///
/// From 16 small gets and writes a second to one node on, they take turns on an open stream. The
/// node counts that stream as one request in progress. It is closed after 1 s.
#[derive(Debug)]
pub struct Grpc {
    connect_timeout: Duration,
    message_bytes_max: usize,
    security: ClientSecurity,
    /// Whether the client identifies itself by an access token.
    has_token: bool,
    connections: Mutex<BTreeMap<String, Arc<Connection>>>,
    /// The addresses that have answered; `None` without TLS.
    handshaken: Option<Mutex<BTreeSet<String>>>,
}

#[derive(Debug)]
struct Connection {
    channel: Channel,
    lone: Mutex<LoneCalls>,
}

impl Grpc {
    /// Creates a transport with a timeout for connecting and a limit for responses in bytes.
    pub fn new(connect_timeout: Duration, message_bytes_max: usize) -> Self {
        Self {
            connect_timeout,
            message_bytes_max,
            security: ClientSecurity::default(),
            has_token: false,
            connections: Mutex::default(),
            handshaken: None,
        }
    }

    /// Connects with certificates, and identifies the client.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn secured(self, security: ClientSecurity) -> Self {
        let mut headers = tonic::metadata::MetadataMap::new();
        security.identify(&mut headers);
        Self {
            has_token: !headers.is_empty(),
            handshaken: security.credentials().map(|_| Mutex::default()),
            security,
            ..self
        }
    }

    /// Returns a request with its timeout, its id, its cluster and the identity of the caller.
    fn request<M>(&self, message: M, timeout: Duration) -> tonic::Request<M> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(timeout);
        attach_request_id(request.metadata_mut());
        attach_cluster_id(request.metadata_mut());
        self.security.identify(request.metadata_mut());
        request
    }

    /// Returns the request that opens a stream, with its cluster and the identity of the caller.
    fn streaming<M>(
        &self,
        mut messages: Receiver<M>,
    ) -> tonic::Request<impl Stream<Item = M> + use<M>> {
        let messages = stream::poll_fn(move |context| messages.poll_recv(context));
        let mut request = tonic::Request::new(messages);
        attach_cluster_id(request.metadata_mut());
        self.security.identify(request.metadata_mut());
        request
    }

    /// Returns the connection to the node at `address`.
    ///
    /// # Errors
    /// The address is not `host:port`.
    pub(crate) fn channel(&self, address: &str) -> Result<Channel, AttemptError> {
        Ok(self.connection(address)?.channel.clone())
    }

    fn connection(&self, address: &str) -> Result<Arc<Connection>, AttemptError> {
        let mut connections = self.connections.lock();
        if let Some(connection) = connections.get(address) {
            return Ok(Arc::clone(connection));
        }
        let endpoint = endpoint(address)
            .map_err(|error| AttemptError::new(Cause::NotSent, error.to_string()))?;
        let endpoint = endpoint
            .connect_timeout(self.connect_timeout)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(KEEP_ALIVE))
            .tcp_keepalive_interval(Some(KEEP_ALIVE))
            .tcp_keepalive_retries(Some(KEEP_ALIVE_RETRIES))
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            // Late responses to cancelled calls count against this limit, and the nodes are
            // trusted.
            .http2_max_local_error_reset_streams(None);
        let connection = Arc::new(Connection {
            channel: self.security.channel(&endpoint),
            lone: Mutex::new(LoneCalls::new()),
        });
        connections.insert(address.to_owned(), Arc::clone(&connection));
        Ok(connection)
    }

    /// Sends a request over the open stream to a node. Returns `None` if it needs a call of its own.
    async fn over_stream(
        &self,
        connection: &Connection,
        call: &pb::Call,
        timeout: Duration,
    ) -> Option<Result<pb::Replies, AttemptError>> {
        // A stream is cut when its access token ends, which would leave the outcome of a write
        // unknown.
        if !fits_a_stream(call) || (self.has_token && !is_get(call)) {
            return None;
        }
        let slot = connection.lone.lock().slot(|| {
            let channel = connection.channel.clone();
            let security = self.security.clone();
            let open = LoneStream::open(channel, security, self.message_bytes_max);
            CLUSTER.scope(cluster::current(), open)
        })?;
        LoneStream::attempt(&slot, call, timeout).await
    }

    /// Waits for the answer to a call, unless nothing arrives for `timeout`.
    async fn await_answer<A>(
        &self,
        address: &str,
        progress: &Progress,
        timeout: Duration,
        asked: impl Future<Output = Result<A, AttemptError>>,
    ) -> Result<A, AttemptError> {
        let needs_handshake = self.needs_handshake(address);
        let mut timeout = timeout;
        if needs_handshake {
            // Otherwise the first attempt at each far node would end before its request is sent.
            timeout = timeout.saturating_add(self.connect_timeout.saturating_mul(2));
        }
        let answer = progress.unless_silent(timeout, asked).await;
        if let Some(handshaken) = &self.handshaken
            && needs_handshake
            && answer.as_ref().is_some_and(is_from_node)
        {
            handshaken.lock().insert(address.to_owned());
        }
        answer.unwrap_or_else(|| Err(AttemptError::silent(timeout)))
    }
}

impl Transport for Grpc {
    async fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        let connection = self.connection(address)?;
        if let [call] = calls.calls.as_slice()
            && let Some(answer) = self.over_stream(&connection, call, timeout).await
        {
            return answer;
        }

        let progress = Progress::new();
        let store = StoreClient::new(progress.watch(connection.channel.clone()));
        let mut store = store.max_decoding_message_size(self.message_bytes_max);
        let asked = async {
            let response = store.batch(self.request(calls, timeout)).await;
            Ok(response.map_err(|status| failed(&status))?.into_inner())
        };
        self.await_answer(address, &progress, timeout, pin!(asked))
            .await
    }

    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        let store = self.channel(address).map(StoreClient::new);
        let store = store.map(|store| store.max_decoding_message_size(self.message_bytes_max));
        let calls = self.streaming(calls);
        let replies = async move {
            let opened = store?.pipeline(calls).await;
            let replies = opened.map_err(|status| failed(&status))?.into_inner();
            Ok::<_, AttemptError>(replies.map_err(|status| failed(&status)))
        };
        stream::once(replies).try_flatten().boxed()
    }

    async fn topology(
        &self,
        address: &str,
        request: pb::TopologyRequest,
        timeout: Duration,
    ) -> Result<pb::TopologyResponse, AttemptError> {
        let progress = Progress::new();
        let kv = KvClient::new(progress.watch(self.channel(address)?));
        let mut kv = kv.max_decoding_message_size(self.message_bytes_max);
        let asked = async {
            let response = kv.topology(self.request(request, timeout)).await;
            Ok(response.map_err(|status| failed(&status))?.into_inner())
        };
        self.await_answer(address, &progress, timeout, pin!(asked))
            .await
    }

    fn keep_only(&self, addresses: &[&str]) {
        let mut connections = self.connections.lock();
        connections.retain(|address, _| addresses.contains(&address.as_str()));
        if let Some(handshaken) = &self.handshaken {
            let mut handshaken = handshaken.lock();
            handshaken.retain(|address| connections.contains_key(address));
        }
    }

    fn needs_handshake(&self, address: &str) -> bool {
        let handshaken = self.handshaken.as_ref();
        handshaken.is_some_and(|handshaken| !handshaken.lock().contains(address))
    }
}

/// Returns whether the node itself has answered, even if with an error. That proves the handshake.
fn is_from_node<A>(answer: &Result<A, AttemptError>) -> bool {
    match answer {
        Ok(_) => true,
        Err(failed) => matches!(failed.cause, Cause::Said(_)),
    }
}

/// Interval of the keep-alive probes. The server may be behind a proxy. Many proxies close a
/// connection with more frequent probes, or with HTTP/2 pings while no call is in progress; idle
/// connections are therefore probed by TCP alone.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_RETRIES: u32 = 2;
/// Longest wait for the answer to a ping. On a slow line, it waits behind megabytes of data.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_invalid_address_is_refused() {
        let grpc = Grpc::new(Duration::from_secs(1), 1_000);
        let failed = grpc.channel("no address").unwrap_err();
        assert_eq!(failed.cause, Cause::NotSent);
        assert!(failed.failure.message.contains("no address"), "{failed:?}");
    }

    #[tokio::test]
    async fn connections_to_former_nodes_are_closed() {
        let grpc = Grpc::new(Duration::from_secs(1), 1_000);
        for address in ["a:1", "b:1"] {
            assert!(grpc.channel(address).is_ok());
        }
        grpc.keep_only(&["b:1", "c:1"]);
        let left: Vec<String> = grpc.connections.lock().keys().cloned().collect();
        assert_eq!(left, ["b:1"]);
    }

    /// Paused time advances whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_not_pinged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let grpc = Grpc::new(Duration::from_secs(1), 1_000);
        let request = pb::TopologyRequest::default();
        let asked = grpc.topology(&address, request, Duration::from_secs(1));
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // An empty SETTINGS frame, and no response.
            stream
                .write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])
                .await
                .unwrap();
            stream
        };
        let (answer, mut stream) = tokio::join!(asked, server);
        assert_eq!(answer.unwrap_err().cause, Cause::Lost);

        let mut sent = Vec::new();
        let end = stream.read_to_end(&mut sent);
        let end = tokio::time::timeout(Duration::from_secs(600), end).await;
        assert!(end.is_err(), "the client has closed the connection");
        let mut frames = sent
            .strip_prefix(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .unwrap();
        while let Some(([a, b, c, kind, ..], rest)) = frames.split_first_chunk::<9>() {
            assert_ne!(*kind, 6, "a ping");
            frames = &rest[u32::from_be_bytes([0, *a, *b, *c]) as usize..];
        }
    }
}
