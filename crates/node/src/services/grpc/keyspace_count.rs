//! Counts the keys of all keyspaces, part by part, each on one of its owners.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, Refusal, ReplicaError};
use dynamokv_ring::{Token, TokenRange};
use dynamokv_rpc::{AdminError, pb};
use dynamokv_storage::{ObjectKey, Usage};
use prost::Message;

use crate::base::Base;
use crate::cluster::catalog::Question;
use crate::cluster::quotas::counting::{walk_linearizable, walk_ordinary};

/// Work for one part. A record counts as `OVERHEAD_BYTES` more than it has.
const PART_BYTES: usize = 32 << 20;
const OVERHEAD_BYTES: usize = 1 << 10;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Where a count continues. In each partition the ordinary keys come first, then the linearizable ones.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Cursor {
    /// The first token of the partition.
    #[prost(fixed64, tag = "1")]
    token: u64,
    #[prost(bool, tag = "2")]
    is_linearizable: bool,
    #[prost(bytes = "bytes", optional, tag = "3")]
    after: Option<Bytes>,
}

/// Asks the owners in turn to count the part at the cursor, until one succeeds.
pub(super) async fn count(
    base: &Base,
    cursor: Bytes,
) -> Result<pb::CountKeyspacesResponse, AdminError> {
    let malformed = |_| {
        AdminError::InvalidArgument(
            "cursor: malformed; pass back `next` of the last response".to_owned(),
        )
    };
    let token = Token(Cursor::decode(cursor.clone()).map_err(malformed)?.token);
    let view = base.cluster.view();
    let mut owners = view.current.owners(token).to_vec();
    owners.sort_by_key(|owner| (*owner != base.me, !view.live.contains(owner)));

    let mut failure = "this node knows no cluster".to_owned();
    for owner in owners {
        let counted = if owner == base.me {
            count_own(base, cursor.clone()).await
        } else {
            Question::Count(cursor.clone())
                .ask(base, owner, TIMEOUT)
                .await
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
pub(super) async fn count_own(
    base: &Base,
    cursor: Bytes,
) -> Result<pb::CountKeyspacesResponse, ReplicaError> {
    base.blocking.run(async { count_part(base, cursor) }).await
}

fn count_part(base: &Base, cursor: Bytes) -> Result<pb::CountKeyspacesResponse, ReplicaError> {
    let first = Cursor::decode(cursor).map_err(|error| ReplicaError::Failed(error.to_string()))?;
    let view = base.cluster.view();
    let snapshot = base.store.snapshot();
    let mut sums = BTreeMap::<String, Usage>::new();
    let mut work = 0;
    let mut next = Some(first.clone());

    while let Some(at) = next.clone().filter(|_| work < PART_BYTES) {
        let partition = view.current.partition_of(Token(at.token));
        if !view.current.owns(base.me, partition) || view.forgotten.contains(&partition) {
            if at == first {
                return Err(Refusal::NotOwner.into());
            }
            break;
        }

        let range @ TokenRange { last, .. } = view.current.range_of(partition);
        let from = at.after.as_ref().map(ObjectKey::decode).transpose()?;
        let mut after = None;
        let visit = |key: ObjectKey, usage: Usage, bytes| {
            let (age, settings) = base.keyspaces.find(key.keyspace());
            if usage.keys > 0 && age.is_eq() && settings.linearizable == at.is_linearizable {
                *sums.entry(key.keyspace().to_string()).or_default() += usage;
            }
            work += bytes + OVERHEAD_BYTES;
            if work < PART_BYTES {
                return ControlFlow::Continue(());
            }
            after = Some(key.encode());
            ControlFlow::Break(())
        };
        if at.is_linearizable {
            walk_linearizable(&base.store, range, from.as_ref(), visit)?;
        } else {
            walk_ordinary(&snapshot, range, from.as_ref(), visit)?;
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

    let keyspaces = sums.into_iter().map(|(name, usage)| pb::KeyspaceCount {
        name,
        keys: usage.keys.unsigned_abs(),
        bytes: usage.bytes.unsigned_abs(),
    });
    Ok(pb::CountKeyspacesResponse {
        keyspaces: keyspaces.collect(),
        next: next
            .map(|next| next.encode_to_vec().into())
            .unwrap_or_default(),
    })
}
