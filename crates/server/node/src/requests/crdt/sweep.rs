//! Frees the space of expired counters, sets and maps.
//!
//! The first owner of a key sweeps it, once the requests from before its expiry have ended:
//!
//! 1. All other members that are no owners confirm that they hold nothing of the key.
//! 2. The [`Lifetime`] is read from all owners. They have what a fallback delivered before step 1.
//! 3. The elements that it hides are removed from all owners.
//! 4. The lifetime is deleted, or marked as swept if the key is in use again. Before it is deleted,
//!    a string whose own end it overrides is written again without that end.
//!
//! The *lifetime* is the item that holds the expiry time of the whole key. An *extension* is a
//! write that moves this time, and may be on a node that the owners have not heard from. A Redis
//! *string* is stored as a counter, and carries its own expiry (*end*) in a *stamp*.
//!
//! Invariant: nothing is removed while any member may have an extension that was not read.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_api::crdt::Kind;
use dynamokv_coordinator::{
    Error, GetRequest, Membership, Options, PutRequest, QuorumMode, View, WriteOptions,
};
use dynamokv_storage::crdt::records::is_string;
use dynamokv_storage::crdt::{End, Lifetime, Stamp, siblings};
use dynamokv_storage::{Cursor, ObjectKey, State};
use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;

use super::AT_ONCE;
use super::expired::{Removal, lifetime_write};
use crate::base::workers::{Ended, Worker};
use crate::objects::crdt::{all_elements, sort_key};
use crate::repair::tombstone_gc::{TombstoneGc, holders, is_collector};
use crate::requests::data_path::DataPath;

const EVERY: Duration = Duration::from_secs(1);
/// Greatest number of keys in one step.
const PAGE_KEYS: usize = 256;

/// Sweeps keys for as long as the node runs.
pub(crate) async fn run(
    core: &DataPath,
    gc: &TombstoneGc,
    expired: &AtomicU64,
    worker: &Worker,
) -> Ended {
    let mut sweeper = Sweeper {
        core,
        gc,
        expired,
        worker,
        after: None,
    };
    loop {
        let began = Instant::now();
        match sweeper.step().await.inspect_err(|error| worker.note(error)) {
            Ok(Some(overdue)) if sweeper.after.is_some() => {
                worker.pace(core.coordinator.pace(), began, overdue).await
            }
            _ => worker.rest(EVERY).await,
        }
    }
}

struct Sweeper<'a> {
    core: &'a DataPath,
    gc: &'a TombstoneGc,
    expired: &'a AtomicU64,
    worker: &'a Worker,
    after: Option<Cursor>,
}

impl Sweeper<'_> {
    /// Handles a page of due keys, and returns how overdue it was. Returns `None` if all of them
    /// have to wait.
    async fn step(&mut self) -> Result<Option<Duration>, crate::Error> {
        let core = self.core;
        let view = core.cluster.view();
        let is_possible =
            core.store.has_expiring_values() && holders::are_all_present(self.gc, &view);
        let Some(now_ms) = is_possible.then(|| core.clock.confirmed_ms()).flatten() else {
            return Ok(None);
        };
        // The requests that began before this time have all ended.
        let ripe_ms =
            now_ms.saturating_sub(core.config.operations_ended_after().as_millis() as u64);

        // The index of expiry times may have entries left from partitions that this node has given
        // away. These are asked for too, since the store deletes an entry that it finds outdated.
        let is_wanted = |token, _| is_collector(&view, token) || !view.stores(view.me, token);
        let from = self.after.take();
        let (mut due, next) =
            core.store
                .due_lifetimes(ripe_ms, from.as_ref(), PAGE_KEYS, is_wanted)?;
        self.after = next;
        due.retain(|it| is_collector(&view, it.key.token()));
        // Skip keys from an earlier life of their keyspace, as from before a clear.
        due.retain(|it| !core.keyspaces.is_superseded(it.key.keyspace()));
        let Some(overdue_ms) = due.first().map(|first| ripe_ms - first.expires_ms) else {
            return Ok(Some(Duration::ZERO));
        };

        let keys = due.into_iter().map(|it| it.key).collect();
        let keys = holders::held_by_owners_alone(self.gc, &view, keys).await?;

        // The sweep takes at most an eighth of the requests in flight, so that clients are not refused.
        let at_once = (core.config.in_flight_max / 8 / AT_ONCE).max(1);
        let sweeps = stream::iter(keys).map(|key| self.sweep(&view, key, ripe_ms));
        let outcomes: Vec<_> = sweeps.buffer_unordered(at_once).collect().await;

        let mut swept = 0;
        for outcome in outcomes {
            match outcome {
                Ok(is_swept) => swept += u64::from(is_swept),
                Err(error) => self.worker.note(&error),
            }
        }
        self.worker.did(swept, "keys");
        Ok((swept > 0).then_some(Duration::from_millis(overdue_ms)))
    }

    /// Takes steps 2 to 4. Returns `false` if the owners know that the key is not due.
    async fn sweep(&self, view: &View, key: ObjectKey, ripe_ms: u64) -> Result<bool, Error> {
        let core = self.core;
        let options = Options {
            quorum: Some(view.current.owners(key.token()).len()),
            mode: QuorumMode::Strict,
            ..Options::default()
        };

        let read = |key| core.coordinator.get(GetRequest { key, options });
        let state = read(key.clone()).await?.state;
        if Lifetime::due_ms(&state).is_none_or(|due_ms| due_ms > ripe_ms) {
            return Ok(false);
        }

        // The stamps of the counter may have an end that the lifetime lacks. They are read only if
        // the lifetime has no end, and so would be deleted.
        let stored = Lifetime::of(&state).at(ripe_ms);
        let counter = key.with_sort(sort_key(Kind::Counter, b""))?;
        let may_have_stamps =
            stored.expires_ms().is_none() && (stored.follows_delete || stored.has_string());
        let stamped = match may_have_stamps {
            true => read(counter.clone()).await?.state,
            false => State::new(),
        };

        let lifetime = stored.with_counter(&stamped, ripe_ms);
        // A delete moves the start 1 ms past the last string. That does not count as an expiry.
        let is_deleted_string = lifetime.start_ms.checked_sub(lifetime.string_ms) == Some(1);
        let has_expired = lifetime.start_ms > 0 && !lifetime.is_swept && !is_deleted_string;
        let removal = Removal {
            core,
            keyspace: &core.keyspaces.get(key.keyspace()),
            key: &key,
            lifetime,
            read: options,
            w: options.quorum,
        };

        // Step 3 runs even if the key was swept before. A delayed write may have arrived since, and
        // would become visible once the lifetime is deleted.
        let mut rest = (lifetime.start_ms > 0).then(all_elements);
        while let Some(range) = rest {
            rest = removal.page(range).await?;
        }

        // An end that only a stamp has known becomes that of the key. It keeps the time of the
        // lifetime that was read, so that a string which is set meanwhile overrides it.
        let mut mark = lifetime.swept();
        let mut write_options = WriteOptions::default();
        if stored.expires_ms().is_none() && lifetime.expires_ms().is_some() {
            mark = mark.ending(lifetime.end);
            write_options.time = siblings(&state).map(|sibling| sibling.time).max();
        }

        let mut write = lifetime_write(&key, mark, options)?;
        if lifetime.expires_ms().is_none() {
            self.remove_own_end(counter, &stamped, lifetime, options)
                .await?;
            write.value = None;
            write.context = state.context().clone();
        }
        core.coordinator.write(write, write_options).await?;

        self.expired.fetch_add(has_expired.into(), Relaxed);
        Ok(true)
    }

    /// Writes a string again without the end in its stamp, if the lifetime has removed that expiry.
    /// The string would otherwise expire once the lifetime is deleted.
    async fn remove_own_end(
        &self,
        key: ObjectKey,
        counter: &State,
        lifetime: Lifetime,
        options: Options,
    ) -> Result<(), Error> {
        let Some(string) = lifetime.ending_string(counter) else {
            return Ok(());
        };

        let mut stamp = Stamp::of(string);
        stamp.end = End::Unset;
        let strings = || counter.values().filter(|(_, value)| is_string(value));
        let write = PutRequest {
            key,
            value: string.body.clone(),
            content_type: stamp.of_string(strings().map(|(_, value)| value))?,
            context: counter.context().only(strings().map(|(dot, _)| *dot)),
            return_values: false,
            idempotency_key: None,
            options,
        };

        let mut write_options = WriteOptions::default();
        write_options.time = Some(string.time);
        self.core
            .coordinator
            .write(write, write_options)
            .await
            .map(drop)
    }
}
