//! Sends and receives heartbeats, the counters by which nodes show that they are alive.
//!
//! A message has three bytes for each node: the low 16 bits of its heartbeat, and the age of that.
//! It has no ids, so the receiver can use only the buckets in which both sides know the same nodes.
//!
//! A *bucket* is a range of the hashes of node ids. A *generation* is the number of one run of a
//! node. A node may count its heartbeats across restarts, so that a smaller one reveals a stale
//! data directory. The *view* is the states of all nodes as far as this node knows them.

use std::time::Duration;

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::node_table::{BucketHashes, Buckets};
use crate::timestamp::Timestamp;
use crate::{Error, Header, Heartbeat, HeartbeatBlock, HeartbeatBucket, NodeState, Result};

impl Gossip {
    /// Returns the hashes of the view, including this node's latest state. O(nodes).
    pub(super) fn bucket_hashes(&mut self, buckets: Buckets) -> Vec<BucketHashes> {
        let now = self.timestamp();
        let NodeState {
            id,
            generation,
            version,
            ..
        } = self.local;
        if let Some(row) = self.nodes.get_mut(id)
            && row.set_known(generation, version)
        {
            self.own_learned = now;
        }
        self.nodes.bucket_hashes(buckets, self.left.keys().copied())
    }

    /// Returns the heartbeats for a message: of as many buckets as fit, beginning with a random
    /// one. If the peer's block `theirs` is given, only buckets with the same nodes on both sides
    /// are filled.
    pub(super) fn heartbeat_block(
        &mut self,
        buckets: Buckets,
        ours: &[BucketHashes],
        theirs: Option<&HeartbeatBlock>,
    ) -> HeartbeatBlock {
        // The heartbeats may take half of a message. If that holds all, no bucket is skipped.
        let room = self.config.max_message_bytes / 2 / HEARTBEAT_BYTES;
        let now = self.timestamp();
        let unit = age_unit(self.config.interval);
        let windows = self.nodes.len().div_ceil(room.max(1)).max(1);
        let first = if windows == 1 {
            0
        } else {
            self.random_below(buckets.count())
        };

        let mut beats = HeartbeatBlock {
            buckets: u32::try_from(buckets.count()).unwrap_or(u32::MAX),
            first: u32::try_from(first).unwrap_or(u32::MAX),
            ..HeartbeatBlock::default()
        };
        for (bucket, sums) in ours.iter().enumerate().skip(first) {
            let rows = self.nodes.slice(self.nodes.range(buckets.span(bucket)));
            if beats.beats.len() + rows.len() > room {
                break;
            }

            let sum = fold(sums.nodes);
            let agreed = theirs.is_none_or(|theirs| theirs.sum_of(bucket) == Some(sum));
            let rows = if agreed { rows } else { &[] };
            let nodes = u32::try_from(rows.len()).unwrap_or(u32::MAX);
            beats.rosters.push(HeartbeatBucket { sum, nodes });
            beats.beats.extend(rows.iter().map(|row| Heartbeat {
                number: row.liveness.heartbeat as u16,
                age: age_in(row.liveness.age(now), unit),
            }));
        }
        beats
    }

    /// Applies the heartbeats that are newer, and records whether the sender knows the present
    /// generation of this node. O(nodes).
    pub(super) fn apply_heartbeats(&mut self, header: &Header, beats: &HeartbeatBlock) {
        let Some(buckets) = Buckets::of_count(beats.buckets as usize) else {
            return;
        };

        let now = self.timestamp();
        self.heard_at = now;
        let sums = self.bucket_hashes(buckets);
        let mut rest = beats.beats.as_slice();
        let mut awake = Vec::new();
        for (bucket, sent) in (beats.first as usize..).zip(&beats.rosters) {
            let Some((these, others)) = rest.split_at_checked(sent.nodes as usize) else {
                break;
            };
            rest = others;

            // Heartbeats carry no ids, so they are usable only if both sides have the same nodes in
            // the bucket.
            let range = self.nodes.range(buckets.span(bucket));
            let same = sums
                .get(bucket)
                .is_some_and(|sums| fold(sums.nodes) == sent.sum);
            if same && range.len() == these.len() {
                let unit = age_unit(header.interval);
                let own = self.apply_bucket(range, these, unit, now, &mut awake);
                if let Some(own) = own {
                    self.check_own_heartbeat(header.from, own);
                }
            }
        }

        for id in awake {
            self.update_liveness(id);
        }
    }

    /// Checks the heartbeat that a peer has for this node, however old. If this run has sent it,
    /// the peer has accepted this run.
    ///
    /// Otherwise an earlier run has used the same generation, and an event reports that. It cannot
    /// be a second node at another address, which would have been refused.
    pub(super) fn check_own_heartbeat(&mut self, from: NodeId, number: u16) {
        let own = self.confirmed_heartbeat(self.local.id);
        let ago = (own as u16).wrapping_sub(number);
        if u64::from(ago) > own.saturating_sub(self.first_heartbeat) {
            self.report_generation(self.local.generation);
        } else {
            self.accepted_by.insert(from);
        }
    }

    /// Applies the heartbeats of one bucket, except the one of this node, which is returned.
    /// `awake` collects the nodes whose liveness may change.
    fn apply_bucket(
        &mut self,
        range: std::ops::Range<usize>,
        beats: &[Heartbeat],
        unit: Duration,
        now: Timestamp,
        awake: &mut Vec<NodeId>,
    ) -> Option<u16> {
        let window = self.delay_window();
        let stale = self.config.interval * STALE;
        let mut own = None;
        let rows = self.nodes.slice_mut(range).iter_mut();
        for (row, beat) in rows.zip(beats) {
            if row.id == self.local.id {
                own = Some(beat.number);
                continue;
            }
            if beat.age == Heartbeat::TOO_OLD {
                continue;
            }

            let liveness = &mut row.liveness;
            let advance = beat.number.wrapping_sub(liveness.heartbeat as u16);
            // Serial number arithmetic: a number more than half the range ahead is an older one,
            // unless this node has received none for a long time.
            let newer = (1..=i16::MAX as u16).contains(&advance);
            if !newer && (advance == 0 || liveness.known_for(now) < stale) {
                continue;
            }

            let heartbeat = liveness.heartbeat.saturating_add(advance.into());
            let made = now.minus(unit * u32::from(beat.age));
            // The failure detector also learns how old heartbeats usually are when they arrive.
            if let Some(age) = liveness.record_heartbeat(now, heartbeat, made, &self.usual_delay) {
                self.usual_delay.learn_usual(age, window);
            }
            if !liveness.live || self.probing.suspects(row.id) {
                awake.push(row.id);
            }
        }
        own
    }

    /// Applies a heartbeat that was received in full, not only as its low 16 bits. Its `age` is a
    /// multiple of `unit`. Returns whether it was newer.
    pub(super) fn apply_heartbeat(
        &mut self,
        id: NodeId,
        generation: u64,
        heartbeat: u64,
        age: u8,
        unit: Duration,
    ) -> bool {
        let now = self.timestamp();
        let window = self.delay_window();
        let Some(row) = self
            .nodes
            .get_mut(id)
            .filter(|row| row.generation() == generation)
        else {
            return false;
        };

        row.liveness.confirmed = row.liveness.confirmed.max(heartbeat);
        if heartbeat <= row.liveness.heartbeat || age == Heartbeat::TOO_OLD {
            return false;
        }

        let made = now.minus(unit * u32::from(age));
        if let Some(age) = row
            .liveness
            .record_heartbeat(now, heartbeat, made, &self.usual_delay)
        {
            self.usual_delay.learn_usual(age, window);
        }
        true
    }

    /// Advances this node's heartbeat for a new round.
    pub(super) fn advance_heartbeat(&mut self) {
        let now = self.timestamp();
        if let Some(row) = self.nodes.get_mut(self.local.id)
            && row.liveness.heartbeat < self.heartbeats_allowed
        {
            let heartbeat = row.liveness.heartbeat + 1;
            row.liveness.confirmed = heartbeat;
            row.liveness
                .record_heartbeat(now, heartbeat, now, &self.usual_delay);
        }
    }

    /// Returns the number of rounds a node has made, as far as known: over all its generations if
    /// it counts them across restarts. O(log nodes).
    pub fn heartbeats(&self, id: NodeId) -> Option<u64> {
        let heartbeat = self.nodes.get(id)?.liveness.heartbeat;
        Some(heartbeat.checked_sub(PERSISTENT_BASE).unwrap_or(heartbeat))
    }

    /// Returns the greatest heartbeat that was received in full, which is what this node passes on.
    /// For a node not heard from since this start, it is the remembered one.
    pub(super) fn confirmed_heartbeat(&self, id: NodeId) -> u64 {
        let remembered = || self.remembered_node(id).map_or(0, |node| node.heartbeat);
        let row = self.nodes.get(id);
        row.map_or_else(remembered, |row| row.liveness.confirmed)
    }

    /// Limits this node's heartbeats to `upto`, for a node that counts them across restarts. So
    /// after any crash it knows a value for
    /// [`LocalNode::heartbeats_before`](crate::LocalNode::heartbeats_before) without a disk write
    /// for each heartbeat. `upto` must be durable. A node that reaches the limit sends no more
    /// heartbeats.
    pub fn allow_heartbeats(&mut self, upto: u64) {
        self.heartbeats_allowed = PERSISTENT_BASE.saturating_add(upto);
    }

    /// Refuses a node that counts its heartbeats across restarts and returns with a smaller one:
    /// its data directory is stale, so it has lost acknowledged data too.
    ///
    /// The refused generation is recorded, so that peers that have accepted it are sent the earlier
    /// one, which this node keeps.
    pub(super) fn refuse_if_stale(
        &mut self,
        id: NodeId,
        generation: u64,
        heartbeat: u64,
    ) -> Result<()> {
        let known = self.confirmed_heartbeat(id);
        if !is_stale(heartbeat, known) {
            return Ok(());
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.refused = peer.refused.max(Some(generation));
        }
        Err(Error::LostMemory {
            id,
            known: known - PERSISTENT_BASE,
            given: heartbeat.saturating_sub(PERSISTENT_BASE),
        })
    }

    /// Returns the age of a node's latest heartbeat, for a message.
    pub(super) fn age_of(&self, id: NodeId) -> u8 {
        let unit = age_unit(self.config.interval);
        let row = self.nodes.get(id);
        row.map_or(Heartbeat::TOO_OLD, |row| {
            age_in(row.liveness.age(self.timestamp()), unit)
        })
    }

    /// Returns the number of recent heartbeats from which their usual delay is estimated.
    fn delay_window(&self) -> u32 {
        let nodes = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        nodes.saturating_mul(SAMPLES_A_NODE)
    }
}

impl HeartbeatBlock {
    fn sum_of(&self, bucket: usize) -> Option<u32> {
        let index = bucket.checked_sub(self.first as usize)?;
        self.rosters.get(index).map(|bucket| bucket.sum)
    }
}

/// Returns the unit in which ages are sent.
pub(super) fn age_unit(interval: Duration) -> Duration {
    (interval / 8).min(UNIT_MAX)
}

/// Returns the first heartbeat of a generation.
pub(super) fn first(before: Option<u64>) -> u64 {
    before.map_or(0, |before| PERSISTENT_BASE.saturating_add(before))
}

/// Returns whether a node that begins with `heartbeat` has a stale data directory, given that
/// `known` was received before.
pub(super) fn is_stale(heartbeat: u64, known: u64) -> bool {
    counts_all_heartbeats(known) && heartbeat < known
}

/// Returns whether the sender of this heartbeat counts them across restarts, and so numbers its
/// starts durably too.
pub(super) fn counts_all_heartbeats(heartbeat: u64) -> bool {
    heartbeat >= PERSISTENT_BASE
}

/// Returns when a heartbeat of this age was sent.
pub(super) fn made_at(now: Timestamp, age: u8, unit: Duration) -> Option<Timestamp> {
    (age != Heartbeat::TOO_OLD).then(|| now.minus(unit * u32::from(age)))
}

/// Converts an age, rounded up, so that a heartbeat never becomes younger on its way.
fn age_in(age: Duration, unit: Duration) -> u8 {
    let units = age.as_micros().div_ceil(unit.as_micros().max(1));
    u8::try_from(units).unwrap_or(Heartbeat::TOO_OLD)
}

/// Folds a hash to 32 bits for the wire.
pub(super) fn fold(sum: u64) -> u32 {
    (sum >> 32) as u32 ^ sum as u32
}

const HEARTBEAT_BYTES: usize = 3;
/// Heartbeats of nodes that count them across restarts begin here. Others never get this far.
const PERSISTENT_BASE: u64 = 1 << 40;
const UNIT_MAX: Duration = Duration::from_secs(3600);
/// Intervals without a heartbeat after which any other number counts as newer.
const STALE: u32 = 8192;
/// Number of samples of each node that the typical delay remembers.
const SAMPLES_A_NODE: u32 = 32;
