//! Mends the records that the engine has lost and can name. They are logged, and replaced by the
//! copies of the other replicas (*owners*). Without other owners they stay
//! [lost](crate::base::lost). A *register* is a linearizable key, and the *acceptor* stores this
//! node's Paxos state for those.

use std::collections::BTreeSet;

use bytes::Bytes;
use dynamokv_coordinator::{Membership, View};
use dynamokv_handoff::repair::Repair;
use dynamokv_handoff::repair::node::replace_damaged;
use dynamokv_register::Acceptor;
use dynamokv_storage::{Error as StorageError, Family, Loss, LostRecord};
use futures_util::future::join_all;

use crate::Error;
use crate::base::workers::Worker;
use crate::base::{Base, lost};
use crate::local::problems::redaction::KeyName;

/// Records that are fetched at the same time.
const AT_ONCE: usize = 64;

/// Returns whether a member mends a loss key by key while it runs. It then needs no *refill*, which
/// repairs whole partitions from the other owners.
pub(crate) fn is_mended_in_place(loss: &Loss) -> bool {
    let entry = loss.entry.as_ref();
    entry.is_some_and(|(family, _)| [Family::OBJECTS, Family::TOMBSTONES].contains(family))
}

/// Returns the key of a loss as its user knows it; `None` if it is unknown.
fn name(loss: &Loss) -> Option<String> {
    let (family, key) = loss.entry.as_ref()?;
    Some(match LostRecord::of(loss) {
        Some(record) => record.key.to_string(),
        None => format!("{family}/{}", key.escape_ascii()),
    })
}

/// The lost entries that were logged.
#[derive(Default)]
pub(crate) struct Logged(BTreeSet<(Family, Bytes)>);

impl Logged {
    /// Logs the entries that were not lost at the last call.
    pub(crate) fn update(&mut self, losses: &[Loss]) {
        let mut now = BTreeSet::new();
        for loss in losses {
            let Some(entry) = &loss.entry else { continue };
            if !self.0.contains(entry) {
                let file = &*loss.file;
                let reason = &*loss.reason;
                tracing::error!(key = name(loss), file, reason, "value lost");
            }
            now.insert(entry.clone());
        }
        let replaced = self.0.difference(&now).count();
        if replaced > 0 {
            tracing::warn!(replaced, still_lost = now.len(), "lost values replaced");
        }
        self.0 = now;
    }
}

/// Mends lost records, a few at a time.
#[derive(Default)]
pub(crate) struct Mender {
    logged: Logged,
    /// Records that could not be mended, and that the next step passes over.
    passed: usize,
}

impl Mender {
    /// Mends some lost records. Returns whether the next step should follow at once.
    pub(crate) async fn step(
        &mut self,
        base: &Base,
        repair: &Repair,
        acceptor: &Acceptor,
        worker: &Worker,
    ) -> bool {
        let losses = base.store.engine().losses();
        self.logged.update(&losses);
        if losses.is_empty() {
            return false;
        }

        // A lost confirmation of a tombstone needs no copy: the tombstone is confirmed again.
        if let Err(error) = base.store.reset_lost_confirmations() {
            worker.failed(error);
        }

        // Take the next records. Without other owners, only those of dropped keyspaces can be
        // mended, by deleting them.
        let view = base.cluster.view();
        let records = losses.iter().filter_map(LostRecord::of).filter(|record| {
            !lost::has_only_copies(&view) || base.keyspaces.has_ended(record.key.keyspace())
        });
        let records: Vec<LostRecord> = records.skip(self.passed).take(AT_ONCE).collect();

        let mending = records
            .iter()
            .map(|lost| mend(base, repair, acceptor, &view, lost));
        let mut mended = 0;
        for (outcome, record) in join_all(mending).await.into_iter().zip(&records) {
            match outcome {
                Ok(is_mended) => mended += usize::from(is_mended),
                Err(error) => worker.failed(format_args!("{}: {error}", KeyName(&record.key))),
            }
        }

        // A register that the record cache has reads well, although its loss remains. If that
        // counted, the same records would be taken again and again without a pause.
        let remaining = base.store.engine().losses().len();
        let mended = mended.min(losses.len().saturating_sub(remaining));

        let is_last = records.len() < AT_ONCE;
        self.passed = if is_last {
            0
        } else {
            self.passed + AT_ONCE - mended
        };
        !is_last && mended > 0
    }
}

/// Returns whether the record is replaced or deleted.
async fn mend(
    base: &Base,
    repair: &Repair,
    acceptor: &Acceptor,
    view: &View,
    LostRecord {
        key, is_register, ..
    }: &LostRecord,
) -> Result<bool, Error> {
    if *is_register {
        let partition = view.current.partition_of(key.token());
        if base.keyspaces.has_ended(key.keyspace()) {
            acceptor.delete_damaged(partition, key)?;
            return Ok(true);
        }
        // The read deletes the record, and makes this node catch up with the partition. It fails
        // as damaged only while the acceptor keeps such records, for lack of other owners.
        return match acceptor.read(partition, key) {
            Err(StorageError::Damaged { .. }) => Ok(false),
            read => Ok(read.map(|_| true)?),
        };
    }

    if !replace_damaged(repair, view, std::slice::from_ref(key)).await? {
        return Ok(false);
    }
    // All owners have answered. If the record is still damaged, none of them had a copy.
    if base.store.delete_damaged(key)? {
        tracing::warn!(%key, "lost record without copies deleted");
    }
    Ok(true)
}
