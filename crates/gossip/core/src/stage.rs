//! The stages by which a membership change moves requests from the current ring to the next one:
//! write to both rings, copy the old data, switch the reads, stop writing to the old ring.
//!
//! Invariant: in any two neighbouring stages, a node at one writes to the ring from which a node at
//! the other reads. [`ChangeProgress`](crate::ChangeProgress) keeps all nodes that close together.
//!
//! A node's *mark* names a change and the last stage of it that the node has entered.

use std::fmt;
use std::str::FromStr;

use dynamokv_ring::{ReadRing, WriteRings};

use crate::{ChangeId, Error, Result};

/// How far a node is with a membership change.
///
/// A node enters a stage only when every needed node has gossiped the one before, and only after it
/// has done the duty of the stage. Needed are the members of both rings, except those being
/// removed. A needed node that is down blocks the change, unless a majority has
/// [chosen](crate::Gossip::set_chosen) that change by consensus.
///
/// | stage        | needed of all | duty before entering                            | writes to | reads from |
/// |--------------|---------------|-------------------------------------------------|-----------|------------|
/// | (none)       |               |                                                 | current   | current    |
/// | `Announced`  |               | the change is durable on this node              | current   | current    |
/// | `Double`     | `Announced`   | new writes go to both rings, older ones ended   | both      | current    |
/// | `Streamed`   | `Double`      | all gained partitions were streamed             | both      | current    |
/// | `ReadNew`    | `Streamed`    | new reads use the next ring, older ones ended   | both      | next       |
/// | `SingleNew`  | `ReadNew`     | new writes use the next ring, older ones ended  | next      | next       |
/// | `Finished`   | `SingleNew`   | the next ring is durable as the current one     | next      | next       |
///
/// A joining node enters `Announced` only after all needed members of the current ring have. Until
/// then, a competing change whose proposer has a lower id may still win.
///
/// Nodes that wait for each other are at most one stage apart. So whatever ring one of them reads
/// from, the others write to it (a test below checks the table for this). After `Finished`, a cleanup
/// sends data that a node no longer owns to its owners and deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The node knows the change and has acknowledged it.
    Announced = 1,
    /// It writes to both rings, with W copies in each.
    Double = 2,
    /// It has all partitions that it gains.
    Streamed = 3,
    /// It reads from the next ring.
    ReadNew = 4,
    /// It writes to the next ring only.
    SingleNew = 5,
    /// The change is finished.
    Finished = 6,
}

impl Stage {
    /// All stages, in order.
    pub const ALL: [Stage; 6] = [
        Stage::Announced,
        Stage::Double,
        Stage::Streamed,
        Stage::ReadNew,
        Stage::SingleNew,
        Stage::Finished,
    ];

    /// Returns the stage after `stage`: the first one after `None`, and `None` after the last.
    pub fn after(stage: Option<Stage>) -> Option<Stage> {
        // Stages are numbered from 1, so the number of one is the index of the next.
        let entered = stage.map_or(0, |stage| stage as usize);
        Stage::ALL.get(entered).copied()
    }

    /// Returns the stage before, or `None` for the first.
    pub fn before(self) -> Option<Stage> {
        let index = (self as usize).checked_sub(2)?;
        Stage::ALL.get(index).copied()
    }

    /// Returns what a node does before it enters the stage.
    pub fn duty(self) -> &'static str {
        match self {
            Stage::Announced => "the change is durable on this node",
            Stage::Double => {
                "new writes go to both rings, with W copies in each; older operations have ended"
            }
            Stage::Streamed => "all gained partitions are here and synced",
            Stage::ReadNew => "new reads use the next ring; older ones have ended",
            Stage::SingleNew => "new writes use the next ring; older ones have ended",
            Stage::Finished => "the next ring is durable as the current one",
        }
    }

    /// Returns what holds in the whole cluster once a node is at the stage.
    pub fn invariant(self) -> &'static str {
        match self {
            Stage::Announced => "nothing yet",
            Stage::Double => {
                "no competing change can win, and requests that do not know of it are refused"
            }
            Stage::Streamed => "every write acknowledged from now on is on W replicas of each ring",
            Stage::ReadNew => "every acknowledged write is on W replicas of the next ring",
            Stage::SingleNew => "no node reads from the current ring",
            Stage::Finished => {
                "no node uses the old ring: a node may delete data that it no longer owns once \
                 the new replicas have it"
            }
        }
    }

    /// Returns the number of steps that the requests of a node at this stage have yet to take:
    /// writing to the next ring, and reading from it.
    pub fn lag(self) -> u8 {
        u8::from(self < Stage::Double) + u8::from(self < Stage::ReadNew)
    }

    /// Returns the earliest stage whose requests a replica at `stage` serves; `None` if senders
    /// need not know of the change. Stages with the same [lag](Self::lag) count as equal.
    ///
    /// That is the stage before its own, until the replica *seals* its stage, and so refuses
    /// senders that are behind it. It must seal `Double` before it sends data to a new owner.
    pub fn oldest_admitted(stage: Option<Stage>, is_sealed: bool) -> Option<Stage> {
        let before = stage?.before()?;
        if is_sealed { stage } else { Some(before) }
    }

    /// Returns the rings that a node at this stage writes to.
    pub fn writes_to(stage: Option<Stage>) -> WriteRings {
        match stage {
            None | Some(Stage::Announced) => WriteRings::Current,
            Some(Stage::Double | Stage::Streamed | Stage::ReadNew) => WriteRings::Both,
            Some(Stage::SingleNew | Stage::Finished) => WriteRings::Next,
        }
    }

    /// Returns the ring that a node at this stage reads from.
    pub fn reads_from(stage: Option<Stage>) -> ReadRing {
        match stage {
            None | Some(Stage::Announced | Stage::Double | Stage::Streamed) => ReadRing::Current,
            Some(Stage::ReadNew | Stage::SingleNew | Stage::Finished) => ReadRing::Next,
        }
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stage::Announced => "announced",
            Stage::Double => "double",
            Stage::Streamed => "streamed",
            Stage::ReadNew => "read-new",
            Stage::SingleNew => "single-new",
            Stage::Finished => "finished",
        })
    }
}

/// How far a node is with which change. It is gossiped under [`KEY_CHANGE`](crate::KEY_CHANGE) as
/// `number/proposer/stage`, and saved on disk.
///
/// ```
/// # use dynamokv_gossip_core::StageMark;
/// let mark: StageMark = "4/000000000000beef/2".parse().unwrap();
/// assert_eq!(mark.stage, dynamokv_gossip_core::Stage::Double);
/// assert_eq!(mark.to_string(), "4/000000000000beef/2");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StageMark {
    /// The change.
    pub change: ChangeId,
    /// The stage that the node has entered.
    pub stage: Stage,
}

impl StageMark {
    /// Returns the stage of `change` that a node with this mark is at. A node that is at a later
    /// change has finished this one.
    pub fn stage_of(&self, change: ChangeId) -> Option<Stage> {
        if self.change.number > change.number {
            Some(Stage::Finished)
        } else {
            (self.change == change).then_some(self.stage)
        }
    }
}

impl fmt::Display for StageMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.change, self.stage as u8)
    }
}

impl FromStr for StageMark {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let malformed = || Error::malformed("stage mark (number/proposer/stage)", text);
        let (change, stage) = text.rsplit_once('/').ok_or_else(malformed)?;
        let stage: usize = stage.parse().map_err(|_| malformed())?;
        let stage = stage.checked_sub(1).and_then(|index| Stage::ALL.get(index));
        Ok(StageMark {
            change: change.parse().map_err(|_| malformed())?,
            stage: *stage.ok_or_else(malformed)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamokv_ring::NodeId;

    fn stages() -> impl Iterator<Item = Option<Stage>> {
        std::iter::once(None).chain(Stage::ALL.map(Some))
    }

    #[test]
    fn every_node_writes_to_each_ring_that_is_read() {
        let stages: Vec<_> = stages().collect();
        let apart = stages.iter().zip(stages.iter().skip(1));
        let pairs = apart.flat_map(|(a, b)| [(*a, *a), (*a, *b), (*b, *a), (*b, *b)]);
        for (reader, writer) in pairs {
            let seen = match (Stage::reads_from(reader), Stage::writes_to(writer)) {
                (_, WriteRings::Both) => true,
                (ReadRing::Current, writes) => writes == WriteRings::Current,
                (ReadRing::Next, writes) => writes == WriteRings::Next,
            };
            assert!(seen, "{reader:?} reads what {writer:?} does not write");
        }
    }

    #[test]
    fn rings_of_each_stage_match_the_table() {
        let rows: Vec<_> = stages()
            .map(|stage| (Stage::writes_to(stage), Stage::reads_from(stage)))
            .collect();
        let expected = [
            (WriteRings::Current, ReadRing::Current),
            (WriteRings::Current, ReadRing::Current),
            (WriteRings::Both, ReadRing::Current),
            (WriteRings::Both, ReadRing::Current),
            (WriteRings::Both, ReadRing::Next),
            (WriteRings::Next, ReadRing::Next),
            (WriteRings::Next, ReadRing::Next),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn stages_follow_each_other() {
        for stage in Stage::ALL {
            assert_eq!(Stage::after(stage.before()), Some(stage));
        }
        assert_eq!(Stage::after(Some(Stage::Finished)), None);
    }

    #[test]
    fn marks_round_trip_and_invalid_ones_are_refused() {
        for stage in Stage::ALL {
            let change = ChangeId {
                number: 12,
                proposer: NodeId(3),
            };
            let mark = StageMark { change, stage };
            assert_eq!(mark.to_string().parse(), Ok(mark));
        }
        let id = NodeId(3);
        for text in [
            "",
            "1",
            "1/2",
            &format!("1/{id}/0"),
            &format!("1/{id}/7"),
            &format!("x/{id}/1"),
        ] {
            assert!(text.parse::<StageMark>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_mark_of_a_later_change_means_finished() {
        let id = |number, proposer| ChangeId {
            number,
            proposer: NodeId(proposer),
        };
        let mark = StageMark {
            change: id(5, 1),
            stage: Stage::Double,
        };
        assert_eq!(mark.stage_of(id(5, 1)), Some(Stage::Double));
        assert_eq!(mark.stage_of(id(4, 9)), Some(Stage::Finished));
        assert_eq!(mark.stage_of(id(5, 2)), None);
        assert_eq!(mark.stage_of(id(6, 1)), None);
    }
}
