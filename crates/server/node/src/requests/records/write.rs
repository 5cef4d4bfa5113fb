//! The entry of an import or a restore: checks a batch of records, and writes each in the way of
//! its keyspace. A *register*, which is a linearizable key, is written here, and other keys by
//! `steps`.
//!
//! To *join* is to merge a stored state into a key, as replicas do. A *lifetime* says when a whole
//! counter, set or map expires, which is its *end*. A *span* lists the elements that may stay.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_api::{Caller, Failure, KeyspaceQuorum, KeyspaceSettings, Reason, Request, Write};
use dynamokv_coordinator::{Error, Membership, Options, PutRequest, QuorumMode};
use dynamokv_register::Register;
use dynamokv_register::functions::{Function, Recover, Restore};
use dynamokv_rpc::pb;
use dynamokv_storage::crdt::{End, is_element, is_lifetime};
use dynamokv_storage::{Delta, ObjectKey, State, lives_until};
use futures_util::stream::{self, StreamExt};

use super::lifetimes::Dated;
use super::read::shown;
use super::span::Span;
use super::{REGISTERS_AT_ONCE, TIMEOUT, elements, quorums};
use crate::cluster::settings::first_use;
use crate::registers::restore::{self, VERSION_MAX};
use crate::repair::expiry;
use crate::requests::{Gate, crdt};

const RECORDS_MAX: usize = 1_024;

/// How records meet what their keys have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// New writes of values, with this ttl for those that name no expiry.
    Import(Option<Duration>),
    /// New writes of the values of a backup. A *lease* is the ttl of a register, such as a lock.
    Overwrite { keeps_leases: bool },
    /// A join of the states of a backup.
    Merge,
    /// A join without the states that have no live value. `is_continued` says that the keyspace may
    /// have records already.
    Fill { is_continued: bool },
}

impl Mode {
    pub(super) fn joins(self) -> bool {
        matches!(self, Self::Merge | Self::Fill { .. })
    }

    pub(super) fn expects_no_keys(self) -> bool {
        matches!(self, Self::Fill { is_continued } if !is_continued)
    }

    pub(super) fn ttl(self) -> Option<Duration> {
        match self {
            Self::Import(ttl) => ttl,
            _ => None,
        }
    }
}

/// What has become of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Done {
    Written,
    Replaced,
    Unchanged,
    /// The key keeps a later write or delete.
    Kept,
    /// The key keeps the value of an earlier backup, since it has an expiry.
    Outdated,
    Expired,
}

/// The outcomes of records, each with its index.
pub(super) type Outcomes = Vec<(usize, Result<Done, Failure>)>;

/// A record whose keyspace can take it.
pub(super) struct Checked {
    pub(super) index: usize,
    /// The key, in the keyspace as it has been since it was last cleared.
    pub(super) key: ObjectKey,
    pub(super) settings: KeyspaceSettings,
    /// Those that have not expired; none for a join.
    pub(super) values: Vec<pb::RecordValue>,
    /// The stored state from a backup. If the plan leaves it here, it is joined.
    pub(super) state: Option<Delta>,
    /// The lifetime that an element brings for its key, as it holds now.
    pub(super) stated: Option<Dated>,
    pub(super) span: Option<Span>,
    pub(super) is_of_backup: bool,
    /// The version of a register in its backup; otherwise 0.
    version: u64,
}

impl Checked {
    /// Returns the end that an element brings for its key.
    pub(super) fn stated_end_ms(&self) -> Option<u64> {
        self.stated?.lifetime.expires_ms()
    }

    /// Returns whether it brings a value, and not only a delete.
    pub(super) fn is_live(&self) -> bool {
        !self.values.is_empty()
            || self
                .state
                .as_ref()
                .is_some_and(|state| lives_until(state) > 0)
    }
}

impl Gate {
    /// Writes records. Each succeeds or fails on its own.
    ///
    /// # Errors
    /// The caller lacks a role, there are too many records, or this node does not serve now.
    pub(crate) async fn write_records(
        &self,
        caller: &dyn Caller,
        records: Vec<pb::Record>,
        mode: Mode,
    ) -> Result<pb::RestoreBatchResponse, Failure> {
        if records.len() > RECORDS_MAX {
            let message = format!("records: {}; the limit is {RECORDS_MAX}", records.len());
            return Err(Failure::beyond(Reason::Count, RECORDS_MAX as u64, message));
        }
        for record in &records {
            let key = record.key.clone();
            caller.authorize(&Request::new(&record.keyspace, key, Write::default()))?;
        }

        self.await_start().await?;
        if !self.core.cluster.view().has_member(self.core.me) {
            return Err(Error::NotMember.into());
        }

        let mut outcomes = Outcomes::new();
        let mut written = BTreeSet::new();
        let mut registers = Vec::new();
        let mut objects = Vec::new();
        // Backwards, since the last record of a key holds.
        for (index, record) in records.into_iter().enumerate().rev() {
            match self.check_record(index, record, mode) {
                Err(failure) => outcomes.push((index, Err(failure))),
                Ok(record) if mode.joins() && record.state.is_some() => objects.push(record),
                // A member that has expired by itself may carry the span of the others.
                Ok(record) if record.values.is_empty() && record.state.is_some() => {
                    outcomes.push((index, self.clear_span(&record, Done::Expired).await));
                }
                Ok(record) if record.values.is_empty() => outcomes.push((index, Ok(Done::Expired))),
                Ok(record) if !written.insert(record.key.clone()) => {
                    outcomes.push((index, Ok(Done::Replaced)));
                }
                Ok(record) if record.settings.linearizable => registers.push(record),
                Ok(record) => objects.push(record),
            }
        }

        outcomes.extend(self.write_objects(objects, mode).await);

        let registers = stream::iter(registers)
            .map(|record| async move { (record.index, self.write_register(record, mode).await) });
        let registers = registers.buffer_unordered(REGISTERS_AT_ONCE);
        outcomes.extend(registers.collect::<Vec<_>>().await);
        Ok(self.summary(outcomes))
    }

    fn check_record(
        &self,
        index: usize,
        record: pb::Record,
        mode: Mode,
    ) -> Result<Checked, Failure> {
        let core = self.core.as_ref();
        let version = record.version;
        let has_state = !record.state.is_empty();
        if matches!(mode, Mode::Import(_)) && (has_state || version > 0) {
            return Err(Failure::malformed(
                "state, version: only a restore has them",
            ));
        } else if version > VERSION_MAX {
            return Err(Failure::malformed(format!(
                "version: {version}; the limit is {VERSION_MAX}"
            )));
        }

        let name = Some(record.keyspace.as_str()).filter(|name| !name.is_empty());
        let mut key = ObjectKey::new(name.unwrap_or("default"), record.key)?;
        if !record.sort.is_empty() {
            key = key.with_sort(elements::stored_sort(record.sort))?;
        }

        if matches!(mode, Mode::Import(_))
            && key.keyspace().as_str() == dynamokv_redis::DEFAULT_KEYSPACE
            && first_use::is_due(&core.keyspaces, key.keyspace())
        {
            return Err(Failure::malformed(
                "keyspace: Redis clients could not use these keys; first run `dynamokv keyspace create redis --kind linearizable`",
            ));
        }

        // Checks that the keyspace takes writes. `later` is set if it was cleared, and so stores
        // its keys under another name.
        let (mut settings, later) = core.keyspaces.admit(key.keyspace(), true)?;
        // A read with a `local` quorum could miss what another zone has acknowledged.
        if let Some(copies) = quorums::read_across_zones(core, &key) {
            let copies = settings.read_copies().map_or(copies, |own| own.max(copies));
            settings.read_quorum = Some(KeyspaceQuorum::Copies(copies));
        }

        let state = has_state.then(|| Delta::decode(record.state)).transpose()?;
        // In a backup, an ordinary key has a state, and a register has none.
        if mode.joins() && has_state == settings.linearizable {
            return Err(Failure::malformed(
                "keyspace: it is of another kind than the record",
            ));
        }

        let mut checked = Checked {
            index,
            key: match later {
                Some(incarnation) => key.moved_to(incarnation),
                None => key,
            },
            settings,
            values: record.values,
            state,
            stated: None,
            span: None,
            is_of_backup: !matches!(mode, Mode::Import(_)),
            version,
        };
        checked.span = Span::take(&mut checked.values).filter(|_| !mode.joins());
        if is_element(&checked.key) {
            self.apply_lifetime(&mut checked)?;
        }

        if let Some(state) = &checked.state {
            checked.values = match mode.joins() {
                true => Vec::new(),
                false => shown(core, &checked.key, &settings, State::clone(state))?,
            };
        }

        if is_element(&checked.key) && checked.is_live() {
            // Checks that the keyspace can have counters, sets and maps.
            crdt::admit(core, &settings, checked.key.keyspace())?;
            // Gives a Redis string that names no expiry the default ttl.
            self.complete_string(&mut checked, mode);
            elements::check(&mut checked)?;
            self.check_expiry(&checked)?;
        }

        match mode.joins() && has_state {
            true => self.check_join(&mut checked, mode)?,
            false => self.check_values(&mut checked)?,
        }
        Ok(checked)
    }

    /// Takes the lifetime out of the record of an element, and drops what has expired with it.
    fn apply_lifetime(&self, record: &mut Checked) -> Result<(), Failure> {
        if is_lifetime(&record.key) {
            return Err(Failure::malformed(
                "sort: the expiry of a whole key is written only with its elements; use \
                 `dynamokv import` of the release that the nodes have",
            ));
        }
        let Some(mut stated) = Dated::take(&mut record.values) else {
            return Ok(());
        };
        let clock = &self.core.clock;
        // An end that has passed becomes the start of a lifetime without an end.
        stated.lifetime = expiry::current(clock, stated.lifetime)?;

        match record.state.take() {
            Some(saved) if lives_until(&saved) > 0 => {
                stated.lifetime = expiry::with_item(clock, stated.lifetime, &record.key, &saved)?;
                let visible = stated.lifetime.hide(State::clone(&saved))?;
                record.state = (lives_until(&visible) > 0).then(|| visible.into());
            }
            // Imported values have no time, and all belong to the lifetime that has ended.
            None if stated.lifetime.end == End::Unset => record.values.clear(),
            other => record.state = other,
        }
        record.stated = Some(stated);
        Ok(())
    }

    /// Checks the state of a record. Only a merge keeps one that has no live value.
    fn check_join(&self, record: &mut Checked, mode: Mode) -> Result<(), Error> {
        record.values.clear();
        let is_expiring_string = record.is_expiring_string();
        let Some(state) = record.state.take() else {
            return Ok(());
        };

        if !is_expiring_string {
            self.check_ttl_max(record, lives_until(&state))?;
        }

        let is_dead = match lives_until(&state) {
            u64::MAX => false,
            end_ms => end_ms <= expiry::hidden_until_ms(&self.core.clock)?,
        };
        record.state = (mode == Mode::Merge || !is_dead).then_some(state);
        Ok(())
    }

    /// Drops the values that have expired, and checks the number of the others.
    fn check_values(&self, checked: &mut Checked) -> Result<(), Failure> {
        let core = self.core.as_ref();
        let settings = checked.settings;

        let end_ms = |value: &pb::RecordValue| value.expires_ms.filter(|end_ms| *end_ms > 0);
        if checked.values.iter().any(|value| end_ms(value).is_some()) {
            let now_ms = expiry::hidden_until_ms(&core.clock)?;
            let is_live = |value: &pb::RecordValue| end_ms(value).is_none_or(|end| end > now_ms);
            checked.values.retain(is_live);
        }

        let count = checked.values.len();
        if count > 1 && (settings.linearizable || settings.last_writer) {
            let message = format!("values: {count}, but a key of this keyspace has only one");
            return Err(Failure::beyond(Reason::Count, 1, message));
        }
        Ok(())
    }

    pub(super) fn check_ttl_max(&self, record: &Checked, end_ms: u64) -> Result<(), Error> {
        let Some(limit_s) = record.settings.ttl_max_s.map(|limit_s| limit_s.get()) else {
            return Ok(());
        };
        let left_ms = end_ms.saturating_sub(self.core.clock.read().time.latest_ms);
        match left_ms > limit_s.saturating_mul(1_000) {
            true => Err(Error::TtlTooLong { limit_s }),
            false => Ok(()),
        }
    }

    /// Writes a record to a linearizable key, as one function that its replicas agree on.
    async fn write_register(&self, record: Checked, mode: Mode) -> Result<Done, Failure> {
        let value = record.values.first().cloned().unwrap_or_default();
        // The put is not sent. It passes the rules of the gate, and tells the ttl.
        let (put, _) = self
            .admit_value(&record, &value, mode.ttl(), Default::default())
            .await?;
        let PutRequest { options, .. } = put;

        let now_ms = self.core.clock.read().time.latest_ms;
        let of_ttl = |ttl: Duration| now_ms.saturating_add(ttl.as_millis() as u64);
        let of_ttl = options.ttl.filter(|ttl| !ttl.is_zero()).map(of_ttl);

        let mut function = Restore::default();
        function.keeps_present = mode.joins();
        function.old = Register {
            version: record.version,
            body: Some(value.value),
            content_type: value.content_type,
            time_ms: if record.version > 0 { value.time_ms } else { 0 },
            expires_ms: value.expires_ms.filter(|end_ms| *end_ms > 0).or(of_ttl),
            ..Register::default()
        };

        // `Recover` is `Restore` with the further rules for the records of a backup.
        let call = if record.is_of_backup {
            let mut recover = Recover::default();
            recover.restore = function;
            recover.keeps_deletes = mode == Mode::Merge;
            recover.keeps_leases = mode == Mode::Overwrite { keeps_leases: true };
            recover.is_copy = mode.joins();
            recover.tells_outdated = true;
            recover.is_continued = mode == Mode::Fill { is_continued: true };
            recover.call()
        } else {
            function.call()
        };

        let answer = restore::restore(&self.core.registers, &record.key, call, TIMEOUT).await?;
        Ok(match answer {
            _ if answer == Restore::UNCHANGED => Done::Unchanged,
            _ if answer == Restore::REPLACED => Done::Replaced,
            _ if answer == Recover::KEPT => Done::Kept,
            _ if answer == Recover::OUTDATED => Done::Outdated,
            _ => Done::Written,
        })
    }

    fn summary(&self, mut outcomes: Outcomes) -> pb::RestoreBatchResponse {
        let mut summary = pb::RestoreBatchResponse::default();
        outcomes.sort_by_key(|(index, _)| *index);
        for (index, outcome) in outcomes {
            match outcome {
                Ok(Done::Written) => {}
                Ok(Done::Replaced) => summary.replaced += 1,
                Ok(Done::Unchanged) => summary.unchanged += 1,
                Ok(Done::Kept) => summary.kept += 1,
                Ok(Done::Outdated) => summary.outdated += 1,
                Ok(Done::Expired) => summary.expired += 1,
                Err(mut failure) => {
                    self.name_nodes(&mut failure);
                    let index = index as u32;
                    let failure = Some(failure.into());
                    summary.failures.push(pb::RecordFailure { index, failure });
                }
            }
        }

        // The counts are nested: `unchanged` includes `kept`, which includes `outdated`.
        summary.kept += summary.outdated;
        summary.unchanged += summary.kept;
        summary
    }
}

/// Returns the options of a read or write with the quorum of its keyspace.
pub(super) fn options(
    settings: &KeyspaceSettings,
    quorum: Option<std::num::NonZeroU32>,
) -> Options {
    Options {
        quorum: quorum.map(|quorum| quorum.get() as usize),
        mode: match settings.strict {
            true => QuorumMode::Strict,
            false => QuorumMode::Sloppy,
        },
        timeout: Some(TIMEOUT),
        ttl: None,
    }
}
