//! Counts the keys and bytes of all keyspaces for operators. Each call counts one *part*, as much
//! of the ring as a limit of work allows, on one owner (replica), and returns the cursor of the
//! next.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, Refusal, ReplicaError};
use dynamokv_ring::{Token, TokenRange};
use dynamokv_rpc::pb;
use dynamokv_storage::crdt::{Content, is_element};
use dynamokv_storage::{ObjectKey, State, Usage, visible_values};
use prost::Message;

use crate::base::Base;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::cluster::quotas::counting::walk_linearizable;
use crate::local::admin_error::AdminError;

/// Work for one part. A record counts as `OVERHEAD_BYTES` more than it has.
const PART_BYTES: usize = 32 << 20;
const OVERHEAD_BYTES: usize = 1 << 10;
const TIMEOUT: Duration = Duration::from_secs(2);

peer_request! {
    /// Counts the keys of an owner, from a cursor on.
    5: CountKeys(Cursor as message) -> Part
}

/// Where a count continues. In each partition the ordinary keys come first, then the linearizable ones.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cursor {
    /// The first token of the partition.
    #[prost(fixed64, tag = "1")]
    token: u64,
    #[prost(bool, tag = "2")]
    is_linearizable: bool,
    #[prost(bytes = "bytes", optional, tag = "3")]
    after: Option<Bytes>,
}

/// The count of an owner. It extends [`pb::CountKeyspacesResponse`], which earlier releases send.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Part {
    #[prost(message, repeated, tag = "1")]
    pub(super) keyspaces: Vec<Count>,
    /// The next [`Cursor`]; empty at the end.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) next: Bytes,
}

/// The data of one keyspace in a [`Part`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct Count {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(uint64, tag = "2")]
    pub(super) keys: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
    /// `None` from an earlier release.
    #[prost(message, optional, tag = "4")]
    pub(super) types: Option<Types>,
}

/// What the keys of a [`Count`] hold.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Types {
    #[prost(uint64, tag = "1")]
    pub(super) items: u64,
    /// The items that are counters, members or fields.
    #[prost(uint64, tag = "2")]
    pub(super) elements: u64,
    /// The elements that have a number.
    #[prost(uint64, tag = "3")]
    pub(super) numbers: u64,
    /// The keys and other items that have several values. Nodes of 0.1.1 ask for it.
    #[prost(uint64, tag = "4")]
    pub(super) with_siblings: u64,
}

impl Count {
    /// Counts a key that has a value. A linearizable one has no `state`.
    fn add(&mut self, key: &ObjectKey, usage: Usage, state: Option<&State>) {
        self.keys += usage.keys.unsigned_abs();
        self.bytes += usage.bytes.unsigned_abs();

        let types = self.types.get_or_insert_default();
        let Some(state) = state else { return };

        types.items += u64::from(key.sort().is_some());
        if !is_element(key) {
            types.with_siblings += u64::from(state.len() > 1 && visible_values(state).len() > 1);
        } else if let Ok(content) = Content::of(state) {
            types.elements += u64::from(content.is_present());
            types.numbers += u64::from(content.number.is_some());
        }
    }
}

/// Returns the [`part`] at the cursor as operators get it.
pub(super) async fn count(
    base: &Base,
    cursor: Bytes,
) -> Result<pb::CountKeyspacesResponse, AdminError> {
    let Part { keyspaces, next } = part(base, cursor).await?;
    let keyspaces = keyspaces.into_iter().map(|count| pb::KeyspaceCount {
        name: count.name,
        keys: count.keys,
        bytes: count.bytes,
    });
    Ok(pb::CountKeyspacesResponse {
        keyspaces: keyspaces.collect(),
        next,
    })
}

/// Asks the owners in turn to count the part at the cursor, until one succeeds.
pub(super) async fn part(base: &Base, cursor: Bytes) -> Result<Part, AdminError> {
    let malformed = |_| {
        AdminError::InvalidArgument(
            "cursor: malformed; pass back `next` of the last response".to_owned(),
        )
    };
    let cursor = Cursor::decode(cursor).map_err(malformed)?;
    let view = base.cluster.view();
    let mut owners = view.current.owners(Token(cursor.token)).to_vec();
    // This node is asked first, and nodes that are down last.
    owners.sort_by_key(|owner| (*owner != base.me, !view.live.contains(owner)));

    let mut failure = "this node knows no cluster".to_owned();
    for owner in owners {
        let counted = if owner == base.me {
            count_own(base, cursor.clone()).await
        } else {
            CountKeys(cursor.clone()).ask(base, owner, TIMEOUT).await
        };
        match counted {
            Ok(counted) => return Ok(counted),
            Err(error) => failure = format!("{}: {error}", base.cluster.names([owner])),
        }
    }

    Err(AdminError::Unavailable(format!(
        "no replica of a partition has counted its keys: {failure}"
    )))
}

/// Counts from the cursor on, for as long as this node has whole copies of the partitions.
pub(super) async fn count_own(base: &Base, cursor: Cursor) -> Result<Part, ReplicaError> {
    base.blocking.run(async { count_part(base, &cursor) }).await
}

fn count_part(base: &Base, first: &Cursor) -> Result<Part, ReplicaError> {
    let view = base.cluster.view();
    let snapshot = base.store.snapshot();
    let mut sums = BTreeMap::<String, Count>::new();
    let mut work = 0;
    let mut next = Some(first.clone());

    while let Some(at) = next.clone().filter(|_| work < PART_BYTES) {
        let partition = view.current.partition_of(Token(at.token));
        // A `forgotten` partition is still being refilled, so another owner must count it.
        if !view.current.owns(base.me, partition) || view.forgotten.contains(&partition) {
            if at == *first {
                return Err(Refusal::NotOwner.into());
            }
            break;
        }

        let range @ TokenRange { last, .. } = view.current.range_of(partition);
        let from = at.after.as_ref().map(ObjectKey::decode).transpose()?;
        let mut after = None;
        let mut visit = |key: ObjectKey, usage: Usage, bytes, state: Option<&State>| {
            // Records from before the keyspace was cleared, or of its other kind, do not count.
            let (age, settings) = base.keyspaces.find(key.keyspace());
            if usage.keys > 0 && age.is_eq() && settings.linearizable == at.is_linearizable {
                let sum = sums.entry(key.keyspace().to_string()).or_default();
                sum.add(&key, usage, state);
            }
            work += bytes + OVERHEAD_BYTES;
            if work < PART_BYTES {
                return ControlFlow::Continue(());
            }
            after = Some(key.encode());
            ControlFlow::Break(())
        };
        if at.is_linearizable {
            let visit = |key, usage, bytes| visit(key, usage, bytes, None);
            walk_linearizable(&base.store, range, from.as_ref(), visit)?;
        } else {
            snapshot.walk_after(range, from.as_ref(), |record| {
                let usage = Usage::of(&record.key, &record.state);
                visit(record.key, usage, record.bytes, Some(&record.state))
            })?;
        }

        next = match (after, at.is_linearizable) {
            (after @ Some(_), _) => Some(Cursor { after, ..at }),
            (None, false) => Some(Cursor {
                token: at.token,
                is_linearizable: true,
                after: None,
            }),
            (None, true) => last.0.checked_add(1).map(|token| Cursor {
                token,
                ..Cursor::default()
            }),
        };
    }

    let keyspaces = sums.into_iter().map(|(name, sum)| Count { name, ..sum });
    Ok(Part {
        keyspaces: keyspaces.collect(),
        next: next
            .map(|next| next.encode_to_vec().into())
            .unwrap_or_default(),
    })
}
