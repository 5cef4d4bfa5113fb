//! Every interleaving of answers, failures, hedges and the deadline of a scan.

use std::collections::BTreeSet;

use dynamokv_quorum::{AnswerKind, ScanAsk, ScanOp};
use dynamokv_ring::{NodeId, PartitionId};

const OWNERS: [[u64; 3]; 2] = [[1, 2, 3], [2, 3, 4]];

#[derive(Clone, Debug)]
struct World {
    /// An answer is the number of its request.
    op: ScanOp<usize>,
    quorum: usize,
    leader: Option<NodeId>,
    /// Each request, and whether it has succeeded, unless it is pending.
    asks: Vec<(ScanAsk, Option<bool>)>,
    hedges: usize,
}

impl World {
    fn asks_of(&self, partition: usize) -> impl Iterator<Item = &(ScanAsk, Option<bool>)> {
        let id = PartitionId(partition as u32);
        let asks = self.asks.iter();
        asks.filter(move |(ask, _)| ask.partitions.contains(&id))
    }

    fn count(&self, partition: usize, result: Option<bool>) -> usize {
        let asks = self.asks_of(partition);
        asks.filter(|(_, is)| *is == result).count()
    }

    fn complete(&self) -> usize {
        let has_quorum = |partition: &usize| self.count(*partition, Some(true)) >= self.quorum;
        (0..OWNERS.len()).take_while(has_quorum).count()
    }

    fn send(&mut self) {
        let before = self.asks.len();
        while let Some(ask) = self.op.poll_ask() {
            let mut sent = self.asks[before..].iter();
            assert!(sent.all(|(sent, _)| sent.node != ask.node), "two at once");
            assert!(!ask.partitions.is_empty() && ask.partitions.is_sorted());
            for id in &ask.partitions {
                assert!(self.count(id.0 as usize, Some(true)) < self.quorum);
            }
            self.asks.push((ask, None));
        }
    }

    fn check_asks(&self) {
        for (partition, owners) in OWNERS.into_iter().enumerate() {
            let asked = self.asks_of(partition).map(|(ask, _)| ask.node.0);
            let asked: Vec<u64> = asked.collect();
            let first = &owners[..asked.len()];
            assert!(first.iter().all(|owner| asked.contains(owner)), "{asked:?}");
            let [answered, failed] = [true, false].map(|is| self.count(partition, Some(is)));
            let wanted = (self.quorum + self.hedges + failed).min(owners.len());
            if self.leader == Some(NodeId(owners[0])) && answered + failed + self.hedges == 0 {
                assert_eq!(asked.len(), 1, "the others wait for the leader");
            } else if answered < self.quorum {
                assert_eq!(asked.len(), wanted);
            }
        }
    }

    /// Checks the outcome if the time is over now.
    fn check_outcome(&self) {
        match self.op.clone().finish() {
            Ok(scanned) => {
                assert!(scanned.partitions > 0);
                assert_eq!(scanned.partitions, self.complete());
                let answered = self.asks.iter().filter(|(_, is)| *is == Some(true));
                let answered = answered.map(|(ask, _)| (ask.clone(), ask.number));
                assert_eq!(scanned.answers, Vec::from_iter(answered));
            }
            Err(answers) => {
                assert_eq!(self.complete(), 0);
                assert_eq!(answers.len(), self.asks_of(0).count());
                for (ask, result) in self.asks_of(0) {
                    let kind = match result {
                        Some(true) => AnswerKind::Replica,
                        Some(false) => AnswerKind::Failed("refused".to_owned()),
                        None => AnswerKind::Silent,
                    };
                    let answer = answers.iter().find(|answer| answer.node == ask.node);
                    assert_eq!(answer.unwrap().kind, kind);
                }
            }
        }
    }

    /// `seen` has the states, since many orders of events lead to the same one.
    fn explore(mut self, seen: &mut BTreeSet<String>) {
        self.send();
        if !seen.insert(format!("{self:?}")) {
            return;
        }

        self.check_asks();
        self.check_outcome();
        let complete = self.complete();
        let is_open = complete < OWNERS.len() && self.count(complete, None) > 0;
        assert_eq!(self.op.is_finished(), !is_open);
        if !is_open {
            return;
        }
        for (at, (ask, _)) in self
            .asks
            .iter()
            .enumerate()
            .filter(|(_, ask)| ask.1.is_none())
        {
            for result in [Ok(ask.number), Err("refused".to_owned())] {
                let mut next = self.clone();
                next.asks[at].1 = Some(result.is_ok());
                next.op.on_reply(ask.number, result);
                // A second reply to a request has no effect.
                next.op.on_reply(ask.number, Ok(usize::MAX));
                next.explore(seen);
            }
        }
        if self.hedges < 2 {
            self.hedges += 1;
            self.op.on_slow();
            self.explore(seen);
        }
    }
}

#[test]
fn every_interleaving_asks_the_fewest_owners_and_returns_the_partitions_with_a_quorum() {
    let mut seen = BTreeSet::new();
    for quorum in 1..=3 {
        for leader in [None, Some(NodeId(1))] {
            let owners = OWNERS.map(|owners| owners.map(NodeId).to_vec());
            let world = World {
                op: ScanOp::new((0..).map(PartitionId).zip(owners), quorum, leader),
                quorum,
                leader,
                asks: Vec::new(),
                hedges: 0,
            };
            world.explore(&mut seen);
        }
    }

    let states = seen.len();
    assert!(states > 1_000, "only {states} states were explored");
}
