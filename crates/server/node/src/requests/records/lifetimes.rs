//! Gives counters, sets and maps the expiry that their records state, in a restore or an import.
//!
//! The *lifetime* of such a key is the item that holds its expiry time, the *end*. It also has a
//! *start*, and hides the elements from before that. To *join* is to merge two states, as replicas
//! do. A *string* is a Redis string, stored as the bytes of a counter, and a `Step` is the work for
//! one record.
//!
//! Of the modes, `Merge` and `Fill` join the states of a backup, while `Overwrite` and `Import`
//! make new writes. A *sliding* ttl is the setting `crdt-ttl`, by which each write extends a key.
//!
//! A lifetime is never joined: its start would hide, or reveal, elements that the other side has
//! written. Each side's lifetime hides that side's elements, and only the end is carried over.
//!
//! Invariant: a key gets its end before its elements, so that none is stored without it. A string
//! keeps its end until it is replaced.

use std::collections::BTreeMap;

use dynamokv_api::Failure;
use dynamokv_coordinator::{Error, GetRequest, PutRequest, WriteOptions};
use dynamokv_rpc::pb::{Record, RecordValue};
use dynamokv_storage::crdt::records::{lifetime_in, string_time};
use dynamokv_storage::crdt::{self, End, LIFETIME_SORT, Lifetime};
use dynamokv_storage::{ObjectKey, State, join_states, lives_until};
use dynamokv_vclock::{CausalContext, HybridTime};
use futures_util::stream::{self, StreamExt};

use super::RANGES_AT_ONCE;
use super::steps::{Present, Step};
use super::write::{Checked, Done, Mode, options};
use crate::base::keyspaces;
use crate::repair::expiry;
use crate::requests::Gate;
use crate::requests::crdt::expired::lifetime_write;

/// A lifetime, with the time of its last change.
#[derive(Clone, Copy, Default)]
pub(super) struct Dated {
    pub(super) lifetime: Lifetime,
    changed_ms: u64,
}

impl Dated {
    pub(super) fn of(state: &State) -> Self {
        let times = crdt::siblings(state).map(|sibling| sibling.time.millis());
        Self {
            lifetime: Lifetime::of(state),
            changed_ms: times.max().unwrap_or(0),
        }
    }

    /// Takes the [note](crdt::records) out of the values of a record.
    pub(super) fn take(values: &mut Vec<RecordValue>) -> Option<Self> {
        let (at, lifetime) = values
            .iter()
            .enumerate()
            .find_map(|(at, value)| Some((at, lifetime_in(value.content_type.as_ref()?)?)))?;
        Some(Self {
            lifetime,
            changed_ms: values.remove(at).time_ms,
        })
    }

    /// Returns the *note*: a further value by which a record tells the lifetime of its key.
    pub(super) fn note(self) -> RecordValue {
        RecordValue {
            content_type: Some(self.lifetime.content_type().to_string()),
            time_ms: self.changed_ms,
            ..RecordValue::default()
        }
    }
}

/// Returns the record by which an export states when the key of `other` expires, if it does.
pub(super) fn end_of(other: &Record, lifetime: Lifetime) -> Option<Record> {
    let end = RecordValue {
        expires_ms: Some(lifetime.expires_ms()?),
        ..RecordValue::default()
    };

    Some(Record {
        sort: LIFETIME_SORT.into(),
        values: vec![end],
        ..other.clone()
    })
}

/// The planned change of the lifetime of one key of a batch.
pub(super) struct Change {
    key: ObjectKey,
    /// The indices of the steps of its elements.
    step_indices: Vec<usize>,
    context: CausalContext,
    /// The lifetime that the key has now.
    before: Lifetime,
    /// What the key gets even if its elements are as in the records.
    after: Lifetime,
    /// The end that it gets if one of them is written.
    end_if_written: End,
    /// The time to write the lifetime with. A merge keeps that of the backup's change, so that the
    /// change in the next backup is later.
    time: Option<HybridTime>,
    /// Whether it is written after the elements, since it would leave the string that they replace
    /// without an end, or bring it back.
    pub(super) comes_last: bool,
    /// The time of a joined string whose own end the lifetime must override; otherwise 0.
    overridden_ms: u64,
}

/// What becomes of the string of a record, whose key has another string or a number.
enum Rivalry {
    /// It replaces that, as of this time.
    Wins {
        string_ms: u64,
    },
    Loses,
}

impl Gate {
    /// Gives a string that names no expiry the ttl of the import, or else that of its keyspace.
    pub(super) fn complete_string(&self, record: &mut Checked, mode: Mode) {
        let is_unstated = record.values.iter().any(|value| value.expires_ms.is_none());
        if !record.is_string() || !is_unstated || record.stated_end_ms().is_some() {
            return;
        }

        let sliding_ttl = self.core.metadata.crdt_ttl(record.key.keyspace());
        let ttl = keyspaces::ttl_or_default(&record.settings, mode.ttl().or(sliding_ttl));
        if let Some(ttl) = ttl.filter(|ttl| !ttl.is_zero()) {
            let now_ms = self.core.clock.now_ms();
            let end = End::At(now_ms.saturating_add(ttl.as_millis() as u64));
            record.stated.get_or_insert_default().lifetime.end = end;
        }
    }

    /// Checks that the keyspace allows the expiry that a record states.
    pub(super) fn check_expiry(&self, record: &Checked) -> Result<(), Failure> {
        let Some(end_ms) = record.stated_end_ms() else {
            return Ok(());
        };
        Ok(self.check_ttl_max(record, end_ms)?)
    }

    /// Reads the lifetimes of the keys of elements, and tells each step the one that will hold.
    pub(super) async fn plan_lifetimes(&self, steps: &mut [Step], mode: Mode) -> Vec<Change> {
        let mut keys = BTreeMap::<ObjectKey, Vec<usize>>::new();
        for (at, Step { record, .. }) in steps.iter().enumerate() {
            if crdt::is_element(&record.key)
                && let Ok(key) = record.key.with_sort(LIFETIME_SORT)
            {
                keys.entry(key).or_default().push(at);
            }
        }

        let reads = keys
            .iter()
            .map(|(key, step_indices)| steps[step_indices[0]].read_of(key));
        let found = self.read_present(reads.collect()).await;

        let mut plans = Vec::new();
        for (step_indices, present) in keys.values().zip(found) {
            let stated = step_indices.iter().find_map(|at| steps[*at].record.stated);
            // A record with a *span*, which lists the elements that may stay, replaces its key as a
            // whole.
            let with_span = step_indices
                .iter()
                .find(|at| steps[**at].record.span.is_some());
            let record = &steps[*with_span.unwrap_or(&step_indices[0])].record;
            plans.push(async move { self.plan_change(record, present?, stated, mode).await });
        }
        let planned: Vec<_> = stream::iter(plans).buffered(RANGES_AT_ONCE).collect().await;

        let mut changes = Vec::new();
        for (step_indices, change) in keys.into_values().zip(planned) {
            for at in &step_indices {
                match &change {
                    Ok(change) => steps[*at].lifetime = change.after,
                    Err(error) => steps[*at].outcome = Err(error.clone().into()),
                }
            }
            changes.extend(change.map(|change| Change {
                step_indices,
                ..change
            }));
        }
        changes
    }

    /// Decides the lifetime of a key from the one that it has (`present`), and the one that its
    /// records bring (`stated`).
    async fn plan_change(
        &self,
        record: &Checked,
        present: Present,
        stated: Option<Dated>,
        mode: Mode,
    ) -> Result<Change, Error> {
        let core = self.core.as_ref();
        let key = record.key.with_sort(LIFETIME_SORT)?;
        let found = Dated::of(&present.state);
        // If the stored end has passed, it is the start of `before`, which has no end.
        let before = expiry::current(&core.clock, found.lifetime)?;

        // Of two strings, the one that stays has its own end.
        if let Some(rivalry) = self.rivalry(record, before, mode).await? {
            let mut after = before;
            let mut time = None;
            if let Rivalry::Wins { string_ms } = rivalry {
                let end_ms = record.stated_end_ms().or(self.sliding_end_ms(&key));
                let kept = if mode.joins() {
                    found.lifetime.at(string_ms)
                } else {
                    before
                };
                after = kept.ending(end_ms.map_or(End::Unset, End::At));
                after = after.with_string(string_ms.max(before.string_ms), 0);

                let changed_ms = stated.unwrap_or_default().changed_ms.max(string_ms);
                time = Some(HybridTime::new(changed_ms, 0));
            }

            return Ok(Change {
                key,
                step_indices: Vec::new(),
                context: present.context,
                before,
                after,
                end_if_written: after.end,
                time,
                comes_last: after.end == End::Unset || after.start_ms < before.start_ms,
                overridden_ms: overridden_ms(record, mode),
            });
        }

        // An end from the backup or the export must not make data expire that was written since. So
        // a key that has elements keeps its own end, unless the record replaces the whole key, or
        // `ttl-max` demands an end.
        let shortens = stated.is_some_and(|stated| match mode {
            Mode::Merge => before.end == End::Unset,
            Mode::Import(_) => before.end == End::Unset || before.end > stated.lifetime.end,
            Mode::Fill { .. } | Mode::Overwrite { .. } => false,
        });
        let needs_end = record.settings.ttl_max_s.is_some() && record.is_string();
        let keeps_end = shortens
            && !needs_end
            && record.span.is_none()
            && !self.is_vacant(record, before).await?
            // The elements may be from another batch of the same file, which has given the key its
            // end since `present` was read.
            && !self.has_stated_end(record, &key, stated).await?;
        let stated = stated.filter(|_| !keeps_end);
        let saved = stated.unwrap_or_default();
        let saved_end = saved.lifetime.end;

        // A merge keeps the later change. An import without an expiry is a write like any other.
        let takes_saved = match mode {
            Mode::Overwrite { .. } => true,
            Mode::Import(_) => stated.is_some(),
            Mode::Merge | Mode::Fill { .. } => saved.changed_ms > found.changed_ms,
        };
        // If the backup has extended the key before it expired here, the expiry is undone, as it is
        // after a network partition.
        let is_extension =
            mode.joins() && saved.changed_ms < before.start_ms && saved_end != End::Unset;
        let mut after = match takes_saved {
            true if is_extension => found.lifetime.ending(saved_end),
            true => before.ending(saved_end),
            false => before,
        };
        let mut end_if_written = match after.end {
            End::Unset => saved_end,
            // A key that was emptied does not pass its end on.
            end if end != saved_end && self.is_vacant(record, before).await? => saved_end,
            end => end,
        };

        // The keyspace gives its ttl to a key whose records bring no end.
        if let Some(extended_ms) = self.sliding_end_ms(&key)
            && !matches!((saved_end, end_if_written), (End::At(_), End::At(_)))
        {
            end_if_written = End::At(extended_ms.max(before.expires_ms().unwrap_or(0)));
            after = match mode.joins() {
                true => before,
                false => before.ending(end_if_written),
            };
        }

        let is_merged = mode.joins() && takes_saved;
        Ok(Change {
            key,
            step_indices: Vec::new(),
            context: present.context,
            before,
            after,
            end_if_written,
            time: is_merged.then(|| HybridTime::new(saved.changed_ms, 0)),
            comes_last: false,
            overridden_ms: overridden_ms(record, mode),
        })
    }

    /// Reads the lifetime at `key` again, and returns whether it ends when `stated` does.
    async fn has_stated_end(
        &self,
        record: &Checked,
        key: &ObjectKey,
        stated: Option<Dated>,
    ) -> Result<bool, Error> {
        let Some(end_ms) = stated.and_then(|stated| stated.lifetime.expires_ms()) else {
            return Ok(false);
        };
        let state = self.read_state(record, key).await?;
        Ok(Lifetime::of(&state).expires_ms() == Some(end_ms))
    }

    /// Reads one key in the keyspace of a record.
    async fn read_state(&self, record: &Checked, key: &ObjectKey) -> Result<State, Error> {
        let read = GetRequest {
            key: key.clone(),
            options: options(&record.settings, record.settings.read_copies()),
        };
        let present = self.read_present(vec![read]).await.pop().transpose()?;
        Ok(present.map_or_else(State::new, |present| present.state))
    }

    /// Returns the end that `crdt-ttl` gives to a key which is written now.
    fn sliding_end_ms(&self, key: &ObjectKey) -> Option<u64> {
        let ttl = self.core.metadata.crdt_ttl(key.keyspace())?;
        let now_ms = self.core.clock.now_ms();
        Some(now_ms.saturating_add(ttl.as_millis() as u64))
    }

    /// Returns whether the string of a record wins against what its key has: another string or a
    /// number. Returns `None` if the record has no string, or the key has no such rival.
    async fn rivalry(
        &self,
        record: &Checked,
        lifetime: Lifetime,
        mode: Mode,
    ) -> Result<Option<Rivalry>, Error> {
        if !record.is_string() || mode.expects_no_keys() {
            return Ok(None);
        }

        let mut state = self.read_state(record, &record.key).await?;

        let Some(saved) = record.state.as_ref().filter(|_| mode.joins()) else {
            let string_ms = self.core.clock.now_ms();
            let has_rival = lives_until(&lifetime.hide(state)?) > 0;
            return Ok(has_rival.then_some(Rivalry::Wins { string_ms }));
        };

        let own = string_time(saved);
        if string_time(&state).is_none_or(|rival| Some(rival) == own) {
            return Ok(None);
        }

        join_states(&mut state, saved);
        Ok(Some(match string_time(&state) {
            Some(last) if Some(last) == own => Rivalry::Wins {
                string_ms: last.millis(),
            },
            _ => Rivalry::Loses,
        }))
    }

    /// Writes the lifetimes that change. If that fails, so do the steps of the key.
    pub(super) async fn write_lifetimes(&self, steps: &mut [Step], changes: Vec<Change>) {
        let mut writes = Vec::new();
        let mut step_indices = Vec::new();
        for change in changes {
            if let Some(write) = change.write(steps) {
                writes.push(write);
                step_indices.push(change.step_indices);
            }
        }

        for (step_indices, written) in step_indices.into_iter().zip(self.write_all(writes).await) {
            for at in step_indices {
                let outcome = &mut steps[at].outcome;
                match (&written, &outcome) {
                    (Err(error), Ok(_)) => *outcome = Err(error.clone().into()),
                    (Ok(()), Ok(Done::Unchanged)) => *outcome = Ok(Done::Written),
                    _ => {}
                }
            }
        }
    }
}

impl Change {
    /// Returns `None` if the lifetime stays, as it does if all records of the key are skipped.
    fn write(&self, steps: &[Step]) -> Option<(PutRequest, WriteOptions)> {
        let live = || {
            let own = self.step_indices.iter().map(|at| &steps[*at]);
            own.filter(|step| step.record.is_live())
        };
        let has = |done| live().any(|step| step.outcome == Ok(done));

        let mut lifetime = if has(Done::Written) || has(Done::Replaced) {
            self.after.ending(self.end_if_written)
        } else {
            has(Done::Unchanged).then_some(self.after)?
        };
        let effect = |it: Lifetime| (it.start_ms, it.expires_ms());
        let must_override = self.before.string_ms < self.overridden_ms;
        if effect(lifetime) == effect(self.before) && !must_override {
            return None;
        }
        if lifetime.string_ms < self.overridden_ms {
            lifetime = lifetime.with_string(self.overridden_ms, 0);
        }

        let settings = &live().next()?.record.settings;
        let options = options(settings, settings.write_copies());
        let mut write = lifetime_write(&self.key, lifetime, options).ok()?;
        write.context = self.context.clone();

        let mut write_options = WriteOptions::default();
        // With an old time and no end, the background removal of unneeded lifetimes could take this
        // one before its string has arrived. So it gets the present time.
        let must_wait = must_override && lifetime.expires_ms().is_none();
        write_options.time = self.time.filter(|_| !must_wait);
        Some((write, write_options))
    }
}

/// Returns the time of the string of a record, if it is joined and carries an end of its own;
/// otherwise 0.
fn overridden_ms(record: &Checked, mode: Mode) -> u64 {
    let saved = record.state.as_ref().zip(record.stated);
    let string = saved.and_then(|(state, stated)| stated.lifetime.ending_string(state));
    string
        .filter(|_| mode.joins())
        .map_or(0, |string| string.time.millis())
}
