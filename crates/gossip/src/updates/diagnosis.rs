//! Decides which `Problem`s the stream of updates reports. It tells lasting faults from passing
//! ones, such as the refusals that follow a restart, and reports each once.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::{Event, Gossip, NodeId, Problem, Refusal};

/// The problems that one reader of updates has seen.
#[derive(Default)]
pub(crate) struct Diagnosis {
    /// The seeds, without this node.
    seeds: Vec<String>,
    /// Whether this node raises its *generation* (the number of its start) by itself. A refusal as
    /// `LostMemory`, which says that the generation has gone back, then passes.
    renews_generation: bool,
    /// When the seeds count as silent. `None` while there are peers.
    silent_at: Option<Instant>,
    reported_silence: bool,
    reported_full: bool,
    reported_transport: bool,
    /// The latest reported refusal of each address.
    refusals: BTreeMap<String, Refusal>,
    /// The first and the latest time that this node was refused for its id.
    id_refused: Option<(Instant, Instant)>,
    /// Since when a second address claims an id. `None` once that is reported.
    claims: BTreeMap<(NodeId, String), Option<Instant>>,
}

impl Diagnosis {
    pub(crate) fn of_discovery(seeds: Vec<String>) -> Self {
        Diagnosis {
            seeds,
            renews_generation: true,
            ..Diagnosis::default()
        }
    }

    /// Forgets what was reported, so that a problem that returns is reported again.
    pub(super) fn peer_came_up(&mut self) {
        self.silent_at = None;
        self.reported_silence = false;
        self.reported_full = false;
        self.reported_transport = false;
        self.refusals.clear();
        self.id_refused = None;
    }

    /// Returns the problem that an event shows, unless it is reported already or may pass.
    pub(super) fn judge(&mut self, gossip: &Gossip, event: Event, now: Instant) -> Option<Problem> {
        match event {
            Event::Refused { address, refusal } => self.refused(gossip, address, refusal, now),
            Event::TableFull { ignored } if !self.reported_full => {
                self.reported_full = true;
                Some(Problem::TableFull { ignored })
            }
            _ => None,
        }
    }

    /// Records a problem of the transport, and returns whether to report it.
    pub(super) fn note_transport_problem(&mut self) -> bool {
        !std::mem::replace(&mut self.reported_transport, true)
    }

    /// Returns the problems that have lasted long enough by now.
    pub(super) fn due(&mut self, gossip: &Gossip, now: Instant) -> Vec<Problem> {
        let mut problems = self.duplicates(gossip, now);
        problems.extend(self.silence(gossip, now));
        problems
    }

    /// Returns the problem that a refusal shows, unless it may pass or is reported already.
    fn refused(
        &mut self,
        gossip: &Gossip,
        address: String,
        refusal: Refusal,
        now: Instant,
    ) -> Option<Problem> {
        let restart = gossip.config().interval * RESTART_INTERVALS;
        // A refusal shows that a node answers, so the seeds do not count as silent.
        self.silent_at = Some(now + restart);

        let may_pass = match refusal {
            Refusal::LostMemory => self.renews_generation && gossip.local().generation < u64::MAX,
            Refusal::IdConflict => {
                // After a restart at a new address, peers refuse the id until they notice that the
                // old process is gone. So only refusals that outlast that are reported. The time
                // counts anew if this node has peers and the last refusal is long ago.
                let lasts = |(_, latest): &_| is_alone(gossip) || now - *latest < restart;
                let (first, _) = self.id_refused.filter(lasts).unwrap_or((now, now));
                self.id_refused = Some((first, now));
                now - first < restart
            }
            _ => false,
        };

        if may_pass || self.refusals.get(&address) == Some(&refusal) {
            return None;
        }
        if self.refusals.len() >= REFUSALS_MAX {
            self.refusals.pop_first();
        }
        self.refusals.insert(address.clone(), refusal);

        if refusal == Refusal::IdConflict {
            let name = gossip.local().profile.name.clone();
            return Some(Problem::NameInUse { name, address });
        }
        let mut profiles = gossip.members().map(|state| &state.profile);
        let peer = profiles.find(|profile| profile.address == address);
        Some(Problem::Refused {
            name: peer.map(|profile| profile.name.clone()),
            address,
            refusal,
        })
    }

    /// Returns a problem, once, if this node has been alone for long and no seed has answered.
    fn silence(&mut self, gossip: &Gossip, now: Instant) -> Option<Problem> {
        if !is_alone(gossip) {
            self.silent_at = None;
            return None;
        }
        let timeout = gossip.config().interval * SILENCE_INTERVALS;
        let silent_at = *self.silent_at.get_or_insert(now + timeout);
        if now < silent_at || self.reported_silence || self.seeds.is_empty() {
            return None;
        }
        self.reported_silence = true;
        let seeds = self.seeds.clone();
        Some(Problem::NoSeedAnswers { seeds })
    }

    /// Returns a problem for each id that a second address has claimed for longer than a restart
    /// takes.
    fn duplicates(&mut self, gossip: &Gossip, now: Instant) -> Vec<Problem> {
        let restart = gossip.config().interval * RESTART_INTERVALS;
        let mut before = std::mem::take(&mut self.claims);
        let mut problems = Vec::new();
        // `conflicts` lists the ids that a second address has claimed within the given time.
        for (id, other) in gossip.conflicts(restart) {
            let claim = (id, other.to_owned());
            let mut since = before.remove(&claim).unwrap_or(Some(now));
            // Only a claim that is repeated after the time of a restart counts.
            let overdue = since.and_then(|since| now.checked_duration_since(since + restart));
            if let Some(overdue) = overdue
                && gossip.conflicts(overdue).any(|late| late == (id, other))
                && let Some(known) = gossip.member(id)
            {
                since = None;
                problems.push(Problem::DuplicateName {
                    name: known.profile.name.clone(),
                    known: known.profile.address.clone(),
                    other: other.to_owned(),
                });
            }
            self.claims.insert(claim, since);
        }
        problems
    }
}

fn is_alone(gossip: &Gossip) -> bool {
    gossip.live_count() <= 1
}

const SILENCE_INTERVALS: u32 = 10;
/// Longer than the peers need to notice a crash, until which they refuse the id at a new address.
const RESTART_INTERVALS: u32 = 20;
const REFUSALS_MAX: usize = 1024;
