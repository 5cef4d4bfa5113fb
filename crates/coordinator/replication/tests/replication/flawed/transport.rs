use std::time::Duration;

use dynamokv_replication::batch::{Stream, each};
use dynamokv_replication::testing::check_transport;
use dynamokv_replication::{
    FixedMembership, Found, Hinted, MemoryStore, NodeId, Read, Refusal, Replica, ReplicaError,
    Transport, Write,
};
use futures_util::StreamExt;

use super::run;
use crate::conformance::{KEYS, hinted, values};
use crate::flaws::assert_each_fails;
use crate::support::{Set, members};
use Flaw::*;

const ABSENT: NodeId = NodeId(99);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    Sound,
    AnswersAWriteWithoutSendingIt,
    LosesTheValueOfAnAnswer,
    TakesNoValueForAnEmptyOne,
    LosesHintFor,
    LosesHintForInAList,
    LosesHeld,
    LosesTheReceiverOfAWrite,
    LosesTheReceiverOfARead,
    LosesTheReceiverInAList,
    ReplacesTheCluster,
    LosesTheChangeNumberOfAWrite,
    LosesTheChangeNumberOfARead,
    TakesARefusalForAFailure,
    LosesTheChangeOfAStaleRing,
    MixesUpTheResultsOfWrites,
    MixesUpTheAnswersOfReads,
    TakesAnAbsentNodeForAFailedOne,
}

/// A transport that reaches one replica.
struct Flawed {
    flaw: Flaw,
    replica: Replica<Hinted<MemoryStore<u64, Set>>, FixedMembership>,
}

impl Flawed {
    fn reach(&self, node: NodeId) -> Result<(), ReplicaError> {
        match self.flaw {
            _ if node != ABSENT => Ok(()),
            TakesAnAbsentNodeForAFailedOne => Err(ReplicaError::Failed("absent".into())),
            _ => Err(ReplicaError::Unreachable("absent".into())),
        }
    }

    fn pass_on(&self, error: ReplicaError) -> ReplicaError {
        let stale = |required| ReplicaError::from(Refusal::StaleRing { required });
        match self.flaw {
            TakesARefusalForAFailure => ReplicaError::Failed(error.to_string()),
            LosesTheChangeOfAStaleRing if error == stale(1) => stale(0),
            _ => error,
        }
    }

    /// Swaps the first two indexes of a list, if this transport has `flaw`.
    fn index(&self, flaw: Flaw, at: usize) -> usize {
        at ^ usize::from(self.flaw == flaw && at < 2)
    }
}

impl Transport<u64, Set> for Flawed {
    async fn write(
        &self,
        to: NodeId,
        mut write: Write<u64, Set>,
        _: Duration,
    ) -> Result<(), ReplicaError> {
        self.reach(to)?;
        match self.flaw {
            AnswersAWriteWithoutSendingIt => return Ok(()),
            LosesHintFor => write.hint_for = None,
            LosesTheReceiverOfAWrite => write.to = None,
            ReplacesTheCluster => write.fence.cluster = self.replica.view().fence.cluster,
            LosesTheChangeNumberOfAWrite => write.fence.number = 0,
            _ => {}
        }

        let result = self.replica.write(write).await;
        result.map_err(|error| self.pass_on(error))
    }

    async fn read(
        &self,
        to: NodeId,
        mut read: Read<u64>,
        _: Duration,
    ) -> Result<Found<Set>, ReplicaError> {
        self.reach(to)?;
        match self.flaw {
            LosesTheReceiverOfARead => read.to = None,
            LosesTheChangeNumberOfARead => read.fence.number = 0,
            _ => {}
        }

        let mut found = self.replica.read(read.as_ref());
        if let Ok(Found::Copy { value, held, .. }) = &mut found {
            match self.flaw {
                LosesTheValueOfAnAnswer => *value = None,
                TakesNoValueForAnEmptyOne => *value = Some(value.take().unwrap_or_default()),
                LosesHeld => *held = false,
                _ => {}
            }
        }
        found.map_err(|error| self.pass_on(error))
    }

    fn write_all(
        &self,
        to: NodeId,
        writes: impl ExactSizeIterator<Item = (Write<u64, Set>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<(), ReplicaError>)> + Send {
        let writes = writes.map(move |(mut write, limit)| {
            match self.flaw {
                LosesHintForInAList => write.hint_for = None,
                LosesTheReceiverInAList => write.to = None,
                _ => {}
            }
            self.write(to, write, limit)
        });
        each(writes).map(|(at, result)| (self.index(MixesUpTheResultsOfWrites, at), result))
    }

    fn read_all(
        &self,
        to: NodeId,
        reads: impl ExactSizeIterator<Item = (Read<u64>, Duration)>,
    ) -> impl Stream<Item = (usize, Result<Found<Set>, ReplicaError>)> + Send {
        let reads = reads.map(move |(read, limit)| self.read(to, read, limit));
        each(reads).map(|(at, answer)| (self.index(MixesUpTheAnswersOfReads, at), answer))
    }
}

#[test]
fn the_suite_fails_each_flaw() {
    let check = |flaw| {
        let replica = Replica::new(hinted(), members(0, 3).into());
        let flawed = Flawed { flaw, replica };
        run(check_transport(
            &flawed,
            &flawed.replica,
            ABSENT,
            &KEYS,
            &values(),
        ));
    };
    check(Sound);

    let flaws = [
        (AnswersAWriteWithoutSendingIt, "stored when it is answered"),
        (LosesTheValueOfAnAnswer, "must return the replica's answer"),
        (TakesNoValueForAnEmptyOne, "must stay unknown"),
        (LosesHintFor, "`hint_for` and `held` must arrive"),
        (LosesHintForInAList, "`hint_for` must arrive in a list"),
        (LosesHeld, "`hint_for` and `held` must arrive"),
        (LosesTheReceiverOfAWrite, "`to` must arrive"),
        (LosesTheReceiverOfARead, "`to` must arrive"),
        (LosesTheReceiverInAList, "`to` must arrive"),
        (ReplacesTheCluster, "a refusal must arrive as it is"),
        (LosesTheChangeNumberOfAWrite, "a stale ring must be refused"),
        (LosesTheChangeNumberOfARead, "a stale ring must be refused"),
        (TakesARefusalForAFailure, "a refusal must arrive as it is"),
        (LosesTheChangeOfAStaleRing, "a stale ring must be refused"),
        (MixesUpTheResultsOfWrites, "must have its own result"),
        (MixesUpTheAnswersOfReads, "must have its own answer"),
        (TakesAnAbsentNodeForAFailedOne, "`Unreachable` or `Lost`"),
    ];
    assert_each_fails(&flaws, check);
}
