//! The state of a Paxos acceptor for one name, which is also the message of each phase.
//!
//! | phase | the record that is sent has |
//! |---|---|
//! | prepare | a ballot |
//! | accept | a ballot, and a proposal under it |
//! | commit | a confirmed entry |
//!
//! An acceptor has one operation, the merge. It keeps the greater entry, the higher promise, and
//! the proposal with the higher ballot unless the entry supersedes it. An acceptor never refuses a
//! message: the proposer counts the answer as a vote only if the merged promise is its own ballot.
//!
//! Invariant: entry and promise never decrease. So records may be duplicated, reordered, and copied
//! between members.

use prost::Message;

/// The Paxos ballot of one attempt to change an entry. The higher ballot wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Ballot {
    /// Above every number that the proposer had seen; 0 for an entry that needs no vote.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// Tells attempts with the same number apart.
    #[prost(fixed64, tag = "2")]
    pub(crate) nonce: u64,
}

/// The value of a name. Of two confirmed entries the greater one wins: by rank, then by ballot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Entry {
    /// Counts the steps that are never undone: incarnations of a keyspace, the revocation of a
    /// token, or denials of a certificate and their ends.
    #[prost(uint64, tag = "1")]
    pub(crate) rank: u64,
    /// The ballot under which the entry was proposed.
    #[prost(message, required, tag = "2")]
    pub(crate) ballot: Ballot,
    /// Number of commands that have changed the entry.
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
    #[prost(string, optional, tag = "4")]
    pub(crate) value: Option<String>,
    /// The node that took the last command.
    #[prost(fixed64, tag = "5")]
    pub(crate) writer: u64,
    /// The ids of the last commands, the latest first. A proposer that retries looks for its id
    /// here, so that it applies no command twice.
    #[prost(fixed64, repeated, tag = "6")]
    pub(crate) commands: Vec<u64>,
    /// When it may be forgotten, in seconds since the Unix epoch.
    #[prost(uint64, optional, tag = "7")]
    pub(crate) kept_until_s: Option<u64>,
}

/// Number of commands that an entry remembers.
const COMMANDS_MAX: usize = 32;

impl Entry {
    /// Returns the entry that a command makes of this one, still without a ballot.
    pub(super) fn after(
        &self,
        command: u64,
        writer: u64,
        rank: u64,
        value: Option<String>,
    ) -> Self {
        let earlier = self.commands.iter().copied().take(COMMANDS_MAX - 1);
        Self {
            rank,
            version: self.version + 1,
            value,
            writer,
            commands: [command].into_iter().chain(earlier).collect(),
            ..Self::default()
        }
    }

    /// Returns whether `command` made the given version of this entry. Returns `None` if that
    /// version is too old to be remembered.
    pub(super) fn includes(&self, command: u64, version: u64) -> Option<bool> {
        let Some(back) = self.version.checked_sub(version) else {
            return Some(false);
        };
        Some(*self.commands.get(usize::try_from(back).ok()?)? == command)
    }
}

/// The confirmed entry of a name, and the votes for the next one.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CatalogRecord {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, required, tag = "2")]
    pub(crate) entry: Entry,
    /// The highest ballot that the member has seen. It grants no lower one.
    #[prost(message, required, tag = "3")]
    pub(super) promised: Ballot,
    /// The proposal with the highest ballot above that of `entry`. A majority may have accepted it.
    #[prost(message, optional, boxed, tag = "4")]
    pub(super) proposal: Option<Box<Entry>>,
}

impl CatalogRecord {
    /// The record of a confirmed entry.
    pub(crate) fn of(name: impl Into<String>, entry: Entry) -> Self {
        Self {
            name: name.into(),
            promised: entry.ballot,
            entry,
            proposal: None,
        }
    }

    /// Returns the prepare message (phase 1 of Paxos).
    pub(super) fn prepare(name: &str, promised: Ballot) -> Self {
        Self {
            promised,
            ..Self::of(name, Entry::default())
        }
    }

    /// Returns the accept message (phase 2 of Paxos).
    pub(super) fn propose(name: &str, proposal: Entry) -> Self {
        let promise = Self::prepare(name, proposal.ballot);
        Self {
            proposal: Some(proposal.into()),
            ..promise
        }
    }

    /// Adds what another record of the same name has.
    pub(super) fn merge(&mut self, other: Self) {
        if other.entry > self.entry {
            self.entry = other.entry;
        }
        self.promised = self.promised.max(other.promised);

        // The entry supersedes proposals up to its ballot. It also supersedes those of a lower
        // rank, which were made without knowing of a step that is never undone.
        let is_open = |proposal: &Entry| {
            proposal.ballot > self.entry.ballot && proposal.rank >= self.entry.rank
        };
        let proposals = self.proposal.take().into_iter().chain(other.proposal);
        let open = proposals.filter(|proposal| is_open(proposal));
        self.proposal = open.max_by_key(|proposal| proposal.ballot);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Two commands that each add their letter, on three members, with every message delivered to
    /// any majority or to fewer, and copies between members at any time.
    #[derive(Clone, Default)]
    struct World {
        members: [CatalogRecord; 3],
        /// For each command: the members that have granted its phase, and its proposal in phase 2.
        commands: [(BTreeSet<usize>, CatalogRecord, Option<Entry>); 2],
        confirmed: Vec<Entry>,
    }

    impl World {
        fn deliver(&mut self, command: usize, to: usize) {
            let ballot = Ballot {
                number: 1,
                nonce: command as u64,
            };
            let (granted, found, proposal) = &mut self.commands[command];
            let request = match proposal.clone() {
                None => CatalogRecord::prepare("", ballot),
                Some(proposal) => CatalogRecord::propose("", proposal),
            };
            self.members[to].merge(request);
            found.merge(self.members[to].clone());
            if self.members[to].promised != ballot || !granted.insert(to) || granted.len() != 2 {
                return;
            }
            if let Some(proposal) = proposal {
                self.members[to].merge(CatalogRecord::of("", proposal.clone()));
                return self.confirmed.push(proposal.clone());
            }
            let own = found
                .entry
                .after(command as u64, 0, 0, Some(command.to_string()));
            let next = found.proposal.clone().map_or(own, |open| *open);
            *granted = BTreeSet::new();
            *proposal = Some(Entry { ballot, ..next });
        }

        fn key(&self) -> String {
            format!("{:?}", (&self.members, &self.commands, &self.confirmed))
        }
    }

    #[test]
    fn in_no_interleaving_two_orders_are_confirmed_as_the_same_version() {
        let mut seen = BTreeSet::new();
        let mut open = vec![World::default()];
        let mut both = 0;
        while let Some(world) = open.pop() {
            if let [first, second] = &world.confirmed[..] {
                assert!(first.version != second.version || first.commands == second.commands);
                both += 1;
                continue;
            }
            for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
                let mut next = world.clone();
                match from {
                    // One direction stands for all: the members are alike.
                    2 => next.members[to].merge(world.members[(to + 1) % 3].clone()),
                    command => next.deliver(command, to),
                }
                if seen.insert(xxhash_rust::xxh3::xxh3_128(next.key().as_bytes())) {
                    open.push(next);
                }
            }
        }
        assert!(both > 0);
    }

    #[test]
    fn an_entry_tells_whether_an_order_made_it_until_it_has_forgotten() {
        let mut entry = Entry::default().after(7, 0, 0, None);
        assert_eq!(entry.includes(7, 2), Some(false));
        for other in 100..100 + COMMANDS_MAX as u64 {
            assert_eq!(
                (entry.includes(7, 1), entry.includes(8, 1)),
                (Some(true), Some(false))
            );
            entry = entry.after(other, 0, 0, None);
        }
        assert_eq!(entry.includes(7, 1), None);
    }
}
