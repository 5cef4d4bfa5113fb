//! The gRPC transport.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_proto::pb::{
    self, items_client::ItemsClient, kv_client::KvClient, store_client::StoreClient,
};
use dynamokv_proto::{attach_request_id, endpoint, topology_version};
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use tokio::sync::mpsc::Receiver;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::cluster::{self, CLUSTER, attach_cluster_id};
use crate::fallback::{self, Fallback};
use crate::lone::{LoneCalls, LoneStream};
use crate::mutex::Mutex;
use crate::progress::{Progress, TrackedChannel};
use crate::security::ClientSecurity;
use crate::sharing::fits_a_stream;
use crate::transport::{Answered, AttemptError, Cause, Failed, Reply, Request, Transport};
use crate::wire::{Received, failed, is_get};
use crate::{defaults, whole_key};

/// One connection to each node, made at its first use and again after a failure.
///
/// From 16 small gets and writes a second to one node on, they take turns on an open stream. The
/// node counts that stream as one request in progress. It is closed after 1 s.
///
/// If a node lacks the service `Store`, its calls fail as [not sent](Cause::NotSent), and those of
/// the next second use `Kv`. The client sends them again at once.
#[derive(Debug)]
pub struct Grpc {
    connect_timeout: Duration,
    message_bytes_max: usize,
    security: ClientSecurity,
    has_token: bool,
    connections: Mutex<BTreeMap<String, Arc<Connection>>>,
    /// The addresses that have answered; `None` without TLS.
    handshaken: Option<Mutex<BTreeSet<String>>>,
}

#[derive(Debug)]
struct Connection {
    channel: Channel,
    lone: Mutex<LoneCalls>,
    fallback: Fallback,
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
            fallback: Fallback::default(),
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
        // A stream is cut when its token ends, which would leave the outcome of a write unknown.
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

    /// Sends a request to the service `Kv` or `Items`.
    async fn over_kv(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Answered, AttemptError> {
        let connection = self.connection(address)?;
        let progress = Progress::new();
        let channel = progress.watch(connection.channel.clone());
        let bytes_max = self.message_bytes_max;
        let kv = |channel| KvClient::new(channel).max_decoding_message_size(bytes_max);
        let items = |channel| ItemsClient::new(channel).max_decoding_message_size(bytes_max);
        let asked = async {
            match request {
                Request::Topology(message) => {
                    let reply = kv(channel).topology(self.request(message, timeout)).await;
                    answered(reply, Reply::Topology)
                }
                Request::Get(message) => answered(
                    kv(channel).get(self.request(message, timeout)).await,
                    Reply::Get,
                ),
                Request::Put(message) => answered(
                    kv(channel).put(self.request(message, timeout)).await,
                    Reply::Put,
                ),
                Request::Delete(message) => answered(
                    kv(channel).delete(self.request(message, timeout)).await,
                    Reply::Delete,
                ),
                Request::Batch(message) => answered(
                    kv(channel).batch(self.request(message, timeout)).await,
                    Reply::Batch,
                ),
                Request::ListKeys(message) => {
                    list_keys(kv(channel), self.request(message, timeout)).await
                }
                Request::Range(message) => answered(
                    kv(channel).range(self.request(message, timeout)).await,
                    Reply::Range,
                ),
                Request::DeleteRange(message) => {
                    let request = self.request(message, timeout);
                    answered(
                        items(channel).delete_range(request).await,
                        Reply::DeleteRange,
                    )
                }
                Request::Crdt(_) => Err(AttemptError::unsupported("counters, sets and maps")),
                Request::DeleteKey(_) | Request::ListKeysWithTypes(_) => {
                    Err(whole_key::unsupported())
                }
                Request::ListPartitionKeys(message) => {
                    let request = self.request(message, timeout);
                    answered(
                        items(channel).list_partition_keys(request).await,
                        Reply::ListKeys,
                    )
                }
            }
        };
        self.await_answer(address, &progress, timeout, pin!(asked))
            .await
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
    async fn ask(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Answered, Failed> {
        Ok(self.attempt(address, request, timeout).await?)
    }

    async fn attempt(
        &self,
        address: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Answered, AttemptError> {
        let mut call = request.clone().into_call();
        let is_wrapped = call.operation.is_some() && defaults::restore_deadline(&mut call);
        let needs_store = matches!(
            request,
            Request::Crdt(_) | Request::DeleteKey(_) | Request::ListKeysWithTypes(_)
        );
        if is_wrapped || needs_store {
            let exchanged = Box::pin(self.exchange(address, vec![call].into(), timeout));
            return answered_alone(exchanged.await);
        }

        let connection = self.connection(address)?;
        match self.over_stream(&connection, &call, timeout).await {
            Some(answer) => answered_alone(answer),
            None => self.over_kv(address, request, timeout).await,
        }
    }

    async fn exchange(
        &self,
        address: &str,
        calls: pb::Calls,
        timeout: Duration,
    ) -> Result<pb::Replies, AttemptError> {
        let connection = self.connection(address)?;
        if connection.fallback.is_needed() {
            let attempt = |request| self.over_kv(address, request, timeout);
            // Boxed, so that this rare path does not enlarge the future of each call.
            let answer = Box::pin(fallback::exchange(calls, attempt)).await;
            return answer.inspect_err(|error| connection.fallback.kv_failed(error));
        }
        if let [call] = calls.calls.as_slice()
            && let Some(answer) = self.over_stream(&connection, call, timeout).await
        {
            return answer;
        }

        let progress = Progress::new();
        let store = StoreClient::new(progress.watch(connection.channel.clone()));
        let mut store = store.max_decoding_message_size(self.message_bytes_max);
        let asked = async {
            match store.batch(self.request(calls, timeout)).await {
                Ok(response) => Ok(response.into_inner()),
                Err(status) => Err(connection.fallback.store_failed(&status)),
            }
        };
        self.await_answer(address, &progress, timeout, pin!(asked))
            .await
    }

    fn open_stream(
        &self,
        address: &str,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, AttemptError>> {
        let connection = match self.connection(address) {
            Ok(connection) => connection,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        if connection.fallback.is_needed() {
            return fallback::open_stream(self, address, calls);
        }

        let store = StoreClient::new(connection.channel.clone());
        let mut store = store.max_decoding_message_size(self.message_bytes_max);
        let calls = self.streaming(calls);
        let replies = async move {
            match store.pipeline(calls).await {
                Ok(response) => Ok(response.into_inner().map_err(|status| failed(&status))),
                Err(status) => Err(connection.fallback.store_failed(&status)),
            }
        };
        stream::once(replies).try_flatten().boxed()
    }

    fn pipeline(
        &self,
        address: &str,
        requests: Receiver<pb::PipelineRequest>,
    ) -> BoxStream<'static, Result<pb::PipelineResponse, Failed>> {
        let kv = self.channel(address).map(KvClient::new);
        let kv = kv.map(|kv| kv.max_decoding_message_size(self.message_bytes_max));
        let requests = self.streaming(requests);
        let opened = kv.map(|mut kv| async move {
            let opened = kv.pipeline(requests).await;
            opened.map_err(|status| failed(&status))
        });
        let responses = async move {
            let responses = opened?.await?.into_inner();
            Ok::<_, AttemptError>(responses.map_err(|status| failed(&status)))
        };
        stream::once(responses).try_flatten().err_into().boxed()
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

fn is_from_node<A>(answer: &Result<A, AttemptError>) -> bool {
    match answer {
        Ok(_) => true,
        Err(failed) => matches!(failed.cause, Cause::Said(_)),
    }
}

/// Reads the first page of a listing. The next page is another request with its own timeout.
async fn list_keys(
    mut kv: KvClient<TrackedChannel>,
    request: tonic::Request<pb::ListKeysRequest>,
) -> Result<Answered, AttemptError> {
    let response = kv.list_keys(request).await;
    let (metadata, mut pages, _) = response.map_err(|status| failed(&status))?.into_parts();
    let page = pages.message().await.map_err(|status| failed(&status))?;
    Ok(Answered {
        topology: topology_version(&metadata),
        reply: Reply::ListKeys(page.unwrap_or_default()),
    })
}

fn answered<M>(
    reply: Result<Response<M>, Status>,
    wrap: impl FnOnce(M) -> Reply,
) -> Result<Answered, AttemptError> {
    match reply {
        Ok(response) => Ok(Answered {
            topology: topology_version(response.metadata()),
            reply: wrap(response.into_inner()),
        }),
        Err(status) => Err(failed(&status)),
    }
}

/// Converts the response to a message with one call.
fn answered_alone(answer: Result<pb::Replies, AttemptError>) -> Result<Answered, AttemptError> {
    let topology = answer.as_ref().ok().and_then(|replies| replies.topology);
    let received = answer.and_then(Received::of_single);
    defaults::keep_outcome(&received);

    Ok(Answered {
        topology,
        reply: received?.reply,
    })
}

/// The server may be behind a proxy. Many proxies close a connection with more frequent probes, or
/// with HTTP/2 pings while no call is in progress; idle connections are therefore probed by TCP
/// alone.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_RETRIES: u32 = 2;
/// On a slow line, the answer to a probe waits behind megabytes of data.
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
        let question = Request::Topology(pb::TopologyRequest::default());
        let asked = grpc.ask(&address, question, Duration::from_secs(1));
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
