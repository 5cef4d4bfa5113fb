//! A quorum read of whole partitions as a pure state machine: events in, requests out.
//!
//! It asks the first R *owners* (replicas) of each partition, and one more whenever a node fails or
//! is slow (a hedge). A node gets one request, an *ask*, for all partitions for which it is needed
//! at that time. The caller merges the answers, so they may be of any type.

use std::collections::BTreeMap;

use dynamokv_ring::{NodeId, PartitionId};

use crate::{Answer, AnswerKind};

/// A request that the caller must send.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanAsk {
    /// Identifies the request in [`ScanOp::on_reply`].
    pub number: usize,
    /// The node to ask.
    pub node: NodeId,
    /// The partitions that it should read, in the order of the scan; at least one.
    pub partitions: Vec<PartitionId>,
    /// Whether the node is asked as a fallback, for what it holds for the owners.
    pub as_fallback: bool,
}

impl ScanAsk {
    /// Creates the only request to a node for a range within one partition. Its number is 0.
    pub fn of_range(node: NodeId, partition: PartitionId, as_fallback: bool) -> Self {
        Self {
            number: 0,
            node,
            partitions: vec![partition],
            as_fallback,
        }
    }
}

/// Outcome of a scan in which at least the first partition has a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scanned<A> {
    /// R.
    pub quorum: usize,
    /// How many partitions, from the first on, have R answers. The others need another scan: a node
    /// that has failed for many partitions may still answer for some of them.
    pub partitions: usize,
    /// All answers, each with its request.
    pub answers: Vec<(ScanAsk, A)>,
}

#[derive(Debug, Clone)]
struct Partition {
    id: PartitionId,
    owners: Vec<NodeId>,
    /// The numbers of the requests to the first owners.
    asked: Vec<usize>,
}

/// One scan. O(partitions x N) for each event.
#[derive(Debug, Clone)]
pub struct ScanOp<A> {
    partitions: Vec<Partition>,
    quorum: usize,
    /// How often a node was reported slow. Each time allows one more open request for a partition.
    hedges: usize,
    leader: Option<NodeId>,
    /// Each request, and its result unless it is pending.
    asks: Vec<(ScanAsk, Option<Result<A, String>>)>,
    /// The number of requests that `poll_ask` has returned.
    polled: usize,
}

impl<A> ScanOp<A> {
    /// Starts a scan with R = `quorum`. Each partition comes with its owners, in the order in which
    /// they are asked.
    ///
    /// Where `leader` is the first owner, the others are asked after it has answered or is slow.
    /// They then need not send what it has.
    pub fn new(
        partitions: impl IntoIterator<Item = (PartitionId, Vec<NodeId>)>,
        quorum: usize,
        leader: Option<NodeId>,
    ) -> Self {
        let partitions = partitions.into_iter().map(|(id, owners)| Partition {
            id,
            owners,
            asked: Vec::new(),
        });
        let mut op = Self {
            partitions: partitions.collect(),
            quorum,
            hedges: 0,
            leader,
            asks: Vec::new(),
            polled: 0,
        };
        op.proceed();
        op
    }

    /// Reports the answer to a request, or its failure.
    pub fn on_reply(&mut self, number: usize, result: Result<A, String>) {
        if let Some((_, pending @ None)) = self.asks.get_mut(number) {
            *pending = Some(result);
            self.proceed();
        }
    }

    /// Reports that a node is slow. Each partition without a quorum asks one more owner.
    pub fn on_slow(&mut self) {
        self.hedges += 1;
        self.proceed();
    }

    /// Returns the next request to send; `None` if there is none.
    pub fn poll_ask(&mut self) -> Option<ScanAsk> {
        let (ask, _) = self.asks.get(self.polled)?;
        self.polled += 1;
        Some(ask.clone())
    }

    /// Returns the answer of a node, if one has come.
    pub fn answer_of(&self, node: NodeId) -> Option<&A> {
        let mut asks = self.asks.iter().filter(|(ask, _)| ask.node == node);
        asks.find_map(|(_, result)| result.as_ref()?.as_ref().ok())
    }

    /// Returns whether no further answer can improve the outcome.
    pub fn is_finished(&self) -> bool {
        let lacking = self.partitions.get(self.complete());
        lacking.is_none_or(|partition| self.count(partition).1 == 0)
    }

    /// Ends the scan, when it is finished or its time is over.
    ///
    /// # Errors
    /// What the owners of the first partition have answered, if that is no quorum.
    pub fn finish(self) -> Result<Scanned<A>, Vec<Answer>> {
        let partitions = self.complete();
        if partitions == 0 {
            let asked = self
                .partitions
                .iter()
                .take(1)
                .flat_map(|first| &first.asked);
            return Err(asked.map(|number| self.describe(*number)).collect());
        }
        let asks = self.asks.into_iter();
        let answers = asks.filter_map(|(ask, result)| Some((ask, result?.ok()?)));
        Ok(Scanned {
            quorum: self.quorum,
            partitions,
            answers: answers.collect(),
        })
    }

    /// Creates the requests that are needed now, one for each node.
    fn proceed(&mut self) {
        let mut numbers: BTreeMap<NodeId, usize> = BTreeMap::new();
        for at in 0..self.partitions.len() {
            while let Some(node) = self.next_owner(&self.partitions[at]) {
                let number = *numbers.entry(node).or_insert_with(|| {
                    let number = self.asks.len();
                    let partitions = Vec::new();
                    self.asks.push((
                        ScanAsk {
                            number,
                            node,
                            partitions,
                            as_fallback: false,
                        },
                        None,
                    ));
                    number
                });
                self.asks[number].0.partitions.push(self.partitions[at].id);
                self.partitions[at].asked.push(number);
            }
        }
    }

    /// Returns the owner that a partition must ask now, if any.
    fn next_owner(&self, partition: &Partition) -> Option<NodeId> {
        let (answered, pending) = self.count(partition);
        let is_led = partition.owners.first() == self.leader.as_ref();
        let waits = is_led && self.hedges == 0 && (partition.asked.len(), pending) == (1, 1);
        let lacks = answered < self.quorum && answered + pending < self.quorum + self.hedges;
        let next = partition.owners.get(partition.asked.len());
        next.copied().filter(|_| lacks && !waits)
    }

    /// Returns the numbers of answered and of pending requests.
    fn count(&self, partition: &Partition) -> (usize, usize) {
        let results = partition.asked.iter().map(|number| &self.asks[*number].1);
        let answered = results.clone().flatten().flatten().count();
        (answered, results.filter(|result| result.is_none()).count())
    }

    /// Returns how many partitions, from the first on, have a quorum.
    fn complete(&self) -> usize {
        let has_quorum = |partition: &&Partition| self.count(partition).0 >= self.quorum;
        self.partitions.iter().take_while(has_quorum).count()
    }

    fn describe(&self, number: usize) -> Answer {
        let (ScanAsk { node, .. }, result) = &self.asks[number];
        let kind = match result {
            Some(Ok(_)) => AnswerKind::Replica,
            Some(Err(reason)) => AnswerKind::Failed(reason.clone()),
            None => AnswerKind::Silent,
        };
        Answer { node: *node, kind }
    }
}
