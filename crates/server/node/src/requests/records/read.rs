//! Returns pages of records to a backup or an export: first the ordinary keys, then the
//! *registers*, which are the linearizable ones. `gather` collects the copies of the members, and
//! this file merges them.
//!
//! A *shard* is an equal share of the ring's tokens, which a client reads on its own. A *gap* is a
//! partition of which too few replicas have answered. A *lifetime* is the item that says when a
//! whole counter, set or map expires, and the records of its elements carry it as a *note*, a
//! further value. An *incarnation* is one life of a keyspace, until it is cleared.
//!
//! A *token* is the hash of a key. *Late keys* were set aside, in an incarnation of their own, when
//! their keyspace was created or restored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Caller, Failure, KeyspaceSettings, ListKeys, Reason, Request};
use dynamokv_coordinator::quorum::zones::majority;
use dynamokv_coordinator::{Answer, AnswerKind, Error, ErrorKind, Options};
use dynamokv_proto::gaps::Gap;
use dynamokv_ring::{NodeId, PartitionId, Token, TokenRange};
use dynamokv_rpc::pb;
use dynamokv_storage::{
    Keyspace, ObjectKey, State, Value, crdt, decode_state, encode_state, join_states,
    visible_values,
};
use futures_util::stream::{self, StreamExt};
use prost::Message;
use tokio::time::Instant;

use super::gather::{Copies, GatheredCopy, gather};
use super::lifetimes::{Dated, end_of};
use super::quorums::ScanQuorums;
use super::registers::{Found, RegisterReader};
use super::scan::{Filter, Scan, register_record};
use super::{REGISTERS_AT_ONCE, TIMEOUT, authorize_all};
use crate::base::keyspaces;
use crate::cluster::settings::names::LATE_KEYS;
use crate::objects::resume_after;
use crate::registers::votes::readers_epoch;
use crate::repair::expiry;
use crate::requests::Gate;
use crate::requests::data_path::DataPath;

const SHARDS_MAX: u32 = 1 << 16;
const PAGE_BYTES: u32 = 1 << 20;
const PAGE_BYTES_MAX: u32 = 4 << 20;
/// After this time a page is sent, however little it has.
const PAGE_TIME_MAX: Duration = Duration::from_millis(250);
/// Greatest number of further partitions in one round of scans.
const WIDTH_MAX: u32 = 1_024;
/// The read of a register takes about as much work as a copy of so many bytes.
const READ_BYTES: usize = 4 << 10;

/// Where a read continues.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Cursor {
    #[prost(bool, tag = "1")]
    is_linearizable: bool,
    #[prost(fixed64, tag = "2")]
    token: u64,
    /// An encoded key with this token, which has been read.
    #[prost(bytes = "bytes", optional, tag = "3")]
    after: Option<Bytes>,
    /// Number of further partitions that are scanned together. It grows while they hold little.
    #[prost(uint32, tag = "4")]
    further: u32,
    /// The last key that was read, with the note of its lifetime, if it has one.
    #[prost(message, optional, tag = "5")]
    lifetime: Option<pb::Record>,
}

impl Gate {
    /// Returns a page of records. Like the further pages of a listing, it counts towards no quota.
    ///
    /// # Errors
    /// The caller lacks a role, a field is invalid, or too few owners answer.
    pub(crate) async fn read_records(
        &self,
        caller: &dyn Caller,
        mut request: pb::ReadRecordsRequest,
    ) -> Result<pb::ReadRecordsResponse, Failure> {
        let mut late_of = None;
        // A single name with the prefix `LATE_KEYS` asks for the late keys of that keyspace.
        if let [only] = request.keyspaces.as_mut_slice()
            && let Some(name) = only.strip_prefix(LATE_KEYS)
        {
            late_of = Some(Keyspace::new(name)?);
            *only = name.to_owned();
        }

        if request.keyspaces.is_empty() {
            authorize_all(caller)?;
        }
        for name in &request.keyspaces {
            let prefix = request.prefix.clone();
            caller.authorize(&Request::new(name, prefix, ListKeys::default()))?;
        }

        let tokens = shard(&request)?;
        let mut cursor = Cursor::decode(request.cursor.clone()).map_err(|_| {
            Failure::malformed("cursor: malformed; pass back `next` of the last page")
        })?;
        cursor.token = cursor.token.clamp(tokens.first.0, tokens.last.0);

        self.await_start().await?;
        if !self.core.keyspaces.is_known() {
            return Err(Error::NoCatalog.into());
        }

        request.keyspaces.sort();
        let named = request.keyspaces.iter().map(|name| Keyspace::new(name));
        let reading = Reading {
            core: &self.core,
            named: named.collect::<Result<_, _>>()?,
            late: late_of
                .map(|named| self.late_incarnation(&named))
                .transpose()?,
            filter: Filter {
                keyspaces: request.keyspaces,
                prefix: request.prefix,
            },
            tokens,
            quorum: request.r.map(|r| r as usize),
            with_states: request.states,
            bytes_max: match request.bytes_max {
                0 => PAGE_BYTES.into(),
                bytes => bytes.min(PAGE_BYTES_MAX).into(),
            },
            absent: BTreeMap::new(),
            gaps: BTreeSet::new(),
            given: None,
            lifetime: cursor.lifetime.take(),
            page: pb::ReadRecordsResponse::default(),
        };

        reading.page(cursor).await.map_err(|error| {
            let mut failure = error.into();
            self.name_nodes(&mut failure);
            failure
        })
    }

    /// Returns the incarnation that has the late keys of a keyspace.
    fn late_incarnation(&self, named: &Keyspace) -> Result<Keyspace, Failure> {
        let table = self.core.keyspaces.table();
        let defined = table.by_name.get(named.as_str());
        defined.and_then(|defined| defined.late()).ok_or_else(|| {
            let message = format!(
                "keyspace \"{named}\" keeps no late keys; `dynamokv status` names those that have some"
            );
            Failure::new(ErrorKind::Precondition, Reason::Other, message)
        })
    }
}

/// Returns the tokens of the shard of a request.
fn shard(request: &pb::ReadRecordsRequest) -> Result<TokenRange, Failure> {
    let shard = request.shard;
    let shards = request.shards.max(1);
    if shards > SHARDS_MAX || shard >= shards {
        return Err(Failure::malformed(format!(
            "shard: {shard} of {shards}, but must be below `shards`, which is at most {SHARDS_MAX}"
        )));
    }
    let start = |shard: u32| (u128::from(shard) << 64) / u128::from(shards);
    Ok(TokenRange {
        first: Token(start(shard) as u64),
        last: Token((start(shard + 1) - 1) as u64),
    })
}

/// One page, while it is being filled.
struct Reading<'a> {
    core: &'a DataPath,
    named: Vec<Keyspace>,
    /// The incarnation of late keys that is read in place of the present one.
    late: Option<Keyspace>,
    filter: Filter,
    tokens: TokenRange,
    quorum: Option<usize>,
    with_states: bool,
    bytes_max: u64,
    absent: BTreeMap<NodeId, AnswerKind>,
    gaps: BTreeSet<(PartitionId, Gap)>,
    /// The last key of the page.
    given: Option<ObjectKey>,
    /// As in the [`Cursor`].
    lifetime: Option<pb::Record>,
    page: pb::ReadRecordsResponse,
}

impl Reading<'_> {
    async fn page(mut self, mut at: Cursor) -> Result<pb::ReadRecordsResponse, Error> {
        let began = Instant::now();
        let mut start = at.clone();

        let next = loop {
            let keys = self.page.records.len();
            let bytes = self.page.scanned_bytes;
            let Some(next) = self.step(&at).await? else {
                break None;
            };
            let keys = self.page.records.len() - keys;
            let bytes = (self.page.scanned_bytes - bytes) as usize;
            // Waits if the pace of background work demands it.
            self.core.coordinator.pace().step(keys, bytes).await;

            // The registers begin again at the first token of the shard.
            if next.is_linearizable != start.is_linearizable {
                start = next.clone();
                self.given = None;
            }
            at = next;
            let is_full = self.page.scanned_bytes >= self.bytes_max / 2;
            if (is_full || began.elapsed() >= PAGE_TIME_MAX)
                && let Some(shown) = self.shown(&start, &at)?
            {
                break Some(shown);
            }
        };

        if let Some(mut next) = next {
            next.lifetime = self.lifetime;
            self.page.next_token = next.token;
            self.page.next = next.encode_to_vec().into();
        }

        let gaps = self.gaps.into_iter().map(|(id, gap)| gap.note(id.0));
        self.page.lost.extend(gaps);

        let absent = self.absent.into_iter();
        let absent = absent.map(|(node, kind)| pb::Answer::from(&Answer { node, kind }));
        self.page.absent = absent.collect();
        Ok(self.page)
    }

    /// Adds what one round of scans finds. Returns where the read continues; `None` at its end.
    async fn step(&mut self, at: &Cursor) -> Result<Option<Cursor>, Error> {
        if !self.has_kind(at.is_linearizable) {
            return Ok(self.next_kind(at));
        }
        let coordinator = &self.core.coordinator;
        let mut options = Options::default();
        // The round counts as one request against the limit of those in flight.
        let (_, _permit) = coordinator.reserve(Some(TIMEOUT))?;
        // A membership change waits for the guard.
        let (guard, view) = coordinator.begin();

        options.quorum = self.quorum;
        coordinator.check_read_quorum(&view, &options)?;
        let usual = match at.is_linearizable {
            true => ScanQuorums::of_registers(&view),
            false => ScanQuorums::of_objects(self.core, &view, &self.named),
        };

        let bytes_max = coordinator.pace().step_bytes(self.bytes_max as usize) as u64;
        let first = view.current.partition_of(Token(at.token));
        let last = view.current.partition_of(self.tokens.last).0;
        let last = last.min(first.0 + at.further.min(WIDTH_MAX));
        let scan = Scan {
            filter: self.filter.clone(),
            is_linearizable: at.is_linearizable,
            first_token: at.token,
            last_token: self.tokens.last.0,
            after: at.after.clone(),
            bytes_max,
            // Asks for votes on the registers, except during a membership change.
            readers_epoch: readers_epoch(&view).filter(|_| at.is_linearizable),
            incarnations: self.incarnations(),
            ..Scan::default()
        };

        let quorums = usual.with_requested(self.quorum);
        let absent = std::mem::take(&mut self.absent);
        let gathered = gather(self.core, &view, scan, first.0..=last, quorums, absent).await?;
        drop(guard);

        self.absent.clone_from(&gathered.absent);
        self.gaps.extend(gathered.gaps.clone());
        self.page.scanned_bytes += gathered.bytes;
        self.page.version_floor = self.page.version_floor.max(gathered.version_floor);

        let end = gathered.page.end().cloned();
        let copies = gathered.page.into_entries();
        // Members may still have records of a keyspace that was cleared, or had another kind.
        let present = copies.into_iter().filter_map(|(key, copies)| {
            // `age` compares the incarnation of the key with the present one.
            let (age, settings) = self.core.keyspaces.find(key.keyspace());
            let is_wanted = match &self.late {
                Some(late) => key.keyspace() == late,
                None => age.is_eq() && settings.linearizable == at.is_linearizable,
            };
            is_wanted.then_some((key, settings, copies))
        });
        let present: Vec<_> = present.collect();
        let end = if at.is_linearizable {
            // Equal votes of a majority decide a register. The others are read one by one below.
            let decide = |(key, _, copies): (ObjectKey, _, Copies)| {
                let majority = majority(view.current.owners(key.token()).len());
                let is_chosen = |copy: &GatheredCopy| {
                    !copy.state.is_empty() && gathered.holders[copy.number] >= majority
                };
                let chosen = copies.into_iter().find(is_chosen);
                (
                    key,
                    chosen.and_then(|copy| pb::Record::decode(copy.state).ok()),
                )
            };
            let scanned = present.into_iter().map(decide).collect();
            let reader = RegisterReader {
                core: self.core,
                view: &view,
                absent: &gathered.absent,
                gaps: &gathered.gaps,
                accepts_minority: quorums.needed < quorums.covering,
                has_failed: false.into(),
            };
            self.add_registers(&reader, scanned, bytes_max)
                .await?
                .or(end)
        } else {
            for (key, settings, copies) in present {
                self.add_object(key, &settings, &copies)?;
            }
            end
        };

        let last = view.current.range_of(PartitionId(last)).last;
        // The next round takes fewer partitions after a full page, and more after a sparse one.
        Ok(match end {
            Some(end) => Some(Cursor {
                is_linearizable: at.is_linearizable,
                token: end.token().0,
                after: Some(end.encode()),
                further: at.further / 2,
                lifetime: None,
            }),
            None if last >= self.tokens.last => self.next_kind(at),
            None => Some(Cursor {
                is_linearizable: at.is_linearizable,
                token: last.0 + 1,
                after: None,
                further: match gathered.bytes < bytes_max / 4 {
                    true => at.further.min(WIDTH_MAX) * 2 + 1,
                    false => at.further,
                },
                lifetime: None,
            }),
        })
    }

    /// Returns the stored names of the keyspaces that are read; none if all are.
    fn incarnations(&self) -> Vec<String> {
        let present = |named| self.core.keyspaces.present(named);
        let read = self
            .named
            .iter()
            .map(|named| self.late.clone().unwrap_or_else(|| present(named)));
        read.map(|keyspace| keyspace.stored_name().to_owned())
            .collect()
    }

    /// Returns whether a wanted keyspace may be of this kind.
    fn has_kind(&self, is_linearizable: bool) -> bool {
        let keyspaces = &self.core.keyspaces;
        if self.late.is_some() {
            return !is_linearizable;
        }
        if self.named.is_empty() {
            return !is_linearizable || keyspaces.has_linearizable();
        }
        let mut named = self.named.iter().map(|named| keyspaces.present(named));
        named.any(|keyspace| keyspaces.get(&keyspace).linearizable == is_linearizable)
    }

    /// Returns the start of the registers if they are still to be read.
    fn next_kind(&self, at: &Cursor) -> Option<Cursor> {
        (!at.is_linearizable && self.has_kind(true)).then(|| Cursor {
            is_linearizable: true,
            token: self.tokens.first.0,
            ..Cursor::default()
        })
    }

    /// Returns a cursor for `at` that reveals no key which the caller may not read; `None` if the
    /// page must scan further for that.
    fn shown(&self, start: &Cursor, at: &Cursor) -> Result<Option<Cursor>, Error> {
        let end = at.after.as_ref().map(ObjectKey::decode).transpose()?;
        let foreign = end.filter(|end| !self.filter.accepts(end));
        let Some((end, named)) = foreign.zip(self.named.first()) else {
            return Ok(Some(at.clone()));
        };
        let after = resume_after(named, Token(start.token), self.given.as_ref(), &end);
        Ok(after.map(|after| Cursor {
            token: after.token().0,
            after: Some(after.encode()),
            ..at.clone()
        }))
    }

    /// Merges the copies of an ordinary key or item, and adds its record to the page.
    fn add_object(
        &mut self,
        key: ObjectKey,
        settings: &KeyspaceSettings,
        copies: &[GatheredCopy],
    ) -> Result<(), Error> {
        let mut record = named(&key);
        let key = &*self.given.insert(key);

        // A lifetime comes directly before the elements of its key.
        self.lifetime.take_if(|last| {
            !crdt::is_element(key) || last.key != record.key || last.keyspace != record.keyspace
        });
        if let Some(last) = &self.lifetime {
            record.values.clone_from(&last.values);
        }

        let joined = || {
            let mut whole = State::new();
            for copy in copies {
                join_states(&mut whole, &decode_state(&copy.state)?);
            }
            Ok::<_, Error>(whole)
        };

        match copies {
            // A key without a copy has only damaged records.
            [] => {
                self.page.lost.push(record);
                return Ok(());
            }
            _ if crdt::is_lifetime(key) => return self.add_lifetime(record, &joined()?),
            [only] if self.with_states => record.state = only.state.clone(),
            _ if self.with_states => record.state = encode_state(&joined()?).into(),
            _ => {
                // An export gets the values that a reader would. A Redis string may carry an expiry
                // of its own, which `with_item` adds to the lifetime.
                let noted = Dated::take(&mut record.values).unwrap_or_default().lifetime;
                let state = joined()?;
                let lifetime = expiry::with_item(&self.core.clock, noted, key, &state)?;
                if noted.expires_ms().is_none() {
                    self.page.records.extend(end_of(&record, lifetime));
                }

                record.values = shown(self.core, key, settings, lifetime.hide(state)?)?;
                record.sort = super::elements::exported_sort(record.sort, &record.values);
            }
        }
        self.page.records.push(record);
        Ok(())
    }

    /// Keeps a lifetime for the elements after it. In a page of values instead of states, its
    /// expiry time also gets a record of its own.
    fn add_lifetime(&mut self, mut record: pb::Record, state: &State) -> Result<(), Error> {
        let mut dated = Dated::of(state);

        if !self.with_states {
            // The clock is read once for a key, so that no export has only a part of it.
            dated.lifetime = expiry::current(&self.core.clock, dated.lifetime)?;
            self.page.records.extend(end_of(&record, dated.lifetime));
        }

        record.values = vec![dated.note()];
        self.lifetime = Some(record);
        Ok(())
    }

    /// Adds registers, each with its record if the scan has decided that. The others are read, up to
    /// `bytes_max` bytes. Returns the last key if some are left.
    async fn add_registers(
        &mut self,
        reader: &RegisterReader<'_>,
        scanned: Vec<(ObjectKey, Option<pb::Record>)>,
        bytes_max: u64,
    ) -> Result<Option<ObjectKey>, Error> {
        let undecided = scanned.iter().filter(|(_, chosen)| chosen.is_none());
        let undecided: Vec<_> = undecided.map(|(key, _)| key.clone()).collect();
        let read = |key: ObjectKey| async move { reader.read(&key).await };
        let pace = self.core.coordinator.pace();
        let at_once = pace.step_bytes(REGISTERS_AT_ONCE * READ_BYTES) / READ_BYTES;
        let mut reads = stream::iter(undecided).map(read).buffered(at_once);
        let full_at = self.page.scanned_bytes + bytes_max;

        for (key, chosen) in scanned {
            if let Some(record) = chosen {
                self.add_register(&key, record);
            } else if let Some(found) = reads.next().await {
                self.add_found(&key, reader.partition_of(&key), found?);
            }

            self.given = Some(key);
            if self.page.scanned_bytes >= full_at {
                return Ok(self.given.clone());
            }
        }
        Ok(None)
    }

    fn add_found(&mut self, key: &ObjectKey, partition: PartitionId, found: Found) {
        let content = match found {
            Found::Decided(content) => content,
            Found::Unconfirmed(content) => {
                self.gaps.insert((partition, Gap::Unconfirmed));
                content
            }
            Found::Missing => {
                self.gaps.insert((partition, Gap::Missing));
                return;
            }
            Found::Damaged => return self.page.lost.push(named(key)),
        };

        self.page.scanned_bytes += content.value.body.as_ref().map_or(0, Bytes::len) as u64;
        self.add_register(key, register_record(&content));
    }

    fn add_register(&mut self, key: &ObjectKey, record: pb::Record) {
        self.page.version_floor = self.page.version_floor.max(record.version);

        if !record.values.is_empty() {
            self.page.records.push(pb::Record {
                version: record.version,
                values: record.values,
                ..named(key)
            });
        }
    }
}

/// Returns a record that has only the names of a key.
fn named(key: &ObjectKey) -> pb::Record {
    pb::Record {
        keyspace: key.keyspace().as_str().to_owned(),
        key: key.key().clone(),
        sort: key.sort().cloned().unwrap_or_default(),
        ..pb::Record::default()
    }
}

/// Returns the values that a reader gets of a stored state.
pub(super) fn shown(
    core: &DataPath,
    key: &ObjectKey,
    settings: &KeyspaceSettings,
    state: State,
) -> Result<Vec<pb::RecordValue>, Error> {
    if crdt::is_element(key) {
        return Ok(super::elements::values(&expiry::visible(
            &core.clock,
            state,
        )?)?);
    }

    let state = expiry::visible(&core.clock, keyspaces::resolve(settings, state))?;
    let values = visible_values(&state).into_iter();
    Ok(values.filter_map(record_value).collect())
}

/// Returns `None` for a tombstone.
pub(super) fn record_value(value: &Value) -> Option<pb::RecordValue> {
    Some(pb::RecordValue {
        value: value.body.clone()?,
        content_type: value.content_type.as_deref().map(str::to_owned),
        expires_ms: Some(value.expires_ms.unwrap_or(0)),
        time_ms: value.time.millis(),
    })
}
