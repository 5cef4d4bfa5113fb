//! Gossiping nodes in virtual time, at one round a minute. Node 0 is the seed.

use std::time::{Duration, Instant};

use dynamokv_gossip_core::{Config, Gossip, LocalNode};
use dynamokv_ring::NodeId;

const MINUTE: Duration = Duration::from_secs(60);

pub struct Peers {
    pub nodes: Vec<Gossip>,
    now: Instant,
}

impl Peers {
    /// Returns nodes that know each other.
    pub fn met(count: u64) -> Self {
        let now = Instant::now();
        let node = |id| {
            let config = Config::new("x").with_interval(MINUTE);
            let local = LocalNode::new(NodeId(id), 1, format!("n:{id}"));
            Gossip::new(config, local, vec!["n:0".into()], id, now).unwrap()
        };

        let nodes = (0..count).map(node).collect();
        let mut peers = Self { nodes, now };
        peers.run(20, |_, _| true);
        peers
    }

    pub fn run(&mut self, minutes: u32, is_linked: impl Fn(usize, usize) -> bool) {
        for _ in 0..minutes {
            self.now += MINUTE;
            for from in 0..self.nodes.len() {
                for outgoing in self.nodes[from].tick(self.now) {
                    let mut ends = [outgoing.to[2..].parse().unwrap(), from];
                    let mut message = is_linked(from, ends[0]).then_some(outgoing.message);
                    while let Some(next) = message {
                        message = self.nodes[ends[0]].handle(self.now, next).ok().flatten();
                        ends.reverse();
                    }
                }
            }
        }
    }
}
