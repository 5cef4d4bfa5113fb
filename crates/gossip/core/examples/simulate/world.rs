//! A cluster whose traffic and mistakes are counted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use dynamokv_gossip_core::{Event, Gossip};
use dynamokv_ring::NodeId;

use crate::support::{Cluster, SECOND, local, machine_of};

pub struct World {
    pub cluster: Cluster,
    /// The nodes that have marked each node as down now.
    accusers: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The node was paused or down a moment ago, so marking it as down is no mistake.
    excused_until: BTreeMap<NodeId, Instant>,
    counts: Counts,
}

/// Counters since [`World::reset_counts`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub bytes_per_node_second: f64,
    pub bytes_per_second_of_the_busiest: f64,
    pub messages_per_node_second: f64,
    pub message_bytes_max: usize,
    /// How often a running node was marked as down by a first observer, although it was neither
    /// paused nor just restarted.
    pub false_positives: u64,
    /// The same for nodes that were paused or just restarted.
    pub excused_accusations: u64,
}

impl World {
    /// Creates nodes 1 to `count`, which know the first three, in a network of a few racks.
    pub fn of(count: u64, seed: u64, loss_percent: u64) -> Self {
        let mut cluster = Cluster::new(seed);
        cluster.loss = loss_percent;
        cluster.delay_max = Duration::from_millis(20);
        // A machine that fails refuses no connections.
        cluster.refuses = false;
        let mut world = World {
            cluster,
            accusers: BTreeMap::new(),
            excused_until: BTreeMap::new(),
            counts: Counts::default(),
        };
        (1..=count).for_each(|id| world.boot(id));
        world
    }

    /// Starts or restarts a node.
    pub fn boot(&mut self, id: u64) {
        self.crash(id);
        let before = self.cluster.nodes.get(&NodeId(id));
        let generation = before.map_or(0, |node| node.local().generation) + 1;
        let node = machine_of(local(id, generation), &[1, 2, 3], self.cluster.now);
        self.cluster.add(node);
        self.excuse(id, Duration::ZERO);
    }

    pub fn crash(&mut self, id: u64) {
        self.cluster.crash(id);
        for accusers in self.accusers.values_mut() {
            accusers.remove(&NodeId(id));
        }
    }

    /// Pauses the process. Messages to it wait.
    pub fn pause(&mut self, id: u64, time: Duration) {
        let until = self.cluster.now + time;
        self.cluster.paused.insert(NodeId(id), until);
        self.excuse(id, time);
    }

    fn excuse(&mut self, id: u64, time: Duration) {
        let until = self.cluster.now + time + EXCUSED;
        self.excused_until.insert(NodeId(id), until);
    }

    /// Changes a node, which tells the others at once.
    pub fn change(&mut self, id: u64, change: impl FnOnce(&mut Gossip)) {
        change(self.cluster.node(id));
        self.cluster.gossip_now(NodeId(id));
    }

    /// Publishes a new fact of a node.
    pub fn publish(&mut self, id: u64, value: &str) {
        self.change(id, |node| {
            node.set_kv(FACT, value).unwrap();
        });
    }

    pub fn run(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while self.cluster.now < end {
            self.cluster.run(SECOND.min(end - self.cluster.now));
            self.judge();
        }
    }

    /// Counts the running nodes that others have marked as down.
    fn judge(&mut self) {
        for (observer, event) in std::mem::take(&mut self.cluster.events) {
            match event {
                Event::Up(id) => {
                    self.accusers.entry(id).or_default().remove(&observer);
                }
                Event::Down(id) => {
                    let accusers = self.accusers.entry(id).or_default();
                    accusers.insert(observer);
                    if accusers.len() > 1 || self.cluster.down.contains(&id) {
                        continue;
                    }
                    if self.excused_until[&id] >= self.cluster.now {
                        self.counts.excused_accusations += 1;
                    } else {
                        self.counts.false_positives += 1;
                    }
                }
                _ => {}
            }
        }
    }

    pub fn reset_counts(&mut self) {
        self.cluster.sent.clear();
        self.cluster.bytes_max = 0;
        self.counts = Counts::default();
    }

    /// Returns the counters of the last `time`.
    pub fn counts(&self, time: Duration) -> Counts {
        let seconds = time.as_secs_f64();
        let sent = self.cluster.sent.values();
        let node_seconds = self.cluster.up().len().max(1) as f64 * seconds;
        let bytes = sent.clone().map(|(_, bytes)| *bytes);
        Counts {
            bytes_per_node_second: bytes.clone().sum::<u64>() as f64 / node_seconds,
            bytes_per_second_of_the_busiest: bytes.max().unwrap_or(0) as f64 / seconds,
            messages_per_node_second: sent.map(|(messages, _)| *messages).sum::<u64>() as f64
                / node_seconds,
            message_bytes_max: self.cluster.bytes_max,
            ..self.counts
        }
    }
}

pub const FACT: &str = "fact";
/// A node that was paused is live again for a moment before all others can know: for so long, it
/// may still be marked as down.
const EXCUSED: Duration = Duration::from_secs(15);
