//! The client by which the console and the command line ask the nodes of a cluster: any one that
//! answers, or each of them. It finds the members through the seeds.

use std::time::Duration;

use dynamokv_rpc::operator::{Link, Links, fail_over};
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::kv_client::KvClient;
use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::{self, Member, NodeStatus};
use dynamokv_security::{ClientSecurity, Identity};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Serialize;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::Error;

/// Nodes that are asked at the same time.
pub(crate) const AT_ONCE: usize = 64;
/// Default timeout of a call. A node that is silent delays each refresh of the page by this time.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Greatest size of an answer. The preview of a change among 1,000 nodes, or the hottest keys if
/// they are long, exceed tonic's default.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// Makes the `call` argument of `Cluster::ask` and its variants from a method of a generated
/// client.
macro_rules! method {
    ($client:ident :: $method:ident) => {
        |channel, request| async move {
            let mut client =
                $client::new(channel).max_decoding_message_size($crate::cluster::MESSAGE_BYTES_MAX);
            client.$method(request).await
        }
    };
}
pub(crate) use method;

/// A client of all nodes of a cluster. It connects when it is used.
#[derive(Debug)]
pub struct Cluster {
    seeds: Vec<String>,
    security: ClientSecurity,
    timeout: Duration,
    links: Links,
    /// The addresses that `ask_any` tries in order. The one that has answered last comes first.
    addresses: Mutex<Vec<String>>,
    /// The id of the cluster, which keeps the calls from the nodes of other ones.
    id: Mutex<Option<u64>>,
}

/// A node that has not answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Silent {
    /// Its id.
    pub node: String,
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// The cause.
    pub error: String,
}

impl Cluster {
    /// Finds the members through these addresses, `host:port`.
    pub fn new(seeds: impl IntoIterator<Item = String>, security: ClientSecurity) -> Self {
        let seeds = Vec::from_iter(seeds);
        Self {
            addresses: Mutex::new(seeds.clone()),
            seeds,
            security,
            timeout: TIMEOUT,
            links: Links::default(),
            id: Mutex::default(),
        }
    }

    /// Sets the longest wait for an answer; 2 s by default.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns whom the nodes take this client for; `None` if they ask for no identity.
    ///
    /// # Errors
    /// No node answers, or accepts the client.
    pub async fn identity(&self) -> Result<Option<Identity>, Error> {
        let answer = self.ask_any(pb::IdentifyRequest {}, method!(MonitorClient::identify));
        Ok(answer.await?.identity.parse().ok())
    }

    /// Returns the nodes that have not left, in the order of their names.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, Error> {
        if self.id.lock().is_none() {
            let answer = self.ask_any(pb::TopologyRequest::default(), method!(KvClient::topology));
            let topology = answer.await.ok().and_then(|answer| answer.topology);
            *self.id.lock() = topology.map(|topology| topology.cluster_id);
        }

        // If no node answers for this cluster, the seeds may lead to a restored one.
        let answer = self.ask_any(pb::MembersRequest {}, method!(AdminClient::members));
        let answer = answer.await.inspect_err(|_| *self.id.lock() = None);
        let mut members = answer?.members;
        members.retain(|member| member.status() != NodeStatus::Left);
        // Shorter names first, so that `node9` comes before `node10`.
        members.sort_by(|one, other| {
            (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name))
        });

        // Keep the address that has just answered, then the seeds, then a few live members.
        let mut addresses = self.addresses.lock();
        addresses.truncate(1);
        let live = members
            .iter()
            .filter(|member| member.live)
            .map(|member| &member.address);
        for address in self.seeds.iter().chain(live.take(8)) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }

        self.links.clear_above(members.len() + addresses.len());
        Ok(members)
    }

    /// Asks one node after another, until one answers.
    pub(crate) async fn ask_any<Q: Clone, A, F>(
        &self,
        message: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<A, Error>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let call = &call;
        let attempt = move |address: String| {
            let message = message.clone();
            async move {
                match self.ask(&address, message, call).await {
                    Err(Error::Unreachable(cause)) => Err(format!("{address}: {cause}")),
                    // A refusal is an answer too, and ends the search.
                    answer => {
                        self.addresses.lock().sort_by_key(|other| *other != address);
                        Ok(answer)
                    }
                }
            }
        };

        let addresses = self.addresses.lock().clone();
        fail_over(addresses, attempt).await.map_err(|failures| {
            let first = failures.first().map_or("none is named", String::as_str);
            Error::Unreachable(format!("no node answers; {first}"))
        })?
    }

    /// Sends an admin command to a member of the ring. It is not retried at another, since it may
    /// have been applied.
    pub(crate) async fn send_admin_command<A, F>(
        &self,
        members: &[Member],
        command: pb::ControlCall,
        call: impl FnOnce(Channel, Request<pb::ControlCall>) -> F,
    ) -> Result<A, Error>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let answered_last = self.addresses.lock().first().cloned();
        let member = members
            .iter()
            .filter(|member| member.live && member.in_ring)
            .max_by_key(|member| Some(&member.address) == answered_last.as_ref())
            .ok_or_else(|| Error::Unreachable("no member is live".to_owned()))?;

        match self.ask(&member.address, command, call).await {
            Err(Error::Unreachable(cause)) => Err(Error::Unreachable(format!(
                "the outcome is unknown: {cause}"
            ))),
            answer => answer,
        }
    }

    /// Asks each of these nodes. The answers are in their order.
    pub(crate) async fn ask_each<Q, A, F>(
        &self,
        members: &[Member],
        message: impl Fn(&Member) -> Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Vec<Result<A, Error>>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut asked = Vec::new();
        for member in members {
            asked.push(self.ask(&member.address, message(member), &call));
        }
        stream::iter(asked).buffered(AT_ONCE).collect().await
    }

    pub(crate) async fn ask<Q, A, F>(
        &self,
        address: &str,
        message: Q,
        call: impl FnOnce(Channel, Request<Q>) -> F,
    ) -> Result<A, Error>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let open = async { Link::lazy(address, self.security.clone()) };
        let Ok(link) = self.links.get_or_open(address, open).await else {
            return Err(Error::Unreachable("its address is unknown".to_owned()));
        };

        // The timeout stays on this side, to tell a silent connection from a status of the node.
        let link = link.in_cluster(*self.id.lock());
        let answer = link.call(message, None, call);
        let Ok(answer) = tokio::time::timeout(self.timeout, answer).await else {
            self.links.fail(address);
            let cause = format!("no answer within {:?}", self.timeout);
            return Err(Error::Unreachable(cause));
        };
        Ok(answer?)
    }
}

/// Separates the answers of these nodes from their failures.
pub(crate) fn split<A>(
    members: &[Member],
    answers: Vec<Result<A, Error>>,
) -> (Vec<(&Member, A)>, Vec<Silent>) {
    let mut answered = Vec::new();
    let mut silent = Vec::new();
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Ok(answer) => answered.push((member, answer)),
            Err(error) => silent.push(Silent {
                node: member.node.clone(),
                name: member.name.clone(),
                address: member.address.clone(),
                error: error.to_string(),
            }),
        }
    }
    (answered, silent)
}
