//! Quarantine after a start: a member of a ring serves no requests until all members that it can
//! reach have accepted the start. In a large cluster, some of them are enough.
//!
//! A data directory may be an old copy, a clone or emptied, and a node cannot see that by itself.
//! It would answer "not found" for acknowledged writes, and reuse the numbers of its writes. So the
//! other members remember two counters of each node: its *generation*, which grows at each start,
//! and its *heartbeats*, which are counted over all starts. A disk that is behind in either is
//! stale.
//!
//! A start takes these steps, usually in milliseconds:
//!
//! 1. [`begin`] closes the node to requests, and stops its heartbeats.
//! 2. The node introduces itself to the members, until all that it reaches accept its counters. If
//!    it reaches none, it goes on alone.
//! 3. It takes the steps of the [`migration`], fetches the catalog, and redeems its
//!    [restart ticket](restart_ticket): a number for one use, which its last clean stop has left
//!    with another member, the *keeper*.
//! 4. It saves a *liveness record*, with the time and a limit for its heartbeats, and serves.
//!    [`run`] renews the record for as long as the node runs.
//!
//! A member can refuse for two reasons. Both also put a running node back into quarantine:
//!
//! - It knows higher counters, so the disk is stale ([`adopt_later_start`]). The node raises its
//!   counters above them, and is accepted. Its copy of a partition counts in no read until
//!   anti-entropy has refilled it. If the disk is older than the grace time of tombstones, the node
//!   stops instead, since it would bring deleted keys back.
//! - It knows a live node with this id at another address ([`on_conflict`]). This node waits until
//!   the other one is silent, and a member accepts this one in its place.
//!
//! Invariant: heartbeats never exceed the saved limit, and the next start counts on from that
//! limit. So the newest disk is never behind what the members remember, and an old copy is behind
//! once the node has passed the copy's limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::Gossip;
use dynamokv_storage::Opened;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Error;
use crate::base::saved_state::{self, LivenessRecord, SavedMembership};
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, deref_to_base};
use crate::cluster::migration;
use crate::cluster::settings::{self, Metadata};
use crate::recovery::copied_directory::Moved;
use crate::recovery::restart_ticket::{self, Proof, Ticket};
use crate::registers::{Registers, lost_votes};

/// How far the saved limit is ahead of the heartbeats. A copy of the disk that is older than this
/// is recognised. On a disk that refuses writes, a node can send heartbeats for this long.
const AHEAD_MAX: Duration = Duration::from_secs(3600);
/// Longest interval between liveness records; shorter if the grace time is short.
const NOTE_EVERY_MAX: Duration = Duration::from_secs(60);
/// Interval between checks whether the start is accepted.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Added to generation and heartbeats of a stale disk, to overtake whatever the members remember.
/// It exceeds any real count, and the milliseconds since the Unix epoch, which `restore` uses.
const LATER: u64 = 1 << 41;
/// Gossip intervals for which a node whose id is in use continues to ask. Then it is silent for a
/// while: if each of the two nodes is known to some members, both would wait for ever.
const ASKING: u32 = 12;
/// Shortest such silence, in gossip intervals.
const SILENCE_MIN: u32 = 8;

/// The history of this node, and the schedule of its liveness records.
pub(crate) struct Quarantine {
    base: Arc<Base>,
    metadata: Arc<Metadata>,
    registers: Arc<Registers>,
    /// The liveness record of the previous start.
    last: LivenessRecord,
    /// Whether the age of the disk matters: it had a liveness record and knew a cluster. An emptied
    /// disk has no data that could be too old.
    has_age: bool,
    latest: Mutex<Latest>,
    began: Instant,
    grace: Duration,
    gossip_interval: Duration,
    note_every: Duration,
    /// Number of heartbeats that [`AHEAD_MAX`] allows.
    ahead: u64,
    conflict: Mutex<Option<Conflict>>,
    /// When this node last continued as a later start.
    later_since: Mutex<Option<Instant>>,
    /// Evidence of a stale disk, kept until the clocks of other members confirm the disk's age.
    unjudged: Mutex<Option<StaleEvidence>>,
    /// Whether the disk is marked for a refill because of such evidence.
    is_doubt_saved: AtomicBool,
}
deref_to_base!(Quarantine);

/// What a start must prove if the last stop was clean. `moved` is `Some` if the directory is a
/// copy, whose Paxos votes count only if the ticket is redeemed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastStop {
    pub(crate) ticket: Option<Ticket>,
    pub(crate) moved: Option<Moved>,
}

/// The arguments of a postponed call of [`adopt_later_start`].
struct StaleEvidence {
    /// The generation that a member has seen; 0 if it is unknown.
    seen: u64,
    why: String,
}

/// The latest liveness record.
#[derive(Debug, Clone, Copy)]
struct Latest {
    record: LivenessRecord,
    /// Whether another member had accepted this start by then, or there is no other member. Only
    /// then is the limit of heartbeats renewed. Otherwise an old copy of the disk that runs alone
    /// would overtake the heartbeats that the members remember, and pass for the newest.
    is_confirmed: bool,
}

/// Another live node uses this node's id.
#[derive(Debug, Clone, Copy)]
struct Conflict {
    /// When the present period of asking began.
    since: Instant,
    /// When a member last refused this node.
    refused_at: Instant,
    /// Number of silent periods so far.
    silences: u32,
    /// Whether the conflict was logged.
    is_told: bool,
}

/// What a node does while its id is in use.
enum Step {
    /// Asks the members again after this time.
    Ask(Duration),
    KeepSilent(Duration),
}

impl Quarantine {
    /// `saved` is the liveness record of the previous start.
    pub(crate) fn new(
        base: Arc<Base>,
        metadata: Arc<Metadata>,
        registers: Arc<Registers>,
        membership: &SavedMembership,
        saved: Option<LivenessRecord>,
    ) -> Self {
        let config = &base.config;
        let now_ms = base.clock.machine_ms();
        let last = saved.unwrap_or(LivenessRecord {
            at_ms: now_ms,
            newest_at_ms: now_ms,
            heartbeats: 0,
        });
        let grace = config.tombstone_grace();
        let ahead = AHEAD_MAX.min(grace / 4);
        let rounds = ahead.as_millis() / config.gossip_interval().as_millis().max(1);

        Self {
            last,
            has_age: saved.is_some() && membership.ring_state.is_some(),
            latest: Mutex::new(Latest {
                record: last,
                is_confirmed: false,
            }),
            began: Instant::now(),
            grace,
            gossip_interval: config.gossip_interval(),
            note_every: NOTE_EVERY_MAX.min(ahead / 4),
            ahead: u64::try_from(rounds).unwrap_or(u64::MAX).max(1),
            conflict: Mutex::default(),
            later_since: Mutex::default(),
            unjudged: Mutex::default(),
            is_doubt_saved: AtomicBool::default(),
            base,
            metadata,
            registers,
        }
    }

    /// Returns how long before this start `since_ms` was, by a clock that shows `now_ms` now. A
    /// clock that was wrong at the start may be right by now.
    fn before_start(&self, since_ms: u64, now_ms: u64) -> Duration {
        let since = Duration::from_millis(now_ms.saturating_sub(since_ms));
        since.saturating_sub(self.began.elapsed())
    }

    /// Returns whether the disk is known to be stale, but not yet how old it is. Members accept
    /// such a start if only the restart ticket shows it.
    fn awaits_clocks(&self) -> bool {
        self.unjudged.lock().is_some()
    }

    /// Returns whether another live node is known to use this node's id.
    pub(crate) fn is_conflict(&self) -> bool {
        self.conflict.lock().is_some()
    }

    /// Returns what to do about another node with this node's id; `None` if there is none, or no
    /// longer.
    fn conflict_step(&self, accepted: bool, random_seed: u64) -> Option<Step> {
        let mut known = self.conflict.lock();
        let conflict = known.as_mut()?;
        if accepted && conflict.refused_at.elapsed() > LOOK_EVERY * 4 {
            *known = None;
            tracing::info!("id conflict resolved");
            return None;
        }

        let asking = conflict.since.elapsed();
        // A node that has only moved is accepted before this.
        if !conflict.is_told && asking > self.gossip_interval * 2 {
            conflict.is_told = true;
            tracing::error!(
                "another live node has this node's id at its known address: this one serves \
                 no requests until the other is silent. If this is a copy of that node, stop \
                 it and start a new node with an empty data directory and no `id`"
            );
        }

        if asking < self.gossip_interval * ASKING {
            let pause = (asking / 4).clamp(LOOK_EVERY, self.gossip_interval);
            return Some(Step::Ask(pause));
        }

        // The silence has a random length, so that two nodes that wait for each other do not stay
        // in step.
        let random = random_seed >> (4 * (conflict.silences % 16)) & 15;
        let silence = self.gossip_interval * (SILENCE_MIN + random as u32);
        conflict.silences += 1;
        conflict.since = Instant::now() + silence;
        conflict.refused_at = conflict.since;
        Some(Step::KeepSilent(silence))
    }

    /// Returns the liveness record that allows further heartbeats after `made` of them.
    fn next_record(&self, made: u64, at_ms: u64, newest_at_ms: u64) -> LivenessRecord {
        LivenessRecord {
            at_ms,
            newest_at_ms,
            heartbeats: made.saturating_add(self.ahead),
        }
    }
}

/// Puts the node into quarantine if it is a member of a ring. Must run before anything is served.
///
/// # Errors
/// The failure of the store, or [`Error::OlderDisk`] if the node was restored from a snapshot that
/// has expired since.
pub(crate) fn begin(quarantine: &Quarantine) -> Result<(), Error> {
    // Keep `tombstone-grace-s` with the data, for commands such as `dynamokv restore`.
    super::restore::grace::save(&quarantine.store, &quarantine.config)?;
    let view = quarantine.cluster.view();

    // A snapshot that was restored, and started only after the grace time, would bring deleted keys
    // back. The sign of a restore is that all partitions await a refill (are `forgotten`). A refill
    // after a power loss is exempt: a node syncs a tombstone before it agrees to its collection,
    // whatever `durability` says.
    let in_doubt = view.forgotten.len() == view.current.partitions() as usize
        && !saved_state::lacks_only_latest(&quarantine.store)?;
    let was_away = quarantine.before_start(quarantine.last.at_ms, quarantine.clock.machine_ms());
    quarantine.clock.note_stop(was_away);
    if was_away > quarantine.grace && in_doubt {
        let why = "it was restored from a snapshot that is older than `tombstone-grace-s` by now";
        return Err(Error::OlderDisk { why: why.into() });
    }

    // The refresh also gossips what the start has found, such as the need for a refill.
    quarantine.cluster.refresh();
    if view.has_member(quarantine.me) {
        // No heartbeat is made before the start is accepted. Otherwise a stale copy would pass for
        // the newest after enough starts.
        allow_heartbeats(quarantine, quarantine.last.heartbeats);
        quarantine.cluster.set_quarantined(true);
        return Ok(());
    }

    // A node outside the rings owns no data, and needs no quarantine.
    let now_ms = quarantine.clock.machine_ms();
    let record = quarantine.next_record(quarantine.last.heartbeats, now_ms, now_ms);
    saved_state::save_liveness_blocking(&quarantine.store, record)?;
    adopt_record(quarantine, record, false);
    Ok(())
}

/// Ends each quarantine when the other members have accepted the start, and writes liveness
/// records, for as long as the node runs. Returns the reason why the node must stop.
pub(crate) async fn run(quarantine: &Quarantine, stop: LastStop, worker: &Worker) -> Ended {
    // `Some` after a clean stop, until its ticket (or the lack of one) has been dealt with.
    let mut unproven = (quarantine.store.opened() == Opened::Clean).then_some(stop);

    // A node outside the rings has no quarantine, and no votes to keep.
    if let Some(moved) = stop.moved.filter(|_| !quarantine.cluster.is_quarantined()) {
        moved.settle(&quarantine.registers, &quarantine.metadata, false)?;
    }

    loop {
        if quarantine.cluster.is_quarantined() {
            accepted(quarantine).await?;

            // Fetch the catalog. Otherwise the node would serve dropped keyspaces, and accept
            // revoked tokens.
            match settings::catch_up(quarantine, &quarantine.metadata).await {
                Ok(_) => {}
                Err(error) if error.is_final() => return Err(error),
                Err(error) => {
                    worker.failed(error);
                    worker.back_off().await;
                    continue;
                }
            }

            // A ticket that was redeemed before shows a stale disk. The members must then accept
            // the new generation first.
            if adopt_later_start_if_reused(quarantine, unproven.take()).await? {
                continue;
            }

            // Save the liveness record before serving: it allows this start's heartbeats.
            while !refresh_liveness(quarantine, worker).await {
                worker.back_off().await;
            }

            // End the quarantine, unless a refusal or an id conflict has arrived meanwhile.
            let accepted = quarantine
                .cluster
                .gossip()
                .with(|gossip| gossip.is_accepted());
            let is_in_doubt = quarantine.is_conflict() || quarantine.awaits_clocks();
            let is_member = quarantine.cluster.view().has_member(quarantine.me);
            let must_migrate = is_member && !migration::is_migrated(quarantine);
            if accepted && !is_in_doubt && !must_migrate {
                quarantine.cluster.set_quarantined(false);
            }
            continue;
        }

        // While the node serves: renew the liveness record, and retry a ticket whose keeper was
        // away.
        let idle = worker.resting();
        tokio::select! {
            biased;
            () = quarantine.cluster.quarantine_began() => continue,
            () = liveness_due(quarantine) => drop(idle),
        }
        if !refresh_liveness(quarantine, worker).await {
            worker.back_off().await;
        }
        adopt_later_start_if_reused(quarantine, None).await?;
    }
}

/// Asks the keepers of restart tickets whether another process has used this data directory, or a
/// copy of it. If so, the node continues as a later start, and `true` is returned.
///
/// # Errors
/// The same as those of [`adopt_later_start`].
async fn adopt_later_start_if_reused(
    quarantine: &Quarantine,
    clean_stop: Option<LastStop>,
) -> Result<bool, Error> {
    let mut is_reused = restart_ticket::prove_earlier_stop(quarantine).await;
    if let Some(LastStop { ticket, moved }) = clean_stop {
        let proof = restart_ticket::prove_positions(quarantine, ticket).await;
        is_reused |= proof == Proof::Reused;

        if let Some(moved) = moved {
            let is_redeemed = proof == Proof::Redeemed;
            moved.settle(&quarantine.registers, &quarantine.metadata, is_redeemed)?;
        }
    }
    if is_reused {
        let why = "another process has used it, or a copy of it, since its last clean stop";
        adopt_later_start(quarantine, 0, why.to_owned())?;
    }
    Ok(is_reused)
}

/// Waits until all members that can be reached have accepted this start.
///
/// # Errors
/// The same as those of [`adopt_later_start`].
async fn accepted(quarantine: &Quarantine) -> Result<(), Error> {
    let gossip = quarantine.cluster.gossip();
    loop {
        let unjudged = quarantine.unjudged.lock().take();
        if let Some(StaleEvidence { seen, why }) = unjudged {
            adopt_later_start(quarantine, seen, why)?;
        }

        let accepted = gossip.with(|gossip| {
            let accepted = gossip.is_accepted();
            if !accepted {
                gossip.introduce(Instant::now().into_std());
            }
            accepted
        });

        // Only a member can end a conflict. A clone that reaches none would serve its old data.
        let is_confirmed = accepted && gossip.with(|gossip| gossip.is_accepted_by_another());

        match quarantine.conflict_step(is_confirmed, quarantine.store.options().random_seed) {
            None if accepted && !quarantine.awaits_clocks() => return Ok(()),
            None => tokio::time::sleep(LOOK_EVERY).await,
            Some(Step::Ask(pause)) => tokio::time::sleep(pause).await,
            Some(Step::KeepSilent(pause)) => {
                gossip.with(|gossip| gossip.set_silent(true));
                tokio::time::sleep(pause).await;
                gossip.with(|gossip| gossip.set_silent(false));
            }
        }
    }
}

/// Handles a member that knows a live node with this node's id at another address. This node serves
/// no requests until the other one is silent.
pub(crate) fn on_conflict(quarantine: &Quarantine, said_by: &str) {
    let now = Instant::now();
    let mut known = quarantine.conflict.lock();
    match known.as_mut() {
        Some(conflict) => conflict.refused_at = conflict.refused_at.max(now),
        None => {
            tracing::info!(%said_by, "another live node may have this node's former address");
            *known = Some(Conflict {
                since: now,
                refused_at: now,
                silences: 0,
                is_told: false,
            });
        }
    }
    drop(known);
    quarantine.cluster.set_quarantined(true);
}

/// Handles evidence that the disk is stale: the node takes a generation above all earlier ones, as
/// if it had started again, and distrusts all its data. `seen` is the generation that a member
/// remembers, or 0 if that is unknown.
///
/// # Errors
/// [`Error::OlderDisk`] if the data directory is older than the grace time of tombstones, since it
/// would bring deleted keys back; or the failure of the store.
pub(crate) fn adopt_later_start(
    quarantine: &Quarantine,
    seen: u64,
    why: String,
) -> Result<(), Error> {
    let mut later_since = quarantine.later_since.lock();
    // Refusals of the previous generation may still arrive, and must not raise it once more.
    if later_since.is_some_and(|since| since.elapsed() < quarantine.gossip_interval) {
        return Ok(());
    }
    quarantine.cluster.set_quarantined(true);

    // Refuse a disk that is older than the grace time. Its age counts from when a member last
    // confirmed it as the newest. The refusal is final, so a wrong local clock must not cause it:
    // the decision waits until other clocks agree. `heard` includes this node's clock.
    let newest_at_ms = quarantine.last.newest_at_ms;
    let age = quarantine.before_start(newest_at_ms, quarantine.clock.machine_ms());
    if quarantine.has_age && age > quarantine.grace {
        let clock = quarantine.clock.check();
        if !clock.agrees() || clock.heard < 2 {
            tracing::debug!(%why, ?clock, "waiting for the clocks of other members to tell the age of the data directory");
            *quarantine.unjudged.lock() = Some(StaleEvidence { seen, why });

            // A restart loses the evidence. It must then treat the disk like a restored one.
            if !quarantine.is_doubt_saved.swap(true, Ordering::Relaxed) {
                saved_state::save_disk_loss(&quarantine.store, true)?;
                saved_state::save_full_refill(&quarantine.store)?;
                quarantine.store.void_positions()?;
            }
            return Ok(());
        }
        if let Err(error) = saved_state::save_stale_mark(&quarantine.store, &why) {
            tracing::error!(%error, "marking the data directory as stale failed");
        }
        return Err(Error::OlderDisk { why });
    }

    // Choose counters above all that a member can remember.
    let gossip = quarantine.cluster.gossip();
    let (generation, heartbeats) = gossip.with(|gossip| {
        let heartbeats = gossip.heartbeats(quarantine.me).unwrap_or_default();
        (gossip.local().generation, heartbeats)
    });
    let generation = generation.max(seen).saturating_add(LATER);
    let heartbeats = heartbeats.saturating_add(LATER);
    tracing::warn!(
        %why, generation,
        "data directory was emptied or is an older copy: all partitions are refilled"
    );

    // Give up the votes, the copies and the numbering of writes (the *positions*). The need for a
    // refill is saved before the generation: after a crash in between, the members would otherwise
    // accept a stale disk as complete.
    lost_votes::begin(&quarantine.registers)?;
    quarantine.metadata.catalog.demote();
    saved_state::save_full_refill(&quarantine.store)?;
    quarantine.store.raise_generation(generation)?;
    quarantine.store.void_positions()?;
    restart_ticket::drop_pending(&quarantine.store);

    let newest_at_ms = quarantine.latest.lock().record.newest_at_ms;
    let record = quarantine.next_record(heartbeats, quarantine.clock.machine_ms(), newest_at_ms);
    saved_state::save_liveness_blocking(&quarantine.store, record)?;

    // Only now do the members learn of the new generation.
    quarantine.cluster.begin_full_refill();
    gossip.with(|gossip: &mut Gossip| gossip.begin_again(generation, heartbeats))?;
    adopt_record(quarantine, record, false);
    *later_since = Some(Instant::now());
    Ok(())
}

/// Waits until the next liveness record is due: after an interval, or once another member accepts a
/// start that ran alone until then.
async fn liveness_due(quarantine: &Quarantine) {
    let due = Instant::now() + quarantine.note_every;
    let gossip = quarantine.cluster.gossip();
    while !quarantine.latest.lock().is_confirmed && Instant::now() < due {
        if gossip.with(|gossip| gossip.is_accepted_by_another()) {
            return;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    tokio::time::sleep_until(due).await;
}

/// Writes a liveness record, which allows further heartbeats if another member has accepted this
/// start. Returns whether it succeeded.
async fn refresh_liveness(quarantine: &Quarantine, worker: &Worker) -> bool {
    let (made, nodes, is_confirmed) = quarantine.cluster.gossip().with(|gossip| {
        let made = gossip.heartbeats(quarantine.me).unwrap_or_default();
        (made, gossip.memory(), gossip.is_accepted_by_another())
    });

    let at_ms = quarantine.clock.machine_ms();
    let record = if is_confirmed {
        quarantine.next_record(made, at_ms, at_ms)
    } else {
        let latest = quarantine.latest.lock().record;
        LivenessRecord { at_ms, ..latest }
    };

    let kept = saved_state::save_liveness(&quarantine.store, record, &nodes).await;
    match &kept {
        Ok(()) => adopt_record(quarantine, record, is_confirmed),
        Err(error) => worker.failed(format_args!("liveness not saved: {error}")),
    }
    kept.is_ok()
}

/// Allows the heartbeats of a liveness record that is saved. Later records continue from it.
fn adopt_record(quarantine: &Quarantine, record: LivenessRecord, is_confirmed: bool) {
    *quarantine.latest.lock() = Latest {
        record,
        is_confirmed,
    };
    allow_heartbeats(quarantine, record.heartbeats);
}

fn allow_heartbeats(quarantine: &Quarantine, upto: u64) {
    let gossip = quarantine.cluster.gossip();
    gossip.with(|gossip| gossip.allow_heartbeats(upto));
}
