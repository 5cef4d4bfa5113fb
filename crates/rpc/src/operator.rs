//! The client side of the operators' tools: connections by which the command line and the console
//! call nodes, failover between addresses, and wrappers of some admin calls. Other programs cannot
//! rely on this interface.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::cluster_id::{self, CLUSTER_HEADER};
use dynamokv_proto::{AddressError, endpoint};
use dynamokv_security::{Access, ClientSecurity};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use crate::deadline::less_response_time;
use crate::pb;
pub use crate::shortage::Shortage;

/// Gossip key for the time at which a feature switch will end the time for a rollback, in seconds
/// since the Unix epoch. The details of a member have it.
pub const KEY_ROLLBACK_ENDS: &str = "rollback-ends-s";

/// The gRPC metadata key of the checkpoint by which a restore starts or resumes. Its value says
/// what is restored, for the events and the audit log. A checkpoint with an empty text ends the
/// restore, as finished unless the value is `abandoned`.
pub const RESTORE_HEADER: &str = "x-dynamokv-restore";

/// A node that is silent for this time while a response is awaited is probed.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// After this time without an answer, the next address is tried as well.
const HEAD_START: Duration = Duration::from_secs(1);

/// A connection to all services of one node, with the identity of the tool. Clones share it.
#[derive(Debug, Clone)]
pub struct Link {
    channel: Channel,
    security: ClientSecurity,
    /// The id of the cluster for which the calls are meant.
    cluster: Option<AsciiMetadataValue>,
}

impl Link {
    /// Connects at once. Calls may wait without a timeout, since the link notices a dead node.
    ///
    /// # Errors
    /// Why the address is invalid, or the connection has failed.
    pub async fn connect(address: &str, security: ClientSecurity) -> Result<Self, String> {
        let endpoint = Self::endpoint(address).map_err(|error| error.to_string())?;
        let endpoint = endpoint.http2_keep_alive_interval(KEEP_ALIVE);

        match security.connect(&endpoint).await {
            Ok(channel) => Ok(Self::new(channel, security)),
            Err(error) => Err(root_cause(&error)),
        }
    }

    /// Creates a link that connects at its first call.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn lazy(address: &str, security: ClientSecurity) -> Result<Self, AddressError> {
        let channel = security.channel(&Self::endpoint(address)?);
        Ok(Self::new(channel, security))
    }

    fn new(channel: Channel, security: ClientSecurity) -> Self {
        Self {
            channel,
            security,
            cluster: None,
        }
    }

    /// Makes a node of another cluster refuse the calls. The link reconnects by itself, to
    /// whichever node then has its address.
    #[must_use]
    pub fn in_cluster(self, id: Option<u64>) -> Self {
        let cluster = id.and_then(|id| cluster_id::format(id).parse().ok());
        Self { cluster, ..self }
    }

    fn endpoint(address: &str) -> Result<Endpoint, AddressError> {
        Ok(endpoint(address)?.tcp_nodelay(true))
    }

    /// Returns the channel, for a generated client.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Sends a message by a `method` of a generated client. The node is told the timeout.
    ///
    /// # Errors
    /// The status of the node or of the connection, or the timeout has passed.
    pub async fn call<Q, A, F>(
        &self,
        message: Q,
        timeout: Option<Duration>,
        method: impl FnOnce(Channel, Request<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut request = Request::new(message);
        // Send the tool's own identity, never that of the console's user whose request this task
        // serves. All users share the answers, and the console checks their roles itself.
        Access::default().enter(|| self.security.identify(request.metadata_mut()));
        if let Some(cluster) = self.cluster.clone() {
            request.metadata_mut().insert(CLUSTER_HEADER, cluster);
        }

        let Some(timeout) = timeout else {
            return Ok(method(self.channel(), request).await?.into_inner());
        };

        request.set_timeout(timeout);
        let due = Instant::now() + less_response_time(timeout);
        match tokio::time::timeout(timeout, method(self.channel(), request)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            // The channel and the server have timers too, which may cancel the call first.
            Ok(Err(status)) if status.code() != Code::Cancelled || Instant::now() < due => {
                Err(status)
            }
            _ => {
                let message = format!("no answer within {} ms", timeout.as_millis());
                Err(Status::deadline_exceeded(message))
            }
        }
    }
}

/// Returns the call that cancels the membership requests of `scope`, or previews that.
pub fn cancel_call(scope: pb::cancel_request::Scope, dry_run: bool) -> pb::ControlCall {
    let request = pb::CancelRequest {
        dry_run,
        scope: Some(scope),
    };
    pb::ControlCall {
        operation: Some(pb::control_call::Operation::Cancel(request)),
        ..pb::ControlCall::default()
    }
}

/// Sends a [`cancel_call`]. This is a method for [`Link::call`].
///
/// # Errors
/// The status of the node or of the connection.
pub async fn cancel(
    channel: Channel,
    call: Request<pb::ControlCall>,
) -> Result<Response<pb::CancelResponse>, Status> {
    let reply = pb::control_client::ControlClient::new(channel)
        .run(call)
        .await?;
    match reply.into_inner().outcome {
        Some(pb::control_reply::Outcome::Cancel(response)) => Ok(Response::new(response)),
        _ => Err(Status::unknown("the reply has no outcome")),
    }
}

/// Removes a zone, or checks that. This is a method for [`Link::call`].
///
/// # Errors
/// The status of the node or of the connection.
pub async fn remove_zone(
    channel: Channel,
    removal: Request<pb::RemoveZoneRequest>,
) -> Result<Response<pb::RemoveZoneResponse>, Status> {
    let call = removal.map(|removal| pb::ControlCall {
        operation: Some(pb::control_call::Operation::RemoveZone(removal)),
        ..pb::ControlCall::default()
    });
    let reply = pb::control_client::ControlClient::new(channel)
        .run(call)
        .await?;
    match reply.into_inner().outcome {
        Some(pb::control_reply::Outcome::RemoveZone(response)) => Ok(Response::new(response)),
        _ => Err(Status::unknown("the reply has no outcome")),
    }
}

/// Asks what the loss of each zone would cost: in the current ring, or after a change. This is a
/// method for [`Link::call`].
///
/// # Errors
/// The status of the node or of the connection.
pub async fn survival(
    channel: Channel,
    after: Request<Option<pb::PreviewChangeRequest>>,
) -> Result<Response<pb::SurvivalResponse>, Status> {
    let call = after.map(|after| pb::ControlCall {
        operation: Some(pb::control_call::Operation::Survival(pb::SurvivalRequest {
            after,
        })),
        ..pb::ControlCall::default()
    });
    let reply = pb::control_client::ControlClient::new(channel)
        .run(call)
        .await;

    match reply?.into_inner().outcome {
        Some(pb::control_reply::Outcome::Survival(response)) => Ok(Response::new(response)),
        _ => Err(Status::unknown("the reply has no outcome")),
    }
}

/// A pool with one link for each address.
#[derive(Debug, Default)]
pub struct Links(Mutex<BTreeMap<String, LinkState>>);

#[derive(Debug)]
enum LinkState {
    Open(Link),
    FailedAt(Instant),
}

impl Links {
    /// Returns the link to an address. Awaits `open` if there is none, or if it has failed.
    ///
    /// # Errors
    /// That of `open`.
    pub async fn get_or_open<E>(
        &self,
        address: &str,
        open: impl Future<Output = Result<Link, E>>,
    ) -> Result<Link, E> {
        if let Some(LinkState::Open(link)) = self.0.lock().get(address) {
            return Ok(link.clone());
        }

        let link = open.await?;
        let state = LinkState::Open(link.clone());
        self.0.lock().insert(address.to_owned(), state);
        Ok(link)
    }

    /// Records a failure, and drops the link, which may lead nowhere any more.
    pub fn fail(&self, address: &str) {
        let state = LinkState::FailedAt(Instant::now());
        self.0.lock().insert(address.to_owned(), state);
    }

    /// Returns the first address that has not failed, or else the one whose failure is longest ago.
    pub fn choose<'a>(&self, addresses: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        let links = self.0.lock();
        addresses.min_by_key(|address| match links.get(*address) {
            Some(LinkState::FailedAt(failed)) => Some(*failed),
            Some(LinkState::Open(_)) | None => None,
        })
    }

    /// Empties a pool of more than so many addresses, so that former members do not pile up.
    pub fn clear_above(&self, addresses_max: usize) {
        let mut links = self.0.lock();
        if links.len() > addresses_max {
            links.clear();
        }
    }
}

/// Tries one address after another, and returns the first success. A slow attempt goes on beside
/// the next one, so attempts must change nothing.
///
/// # Errors
/// The failure of each address, in their order.
pub async fn fail_over<A, E, F>(
    addresses: Vec<String>,
    mut attempt: impl FnMut(String) -> F,
) -> Result<A, Vec<E>>
where
    F: Future<Output = Result<A, E>>,
{
    let mut untried = addresses.into_iter().enumerate();
    let mut attempts = FuturesUnordered::new();
    let mut failures = BTreeMap::new();

    loop {
        if let Some((index, address)) = untried.next() {
            attempts.push(attempt(address).map(move |result| (index, result)));
        }

        match tokio::time::timeout(HEAD_START, attempts.next()).await {
            Ok(Some((_, Ok(answer)))) => return Ok(answer),
            Ok(Some((index, Err(failure)))) => drop(failures.insert(index, failure)),
            Ok(None) => return Err(failures.into_values().collect()),
            // The head start has passed, so the next turn adds another address.
            Err(_) => {}
        }
    }
}

/// Returns the innermost cause of a failed connection: the error of the operating system, or of
/// TLS.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

/// Returns what operators are shown for the name of a worker. Programs read the name itself.
pub fn worker_title(name: &str) -> &str {
    match name {
        "hash trees" => "Merkle trees",
        "register catch-up" => "linearizable catch-up",
        "register sweep" => "linearizable repair",
        other => other,
    }
}
