//! What a program learns of its cluster, and the admin commands that it can run in place of an
//! operator.

use std::sync::Arc;

use dynamokv_gossip::{Gossip, Status};
use dynamokv_ring::NodeId;
use dynamokv_rpc::pb;

use super::in_own_task;
use crate::cluster::settings::names::{ACCEPTED, Name, REPLICAS};
use crate::local::admin_error::AdminError;
use crate::local::audience::Audience;
use crate::membership::removal::Removal;
use crate::services::health;
use crate::{Error, Node, Problem};

/// A member of the cluster, or a node that is joining it, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub id: NodeId,
    /// Its name, or else its id as text.
    pub name: String,
    /// Its last known address, `host:port`; `None` if this node has never heard of it.
    pub address: Option<String>,
    /// Whether it is a full member, or on its way in or out.
    pub status: Status,
    /// Whether it answers. A member that does not may only be cut off from this node.
    pub is_live: bool,
}

impl Node {
    /// Returns the members and the live nodes that join, this one included, by ascending id. Empty
    /// while the node knows no cluster. O(members).
    pub fn members(&self) -> Vec<Member> {
        let parts = self.parts();
        let names = parts.node_names().borrow().clone();

        parts.gossip().with(|gossip| {
            let Some(ring_state) = gossip.ring_state() else {
                return Vec::new();
            };
            let mut ids = ring_state.needed();
            ids.extend(ring_state.current.ids());
            ids.extend(gossip.live());

            let member = |id| Member {
                id,
                name: names.of(id),
                address: gossip.last_address_of(id).map(str::to_owned),
                status: status_of(gossip, id),
                is_live: gossip.is_live(id),
            };
            ids.into_iter().map(member).collect()
        })
    }

    /// Returns what does not work, the worst first, each with its remedy. O(members + partitions).
    pub fn problems(&self) -> Vec<Problem> {
        let problems = health::report(&self.parts().services().health).into_iter();
        problems.map(|it| it.addressed_to(Audience::Host)).collect()
    }

    /// Removes a member that is permanently lost. Returns once the request is durable; the others
    /// then copy its keys from the remaining replicas. This cannot be undone.
    ///
    /// # Errors
    /// [`Error::Order`] for this node itself or an unknown one, or if the members or the replicas of
    /// a linearizable key would lose their majority.
    pub async fn remove(&self, member: NodeId) -> Result<(), Arc<Error>> {
        self.request_removal(member, false).await
    }

    /// As [`remove`](Self::remove), even if no majority remains. Linearizable keys can then lose
    /// writes. If the member runs behind a cut in the network, two clusters can result.
    ///
    /// # Errors
    /// [`Error::Order`] for this node itself or an unknown one.
    pub async fn remove_without_majority(&self, member: NodeId) -> Result<(), Arc<Error>> {
        self.request_removal(member, true).await
    }

    async fn request_removal(&self, id: NodeId, without_majority: bool) -> Result<(), Arc<Error>> {
        let registers = Arc::clone(&self.parts().services().core.registers);
        let requested = in_own_task(async move {
            let removal = Removal {
                registers: &registers,
                without_majority,
                audience: Audience::Host,
            };
            removal.request(id).await
        });
        requested.await.map_err(refusal("remove the member"))
    }

    /// Sets the number of replicas of each key (N). It takes effect once there are that many
    /// members, and ends the growth that [`expect`](crate::NodeBuilder::expect) brings.
    ///
    /// # Errors
    /// [`Error::Order`] for a number outside 1 to 16, for 1 in a cluster that has had more, or if no
    /// majority of the members has confirmed it.
    pub async fn set_replicas(&self, replicas: usize) -> Result<(), Arc<Error>> {
        let set = self.set(REPLICAS.to_owned(), replicas.to_string());
        set.await.map_err(refusal("set the number of replicas"))
    }

    /// Accepts the loss that the problem `linearizable-loss` reports, which ends that problem.
    ///
    /// # Errors
    /// [`Error::Order`] if no loss was reported, or if too few members have confirmed the command.
    pub async fn accept_linearizable_loss(&self) -> Result<(), Arc<Error>> {
        let set = self.set(Name::Loss.to_string(), ACCEPTED.to_owned());
        set.await.map_err(refusal("accept the loss"))
    }

    async fn set(&self, name: String, value: String) -> Result<(), AdminError> {
        let request = pb::ChangeSettingsRequest {
            changes: vec![pb::SettingChange {
                name,
                value: Some(value),
            }],
            ..Default::default()
        };
        let services = self.parts().services();
        in_own_task(async move { services.change_settings(request).await.map(drop) }).await
    }
}

/// Gossip has no status of a member that it has not met since this node started.
fn status_of(gossip: &Gossip, id: NodeId) -> Status {
    match gossip.removals().contains(&id) {
        true => Status::Removing,
        false => gossip.status_of(id).unwrap_or(Status::Up),
    }
}

fn refusal(order: &'static str) -> impl Fn(AdminError) -> Arc<Error> {
    move |error| {
        let reason = error.to_string();
        Arc::new(Error::Order { order, reason })
    }
}
