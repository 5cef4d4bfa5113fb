//! Connects to the admin service of nodes, and sends it queries and admin commands.
//!
//! [`Connect`] has the connection options of the command line, and chooses a node. [`Admin`] is the
//! client of one node. Connections can be *bound* to the id of a cluster, so that a node of another
//! cluster at the same address is not used by mistake.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::future::Future;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use clap::Args;
use dynamokv_client::{ClientConfig, ClientSecurity, Topology};
use dynamokv_rpc::host_port;
use dynamokv_rpc::operator::{self, Link, fail_over};
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::keyspaces_client::KeyspacesClient;
use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::workers_client::WorkersClient;
use dynamokv_rpc::pb::{
    CountKeyspacesRequest, IdentifyRequest, KeyLocator, ListWorkersRequest, Member, MembersRequest,
    NodeStatus, PreviewChangeRequest, PreviewChangeResponse, ReadCopyRequest, ReadCopyResponse,
    RingRequest, RingResponse, SettingsRequest, SettingsResponse, StatusRequest, StatusResponse,
    SurvivalResponse, WorkerStatus,
};
use dynamokv_settings::items;
use futures_util::future::join_all;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::error::{Error, Result, is_foreign, is_unconfirmed};
use crate::output::note;
use crate::security::{CONNECTION_HEADING, SecurityArgs};

/// The generated client.
pub(crate) type Client = AdminClient<Channel>;

/// Options for the connection.
#[derive(Debug, Clone, Args)]
pub(crate) struct Connect {
    /// Nodes to connect to, separated by commas; the first that answers is used
    #[arg(
        short,
        long = "node",
        env = "DYNAMOKV_NODES",
        help_heading = CONNECTION_HEADING,
        value_name = "HOST:PORT",
        value_parser = addresses,
        default_value = DEFAULT_NODE
    )]
    nodes: Vec<Addresses>,
    /// Timeout for a response, in milliseconds
    #[arg(
        long = "wait-ms",
        env = "DYNAMOKV_WAIT_MS",
        help_heading = CONNECTION_HEADING,
        value_name = "MS",
        default_value_t = WAIT_MS,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    wait_ms: u32,
    #[command(flatten)]
    security: SecurityArgs,
    /// The loaded certificates and token.
    #[arg(skip)]
    loaded: OnceLock<ClientSecurity>,
    /// The id of the cluster that later connections are bound to.
    #[arg(skip)]
    cluster: OnceLock<u64>,
}

/// The addresses in one argument.
#[derive(Debug, Clone)]
struct Addresses(Vec<String>);

fn addresses(text: &str) -> Result<Addresses, String> {
    let named: Result<Vec<_>, _> = items(text).map(host_port).collect();
    match named {
        Ok(named) if named.is_empty() => Err("no address given".to_owned()),
        Ok(named) => Ok(Addresses(named)),
        Err(error) => Err(error.to_string()),
    }
}

/// The advice if no node can be reached.
pub(crate) const NO_NODE: &str =
    "check that the nodes are running and reachable, or name another with --node";
/// Default of `--node`.
const DEFAULT_NODE: &str = "127.0.0.1:7070";
/// Default of `--wait-ms`.
const WAIT_MS: u32 = 5_000;
/// Time for the answer to an admin command that has waited for all of `--wait-ms`.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// Longest delay of an admin command by a given node that does not name its cluster.
const FIND_CLUSTER_MAX: Duration = Duration::from_secs(1);
/// Wait before a request is retried. A node that was paused closes new connections for 0.1 s.
const RETRY_AFTER: Duration = Duration::from_millis(250);

impl Connect {
    /// These nodes, with the default timeout.
    pub(crate) fn to(nodes: Vec<String>, security: ClientSecurity) -> Self {
        Self {
            nodes: vec![Addresses(nodes)],
            wait_ms: WAIT_MS,
            security: SecurityArgs::default(),
            loaded: OnceLock::from(security),
            cluster: OnceLock::new(),
        }
    }

    /// Sets the longest wait for a response.
    pub(crate) fn with_wait_ms(self, wait_ms: u32) -> Self {
        Self { wait_ms, ..self }
    }

    /// The certificates and the token.
    pub(crate) fn security(&self) -> Result<ClientSecurity> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded.clone());
        }
        let loaded = self.security.load()?;
        refuse_exposure(&loaded, self.nodes().map(String::as_str))?;
        Ok(self.loaded.get_or_init(|| loaded).clone())
    }

    /// The addresses.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().flat_map(|Addresses(nodes)| nodes)
    }

    /// The advice if no node can be reached. A user who names nodes already has a cluster.
    pub(crate) fn no_node_hint(&self) -> &'static str {
        if self.nodes().any(|node| node != DEFAULT_NODE) {
            NO_NODE
        } else if std::env::var_os("SUDO_USER").is_some() {
            "sudo drops your profile and variables: put the profile into \
             /etc/dynamokv/profile.toml, name a running node with --node, or start one with \
             `dynamokv serve --single`"
        } else {
            "name a running node with --node, or start one with `dynamokv serve --single`"
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.wait_ms.into())
    }

    /// Binds later connections to a cluster, unless they are bound already.
    pub(crate) fn bind_to(&self, topology: &Topology) {
        if topology.cluster_id() != 0 {
            self.cluster.get_or_init(|| topology.cluster_id());
        }
    }

    /// Binds later connections to the cluster that a client would choose among the given nodes, if
    /// one answers soon.
    async fn find_cluster(&self) {
        let (None, Ok(security)) = (self.cluster.get(), self.security()) else {
            return;
        };

        let config = ClientConfig {
            // One attempt at each node.
            timeout: Duration::from_millis(1),
            attempt_timeout: FIND_CLUSTER_MAX,
            ..ClientConfig::default()
        };
        let nodes = self.nodes().cloned();
        if let Ok(client) = dynamokv_client::Client::connect_secured(security, config, nodes).await
        {
            self.bind_to(&client.topology());
        }
    }

    /// Connects to the admin service of the first node that answers.
    pub(crate) async fn admin(&self) -> Result<Admin> {
        self.admin_among(self.nodes().cloned().collect()).await
    }

    /// As [`admin`](Self::admin), but goes on to a member if that node is in no ring. Such a node has
    /// no data from which to estimate a loss.
    pub(crate) async fn admin_in_ring(&self) -> Result<Admin> {
        let asked = self.admin().await?;
        if asked.status().await?.status() == NodeStatus::Up {
            return Ok(asked);
        }

        let members = asked.members().await?.into_iter();
        let addresses = members
            .filter(|member| member.live && member.in_ring && member.address != asked.address)
            .map(|member| member.address);
        self.find_cluster().await;
        Ok(self.admin_among(addresses.collect()).await.unwrap_or(asked))
    }

    /// As [`admin`](Self::admin), for other addresses.
    pub(crate) async fn admin_among(&self, addresses: Vec<String>) -> Result<Admin> {
        self.security()?;

        let has_choice = addresses.len() > 1;
        if has_choice {
            self.find_cluster().await;
        }

        // With several addresses, a node must also answer, so that a frozen one is passed over.
        let attempt = |address: String| async move {
            let unreached = |reason| format!("cannot connect to {address}: {reason}");
            let admin = self.admin_of(&address).await.map_err(unreached)?;
            if has_choice {
                admin.probe().await.map_err(unreached)?;
            }
            Ok::<_, String>(admin)
        };

        let admin = fail_over(addresses, attempt).await;
        admin.map_err(|failures| Error::NotDone(failures.join("; ")).with_hint(self.no_node_hint()))
    }

    /// Connects to the node that a command changes: the one that `target` names, or else the first
    /// that does not refuse the connection. No other node may leave because that one is slow.
    pub(crate) async fn admin_to_change(&self, target: Option<&str>) -> Result<Admin> {
        if target.is_some() || self.nodes().count() == 1 {
            return self.admin_named(target).await;
        }

        self.find_cluster().await;
        for address in self.nodes() {
            let in_time = self.within_timeout(self.connect(address)).await;
            let connected = in_time.map_err(|reason| {
                Error::NotDone(format!("cannot connect to {address}: {reason}"))
                    .with_hint("name the node that the command is to change")
            })?;
            if let Ok(admin) = connected {
                note(&format!(
                    "warning: no node is named, so the command changes the one at {address}"
                ));
                return Ok(admin);
            }
        }
        self.admin().await
    }

    /// Connects to the member that `target` [names](find), or else to the first node that answers.
    pub(crate) async fn admin_named(&self, target: Option<&str>) -> Result<Admin> {
        let asked = self.admin().await?;
        let Some(target) = target else {
            return Ok(asked);
        };
        let members = asked.members().await?;
        let Member {
            node,
            name,
            address,
            ..
        } = find(&members, target)?;
        if asked.status().await?.node == *node {
            return Ok(asked);
        }
        let unreached = |reason| {
            Error::NotDone(format!("cannot connect to {name} at {address}: {reason}"))
                .with_hint("start it, or `dynamokv remove` it if it is permanently lost")
        };
        let admin = self.admin_of(address).await.map_err(unreached)?;
        // Another node may have taken over the address.
        let found = admin.status().await?;
        if found.node != *node {
            return Err(unreached(format!("{} runs there", found.name)));
        }
        Ok(admin)
    }

    /// Connects to the admin service of one node.
    pub(crate) async fn admin_of(&self, address: &str) -> Result<Admin, String> {
        self.within_timeout(self.connect(address)).await?
    }

    async fn within_timeout<T>(&self, connecting: impl Future<Output = T>) -> Result<T, String> {
        let timeout = self.timeout();
        let in_time = tokio::time::timeout(timeout, connecting).await;
        in_time.map_err(|_| format!("no connection within {timeout:?} (--wait-ms)"))
    }

    async fn connect(&self, address: &str) -> Result<Admin, String> {
        let security = self.security().map_err(|error| error.to_string())?;
        let link = Link::connect(address, security).await?;
        Ok(Admin {
            address: address.to_owned(),
            timeout: Some(self.timeout()),
            link: link.in_cluster(self.cluster.get().copied()),
        })
    }
}

/// Fails if the token would reach one of these nodes in plain text, before any has got it.
pub(crate) fn refuse_exposure<'a>(
    security: &ClientSecurity,
    addresses: impl IntoIterator<Item = &'a str>,
) -> Result<()> {
    let mut addresses = addresses.into_iter();
    let checked = addresses.try_for_each(|address| security.check_token_for(address));
    checked.map_err(|error| Error::Usage(error.to_string()))
}

/// A client of the admin service of one node.
#[derive(Debug, Clone)]
pub(crate) struct Admin {
    pub(crate) address: String,
    /// Longest wait for a response; `None` waits as long as the connection is alive.
    timeout: Option<Duration>,
    pub(crate) link: Link,
}

impl Admin {
    /// The same client without a timeout, for long operations.
    pub(crate) fn without_timeout(self) -> Self {
        let timeout = None;
        Self { timeout, ..self }
    }

    /// Returns how many milliseconds the node may wait for other members, and a client with an
    /// extended timeout, so that the node's answer can still arrive after that wait.
    pub(crate) fn for_admin_command(&self) -> (u32, Self) {
        let wait_ms = self
            .timeout
            .and_then(|timeout| timeout.as_millis().try_into().ok());
        let timeout = self.timeout.map(|timeout| timeout + ANSWER_TIME);
        (
            wait_ms.unwrap_or(u32::MAX),
            Self {
                timeout,
                ..self.clone()
            },
        )
    }

    /// Sends a request that changes nothing or can be retried. Retries it once if the connection
    /// breaks, since a node closes its connections after it was paused.
    pub(crate) async fn query<Q: Clone, A, F>(
        &self,
        request_body: Q,
        call: impl FnOnce(Client, Request<Q>) -> F + Clone,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let answer = match self.call(request_body.clone(), call.clone()).await {
            // A status with a source comes from the transport, not from the node.
            Err(status) if status.source().is_some() => {
                tokio::time::sleep(RETRY_AFTER).await;
                self.call(request_body, call).await
            }
            answer => answer,
        };
        answer.map_err(|status| Error::of_status(&self.address, &status))
    }

    /// Sends a change. It may have been applied even if no response comes; `hint` says how to find
    /// out.
    pub(crate) async fn change<Q, A, F>(
        &self,
        change: Q,
        call: impl FnOnce(Client, Request<Q>) -> F,
        hint: &'static str,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let answer = self.call(change, call).await;
        answer.map_err(|status| Error::of_change(&self.address, &status, hint))
    }

    /// As [`change`](Self::change), for one that is safe to retry and cannot tell the node how
    /// long to wait. Retries it until the timeout while the node answers that it is not confirmed.
    pub(crate) async fn change_until_confirmed<Q: Clone, A, F>(
        &self,
        change: Q,
        call: impl FnOnce(Client, Request<Q>) -> F + Clone,
        hint: &'static str,
    ) -> Result<A>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let began = Instant::now();
        let mut has_told = false;
        loop {
            let status = match self.call(change.clone(), call.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };

            let has_time = self.timeout.is_none_or(|timeout| began.elapsed() < timeout);
            if !is_unconfirmed(&status) || !has_time {
                return Err(Error::of_change(&self.address, &status, hint));
            }

            if !has_told {
                note(&format!("retrying: {}", status.message()));
                has_told = true;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Sends a request in the name of the caller, within the timeout.
    pub(crate) async fn call<Q, A, F>(
        &self,
        message: Q,
        call: impl FnOnce(Client, Request<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let bytes_max = ClientConfig::default().message_bytes_max;
        let method = |channel, request| {
            let client = AdminClient::new(channel).max_decoding_message_size(bytes_max);
            call(client, request)
        };
        self.link.call(message, self.timeout, method).await
    }

    /// Checks that a node of this cluster answers, if only with a refusal. The operating system accepts
    /// connections for a frozen process too.
    async fn probe(&self) -> Result<(), String> {
        let call = async |channel, request| MonitorClient::new(channel).identify(request).await;
        match self.link.call(IdentifyRequest {}, self.timeout, call).await {
            Err(status)
                if status.code() == Code::DeadlineExceeded
                    || status.source().is_some()
                    || is_foreign(&status) =>
            {
                Err(status.message().to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Fetches the state of the node.
    pub(crate) async fn status(&self) -> Result<StatusResponse> {
        let call = async |mut client: Client, request| client.status(request).await;
        self.query(StatusRequest {}, call).await
    }

    /// Fetches the nodes that it knows.
    pub(crate) async fn members(&self) -> Result<Vec<Member>> {
        let call = async |mut client: Client, request| client.members(request).await;
        Ok(self.query(MembersRequest {}, call).await?.members)
    }

    /// Fetches its ring, and the replicas of a key if one is given.
    pub(crate) async fn ring(&self, locate: Option<KeyLocator>) -> Result<RingResponse> {
        let call = async |mut client: Client, request| client.ring(request).await;
        self.query(RingRequest { locate }, call).await
    }

    /// Fetches its own copy of a key or an item.
    pub(crate) async fn read_copy(&self, copy: ReadCopyRequest) -> Result<ReadCopyResponse> {
        let call = async |_, request| {
            MonitorClient::new(self.link.channel())
                .read_copy(request)
                .await
        };
        self.query(copy, call).await
    }

    /// Fetches the effects that a membership change would have.
    pub(crate) async fn preview(
        &self,
        change: PreviewChangeRequest,
    ) -> Result<PreviewChangeResponse> {
        let call = async |mut client: Client, request| client.preview_change(request).await;
        self.query(change, call).await
    }

    /// Fetches what the loss of each zone would cost: now, or after a membership change.
    pub(crate) async fn survival(
        &self,
        after: Option<PreviewChangeRequest>,
    ) -> Result<SurvivalResponse> {
        let call = |_, request| operator::survival(self.link.channel(), request);
        self.query(after, call).await
    }

    /// Fetches the cluster settings, and those of all keyspaces if they are wanted.
    pub(crate) async fn settings(&self, with_keyspaces: bool) -> Result<SettingsResponse> {
        let call = async |mut client: Client, request| client.settings(request).await;
        let without_keyspaces = !with_keyspaces;
        self.query(SettingsRequest { without_keyspaces }, call)
            .await
    }

    /// Counts the keys and bytes of all keyspaces that have any. O(data).
    pub(crate) async fn count_keyspaces(&self) -> Result<BTreeMap<String, (u64, u64)>> {
        let mut sums = BTreeMap::new();
        let mut request = CountKeyspacesRequest::default();
        loop {
            let call = async |_, request| {
                KeyspacesClient::new(self.link.channel())
                    .count_keyspaces(request)
                    .await
            };
            let part = self.query(request, call).await?;
            for counted in part.keyspaces {
                let (keys, bytes) = sums.entry(counted.name).or_default();
                *keys += counted.keys;
                *bytes += counted.bytes;
            }
            if part.next.is_empty() {
                return Ok(sums);
            }
            request = CountKeyspacesRequest { cursor: part.next };
        }
    }

    /// Fetches its background workers.
    pub(crate) async fn workers(&self) -> Result<Vec<WorkerStatus>> {
        let call = async |_, request| {
            WorkersClient::new(self.link.channel())
                .list_workers(request)
                .await
        };
        let answer = self.call(ListWorkersRequest {}, call).await;
        let answer = answer.map_err(|status| Error::of_status(&self.address, &status));
        Ok(answer?.workers)
    }

    /// Returns the member entry of this node. Its address may differ from the one used to connect.
    pub(crate) async fn own_member(&self, members: &[Member]) -> Result<Member> {
        let node = self.status().await?.node;
        find(members, &node).cloned()
    }
}

/// Queries each node that has not left. The results are in the order of `members`.
pub(crate) async fn query_each<A>(
    connect: &Connect,
    members: &[Member],
    query: impl AsyncFn(Admin) -> Result<A>,
) -> Vec<(Member, Result<A, String>)> {
    connect.find_cluster().await;

    let present = members
        .iter()
        .filter(|member| member.status() != NodeStatus::Left);
    let queries = present.map(|member| {
        let query = &query;
        async move {
            // The node that now has this address would answer in place of the member.
            if let Some(other) = successor(members, member) {
                let reason = format!("{} ({}) runs there", other.name, other.node);
                return (member.clone(), Err(reason));
            }

            let answer = match connect.admin_of(&member.address).await {
                Ok(admin) => query(admin).await.map_err(|error| error.to_string()),
                Err(_) if member.address.is_empty() => Err("its address is unknown".to_owned()),
                Err(reason) => Err(reason),
            };
            (member.clone(), answer)
        }
    });
    join_all(queries).await
}

/// Finds a node by its id, its name, or the first digits of the id. A name means a node that has
/// left only if no other has it.
pub(crate) fn find<'a>(members: &'a [Member], text: &str) -> Result<&'a Member> {
    // The first rule that matches any node decides.
    let rules: [&dyn Fn(&Member) -> bool; 4] = [
        &|member| member.node == text,
        &|member| member.name == text && member.status() != NodeStatus::Left,
        &|member| member.name == text,
        &|member| member.node.starts_with(text) && !text.is_empty(),
    ];
    for fits in rules {
        let found: Vec<&Member> = members.iter().filter(|member| fits(member)).collect();
        match found.as_slice() {
            [] => {}
            [member] => return Ok(member),
            several => {
                let ids: Vec<&str> = several.iter().map(|member| member.node.as_str()).collect();
                return Err(Error::Usage(format!(
                    "{text:?} matches several nodes: use one of the ids {}",
                    ids.join(", ")
                )));
            }
        }
    }
    Err(Error::NotFound(format!(
        "no node has the name or id {text:?}"
    )))
}

/// As [`find`], but a shared name means the node that is down, if another one runs at its address.
/// A node that returns empty has its old name and a new id.
pub(crate) fn find_dead<'a>(members: &'a [Member], text: &str) -> Result<&'a Member> {
    let named = members
        .iter()
        .filter(|member| member.name == text && member.status() != NodeStatus::Left);
    let dead: Vec<&Member> = named.filter(|member| !member.live).collect();

    match dead.as_slice() {
        [member] if successor(members, member).is_some() => find(members, text).or(Ok(member)),
        _ => find(members, text),
    }
}

/// Returns the live node at the address of a member that is down.
fn successor<'a>(members: &'a [Member], of: &Member) -> Option<&'a Member> {
    let mut live = members.iter().filter(|member| member.live);
    live.find(|member| !of.live && member.address == of.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Vec<Member> {
        let member = |node: &str, name: &str| Member {
            node: node.to_owned(),
            name: name.to_owned(),
            ..Member::default()
        };
        vec![
            member("00a1", "n1"),
            member("00a2", "n2"),
            member("0b00", "00a"),
        ]
    }

    #[test]
    fn a_new_node_is_suggested_only_at_the_default_address() {
        let hint = |node: &str| {
            Connect::to(vec![node.to_owned()], ClientSecurity::default()).no_node_hint()
        };
        assert!(hint(DEFAULT_NODE).contains("serve --single"));
        assert_eq!(hint("db1:7070"), NO_NODE);
    }

    #[test]
    fn a_node_is_found_by_name_id_or_unique_prefix() {
        let members = members();
        for (text, node) in [
            ("00a2", "00a2"),
            ("n1", "00a1"),
            ("0b", "0b00"),
            ("00a", "0b00"),
        ] {
            assert_eq!(find(&members, text).unwrap().node, node, "{text}");
        }
        assert!(matches!(find(&members, "00"), Err(Error::Usage(_))));
        assert!(matches!(find(&members, "n9"), Err(Error::NotFound(_))));
        assert!(matches!(find(&members[..1], ""), Err(Error::NotFound(_))));
    }

    #[test]
    fn a_shared_name_is_refused_until_the_other_node_has_left() {
        let mut members = members();
        members[1].name = "n1".to_owned();
        let refused = find(&members, "n1").unwrap_err().to_string();
        assert!(refused.contains("00a1, 00a2"), "{refused}");
        members[0].set_status(NodeStatus::Left);
        assert_eq!(find(&members, "n1").unwrap().node, "00a2");
        assert_eq!(find(&members, "00a1").unwrap().node, "00a1");
    }
}
