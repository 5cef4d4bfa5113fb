//! The errors of gossip, and the reasons for which a node refuses a peer.
//!
//! A *generation* is the number of one run of a node, and a *heartbeat* a counter that it raises in
//! each gossip round. If either goes back, the node runs on a stale copy of its data directory.

use dynamokv_ring::NodeId;

use crate::{ChangeId, Stage, StageRefusal, Status};

/// What went wrong, and what the caller can do about it. A call that fails has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is outside its limits. Correct it.
    #[error("`{field}` is outside its limits: {limit}")]
    Config {
        /// Name of the setting.
        field: &'static str,
        /// The allowed values.
        limit: &'static str,
    },
    /// A text has the wrong format. Correct it or drop it.
    #[error("malformed {what}: {given:?}")]
    Malformed {
        /// The expected format.
        what: &'static str,
        /// The beginning of the text.
        given: String,
    },
    /// A text or list is too long to be gossiped. Shorten it.
    #[error("`{field}` has {given} bytes or entries, at most {limit} are allowed")]
    TooLong {
        /// Name of the field.
        field: &'static str,
        /// Its size.
        given: usize,
        /// The greatest allowed size.
        limit: usize,
    },
    /// The status table does not allow this transition.
    #[error("a node with status {from} cannot become {to}")]
    IllegalStatus {
        /// The present status.
        from: Status,
        /// The refused status.
        to: Status,
    },
    /// The peer belongs to a cluster with another name. Check its configuration and the seed
    /// addresses.
    #[error("cluster name mismatch: the peer has {theirs:?}, this node has {ours:?}")]
    WrongClusterName {
        /// Name of this cluster.
        ours: String,
        /// Name of the peer's cluster.
        theirs: String,
    },
    /// The peer belongs to another cluster with the same name: the cluster was created twice, or a
    /// seed address is wrong.
    #[error(
        "cluster id mismatch: the peer has {theirs:016x}, this node has {ours:016x}; two clusters use the same name"
    )]
    WrongClusterId {
        /// Id of this cluster.
        ours: u64,
        /// Id of the peer's cluster.
        theirs: u64,
    },
    /// The peer uses a newer message format. Upgrade this node.
    #[error(
        "the peer uses message format {theirs}, this node supports at most {ours}: upgrade this node"
    )]
    NewerFormat {
        /// The newest format that this node knows.
        ours: u32,
        /// The peer's format.
        theirs: u32,
    },
    /// The peer uses a message format that is no longer supported. Upgrade the peer.
    #[error(
        "the peer uses message format {theirs}, this node supports {oldest} and later: upgrade the peer"
    )]
    OlderFormat {
        /// The oldest supported format.
        oldest: u32,
        /// The peer's format.
        theirs: u32,
    },
    /// Two nodes use the same id. Give one of them a new id and an empty data directory.
    #[error(
        "node id {id} is used by {known} and by {other}: give one of them a new id and an empty data directory"
    )]
    IdConflict {
        /// The id.
        id: NodeId,
        /// The address that is known for it.
        known: String,
        /// The address that claims it too.
        other: String,
    },
    /// The node left or was removed. It can return only with a new id and an empty data directory.
    #[error(
        "node {id} has left the cluster: it can return only with a new id and an empty data directory"
    )]
    MemberLeft {
        /// The node.
        id: NodeId,
    },
    /// The node has sent greater heartbeats before, so its data directory is stale. Remove the node
    /// from the cluster. It can return only with a new id and an empty data directory.
    #[error(
        "stale data directory: node {id} returned with heartbeat {given}, but {known} was received before"
    )]
    LostMemory {
        /// The node.
        id: NodeId,
        /// The greatest heartbeat received from it.
        known: u64,
        /// Its present heartbeat.
        given: u64,
    },
    /// The node has had greater generations before, so its data directory is stale or was emptied.
    /// It can return as a later generation, without trusting what its disk holds.
    #[error(
        "stale data directory: node {id} returned with generation {given}, but {known} was seen before"
    )]
    EarlierStart {
        /// The node.
        id: NodeId,
        /// The greatest generation seen of it.
        known: u64,
        /// Its present generation.
        given: u64,
    },
    /// The node is not known.
    #[error("node {id} is not known")]
    UnknownNode {
        /// The node.
        id: NodeId,
    },
    /// A node cannot remove itself. Send the request to another node.
    #[error("node {id} cannot remove itself: let it leave, or send the request to another node")]
    OwnNode {
        /// This node.
        id: NodeId,
    },
    /// Too few members would remain. Bring others back, or retry the removal without regard to the
    /// majority if they are gone for good. Data that only the removed nodes had may be lost then.
    #[error(
        "without {id} only {} of {members} members would remain ({}), but {} are needed: bring \
         others back, or remove it without a majority if all the others are permanently lost",
        remaining.len(),
        names(remaining),
        members / 2 + 1
    )]
    NoMajority {
        /// The node to be removed.
        id: NodeId,
        /// The members that would remain without it and without all others whose removal was
        /// requested.
        remaining: Vec<NodeId>,
        /// Number of members.
        members: usize,
    },
    /// The peer lacks a feature that this node requires. Upgrade it.
    #[error("node {id} runs too old a release for this cluster: upgrade it")]
    Outdated {
        /// The peer.
        id: NodeId,
    },
    /// A generation must grow.
    #[error("generation {given} must be greater than {known}")]
    GenerationNotAhead {
        /// The present generation.
        known: u64,
        /// The refused generation.
        given: u64,
    },
    /// The ring state is inconsistent. It comes from a faulty or foreign peer, or from a
    /// damaged file.
    #[error("invalid ring state: {reason}")]
    BadRingState {
        /// The inconsistency.
        reason: &'static str,
    },
    /// Two versions of the ring state of one cluster differ in a field that never changes.
    #[error("the ring states differ in {field}")]
    RingStatesDisagree {
        /// Name of the field.
        field: &'static str,
    },
    /// The change is no longer open: it lost to a competing change, or is finished. Ask for the
    /// next step again.
    #[error("membership change {change} is not open")]
    ChangeNotOpen {
        /// The change.
        change: ChangeId,
    },
    /// The stage cannot be entered yet: it is not the next one, or other nodes are not far enough.
    /// Ask for the next step, and wait if there is none.
    #[error("cannot enter stage {stage} of membership change {change}: {why}")]
    IllegalStage {
        /// The change.
        change: ChangeId,
        /// The refused stage.
        stage: Stage,
        /// The reason.
        why: StageRefusal,
    },
    /// The ring state does not describe a valid ring.
    #[error(transparent)]
    Ring(#[from] dynamokv_ring::Error),
    /// The removal could lose acknowledged writes to data that needs most of its owners. Bring a
    /// node back, or accept the loss.
    #[error(
        "without {id} some data loses a majority of its replicas, counting those that are removed \
         or have not caught up, and may lose its latest writes: bring one of the nodes back, or \
         accept the loss and remove it without a majority"
    )]
    OwnersLost {
        /// The node to be removed.
        id: NodeId,
    },
}

impl Error {
    pub(crate) fn malformed(what: &'static str, given: &str) -> Self {
        Error::Malformed {
            what,
            given: given.chars().take(SHOWN_MAX).collect(),
        }
    }

    /// Returns the refusal to send to the peer whose message caused this error.
    pub fn refusal(&self) -> Refusal {
        match self {
            Error::WrongClusterName { .. } => Refusal::WrongClusterName,
            Error::WrongClusterId { .. } | Error::RingStatesDisagree { .. } => {
                Refusal::WrongClusterId
            }
            Error::NewerFormat { .. } => Refusal::FormatTooNew,
            Error::OlderFormat { .. } | Error::Outdated { .. } => Refusal::FormatTooOld,
            Error::IdConflict { .. } => Refusal::IdConflict,
            Error::MemberLeft { .. } => Refusal::MemberLeft,
            Error::LostMemory { .. } | Error::EarlierStart { .. } => Refusal::LostMemory,
            _ => Refusal::BadMessage,
        }
    }
}

/// Why a peer refused to communicate with this node: the short form of its [`Error`], for the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Its cluster has another name.
    #[error("its cluster has another name: check the seed addresses and cluster names")]
    WrongClusterName,
    /// Its cluster has another id.
    #[error("it belongs to another cluster of the same name: check the seed addresses")]
    WrongClusterId,
    /// It does not know this node's message format.
    #[error("it does not know this node's message format: upgrade it")]
    FormatTooNew,
    /// It no longer supports this node's message format.
    #[error("it no longer supports this node's message format: upgrade this node")]
    FormatTooOld,
    /// It knows another live node with the id of this one.
    #[error(
        "another live node uses this node's id: give this node a new id and an empty data directory"
    )]
    IdConflict,
    /// This node left or was removed.
    #[error(
        "this node has left the cluster: it can return only with a new id and an empty data directory"
    )]
    MemberLeft,
    /// The data directory of this node is stale.
    #[error(
        "the data directory of this node is stale: remove the node from the cluster, and let it return with a new id and an empty data \
         directory"
    )]
    LostMemory,
    /// It could not process the message.
    #[error("it could not process the message")]
    BadMessage,
}

impl Refusal {
    /// All refusals.
    pub const ALL: [Refusal; 8] = [
        Refusal::WrongClusterName,
        Refusal::WrongClusterId,
        Refusal::FormatTooNew,
        Refusal::FormatTooOld,
        Refusal::IdConflict,
        Refusal::MemberLeft,
        Refusal::LostMemory,
        Refusal::BadMessage,
    ];

    /// Returns the name used on the wire, which never changes.
    pub fn as_str(self) -> &'static str {
        match self {
            Refusal::WrongClusterName => "wrong-cluster-name",
            Refusal::WrongClusterId => "wrong-cluster-id",
            Refusal::FormatTooNew => "format-too-new",
            Refusal::FormatTooOld => "format-too-old",
            Refusal::IdConflict => "id-conflict",
            Refusal::MemberLeft => "member-left",
            Refusal::LostMemory => "lost-memory",
            Refusal::BadMessage => "bad-message",
        }
    }

    /// Returns the refusal with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Refusal::ALL
            .into_iter()
            .find(|refusal| refusal.as_str() == name)
    }
}

/// Formats a list of nodes, shortened after 16.
fn names(nodes: &[NodeId]) -> String {
    let mut names: Vec<String> = nodes
        .iter()
        .take(NAMED_MAX)
        .map(NodeId::to_string)
        .collect();
    if nodes.len() > NAMED_MAX {
        names.push("...".to_owned());
    }
    names.join(", ")
}

const NAMED_MAX: usize = 16;
const SHOWN_MAX: usize = 64;
