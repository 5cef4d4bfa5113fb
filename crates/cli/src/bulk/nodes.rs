//! Connects the bulk commands (backup, restore, export and import) to a cluster. It sends each
//! request to a replica if possible, and retries it on other nodes. So only requests that are safe
//! to repeat may go through it.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::{Placement, Token};
use dynamokv_client::Topology;
use dynamokv_rpc::failure_in;
use dynamokv_rpc::operator::{Link, Links};
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::backups_client::BackupsClient;
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::pb::records_client::RecordsClient;
use dynamokv_rpc::pb::recovery_client::RecoveryClient;
use dynamokv_rpc::pb::{SettingsRequest, SettingsResponse, StatusResponse};
use futures_util::future::Either;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::waits::{QUIET, Waits};
use crate::command::connected;
use crate::error::{Error, Result};
use crate::node::{Admin, Connect};
use crate::output::Screen;

/// Timeout of a first attempt. A node tries each step of a request for 5 s, and a request has
/// several.
const ANSWER_TIME: Duration = Duration::from_secs(30);
/// Factor by which the timeout grows after a slow attempt has failed, up to `ANSWER_TIME_MAX`. A
/// thin link may need that for a large value.
const ANSWER_TIME_FACTOR: u32 = 4;
const ANSWER_TIME_MAX: Duration = Duration::from_secs(480);
/// Time after which the user is told that a node has not answered. Until then, that node may itself
/// be waiting for another one.
const STEP_TIME: Duration = Duration::from_secs(7);
/// How long a request is retried. The cluster notices a node that is down within this time.
const TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Limit of a page, which has at least one key with all its siblings.
const MESSAGE_BYTES_MAX: usize = 512 << 20;

/// The nodes of a cluster.
pub(crate) struct Nodes {
    /// The status of the first node on the command line that has answered.
    pub(crate) status: StatusResponse,
    pub(crate) topology: Arc<Topology>,
    connect: Connect,
    /// The address of that node.
    first: String,
    links: Links,
    waits: Waits,
    /// Attempts hold this lock shared. An attempt after a timeout holds it exclusively, so that it
    /// has all the bandwidth.
    turns: RwLock<()>,
}

/// The services of one node.
pub(crate) struct Services(Channel);

impl Services {
    pub(crate) fn kv(self) -> KvClient<Channel> {
        KvClient::new(self.0)
    }

    pub(crate) fn records(self) -> RecordsClient<Channel> {
        RecordsClient::new(self.0).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn recovery(self) -> RecoveryClient<Channel> {
        RecoveryClient::new(self.0).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(crate) fn backups(self) -> BackupsClient<Channel> {
        BackupsClient::new(self.0)
    }
}

impl Nodes {
    pub(crate) async fn connect(connect: &Connect, screen: &Screen) -> Result<Arc<Self>> {
        let topology = connected(connect).await?.topology();
        let admin = connect.admin().await?;
        let status = admin.status().await?;

        // Members that are down come last. Each would cost a timeout, or be beyond a cut link.
        let links = Links::default();
        if status.nodes_live < status.nodes_known {
            for member in admin.members().await?.iter().filter(|member| !member.live) {
                links.fail(&member.address);
            }
        }

        Ok(Arc::new(Self {
            status,
            first: admin.address,
            topology,
            connect: connect.clone(),
            links,
            waits: Waits::new(screen),
            turns: RwLock::default(),
        }))
    }

    /// Fetches the cluster settings, with those of all keyspaces.
    pub(crate) async fn settings(&self) -> Result<SettingsResponse> {
        let read = |Services(channel), request| async {
            let mut admin = AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            admin.settings(request).await
        };
        self.call(None, &SettingsRequest::default(), read).await
    }

    /// Connects to a node that has not failed, for an admin command.
    pub(crate) async fn admin(&self) -> Result<Admin> {
        let address = self.choose(None);
        let admin = self.connect.admin_of(address).await;
        admin.map_err(|reason| Error::NotDone(format!("cannot connect to {address}: {reason}")))
    }

    /// Returns the addresses of the replicas of a token.
    pub(super) fn owners(&self, token: Token) -> impl Iterator<Item = &str> {
        let owners = self
            .topology
            .ring()
            .into_iter()
            .flat_map(move |ring| ring.owners(token));
        owners.filter_map(|id| Some(self.topology.node(*id)?.address.as_str()))
    }

    /// Sends a request until a node answers it, first to a replica of `token`.
    ///
    /// # Errors
    /// A refusal, or the last failure if none has answered within [`TIMEOUT`].
    pub(crate) async fn call<Q: Clone, A, F>(
        &self,
        token: Option<Token>,
        request: &Q,
        call: impl Fn(Services, Request<Q>) -> F,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let first_timeout = self.connect.timeout().max(ANSWER_TIME);
        let mut timeout = first_timeout;
        let mut retries = Retries::default();
        let mut refusal = None;

        loop {
            let address = self.choose(token);
            let silence = format!("{address} has not answered yet");
            let link = self.links.get_or_open(address, self.open(address));

            let error = match self.waits.during(link, QUIET, &silence).await {
                Err(reason) => format!("cannot connect to {address}: {reason}"),
                Ok(link) => {
                    let send = |channel, request| call(Services(channel), request);
                    let _turn = match timeout > first_timeout {
                        true => Either::Left(self.turns.write().await),
                        false => Either::Right(self.turns.read().await),
                    };

                    let sent = Instant::now();
                    let answer = link.call(request.clone(), Some(timeout), send);
                    let status = match self.waits.during(answer, STEP_TIME, &silence).await {
                        Ok(answer) => return Ok(answer),
                        Err(status) => status,
                    };

                    let error = Error::of_status(address, &status);
                    if !may_pass(&status) {
                        return Err(error);
                    } else if failure_in(&status).is_some() {
                        refusal = Some(error.to_string());
                    } else if sent.elapsed() >= timeout / 2 && timeout < ANSWER_TIME_MAX {
                        // The link may only be slow, so the next attempt gets more time.
                        timeout *= ANSWER_TIME_FACTOR;
                        retries = Retries::default();
                    }
                    error.to_string()
                }
            };

            self.links.fail(address);

            // A node's own error says more than a later failure to connect.
            let cause = refusal.clone().unwrap_or(error);
            if !retries.pause(self, &cause).await {
                return Err(Error::NotDone(cause));
            }
        }
    }

    /// Returns the address for the next attempt. The given addresses are candidates too, since those
    /// of the members may not be reachable from here.
    fn choose(&self, token: Option<Token>) -> &str {
        let owners = token.into_iter().flat_map(|token| self.owners(token));
        let given = [&self.first].into_iter().chain(self.connect.nodes());
        let members = self.topology.nodes().iter().map(|node| &node.address);
        let all = owners.chain(given.chain(members).map(String::as_str));

        let known = all.filter(|address| !address.is_empty());
        self.links.choose(known).unwrap_or(&self.first)
    }

    async fn open(&self, address: &str) -> Result<Link, String> {
        let admin = self.connect.admin_of(address).await?;

        // Another cluster may have taken over the address.
        let found = admin.status().await.map_err(|error| error.to_string())?;
        if found.cluster_id != self.status.cluster_id {
            return Err("the node at that address is not part of this cluster".to_owned());
        }
        Ok(admin.link)
    }
}

/// Returns whether a request may succeed later, or on another node.
fn may_pass(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::ResourceExhausted => true,
        Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => true,
        // Made on this side, after the connection broke.
        Code::Internal => status.source().is_some(),
        _ => false,
    }
}

/// Paces the attempts of a request. It holds the time of the first failure.
#[derive(Default)]
pub(super) struct Retries(Option<Instant>);

impl Retries {
    /// Waits for half the time for which the request has failed, within limits. Returns whether
    /// another attempt is due.
    pub(super) async fn pause(&mut self, nodes: &Nodes, cause: &str) -> bool {
        let failing = self.0.get_or_insert_with(Instant::now).elapsed();
        if (QUIET..TIMEOUT).contains(&failing) {
            nodes.waits.tell(cause).await;
        }

        if failing < TIMEOUT {
            sleep((failing / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
        failing < TIMEOUT
    }
}
