//! The scenarios: each creates a cluster, waits until all nodes know each other, and then causes
//! one event.

use std::time::Duration;

use dynamokv_gossip_core::{Gossip, Status};
use dynamokv_ring::NodeId;

use crate::world::{Counts, FACT, World};

/// Size and conditions of a run.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    pub nodes: u64,
    pub loss_percent: u64,
    pub seed: u64,
    /// How often a scenario with a single event is repeated in one cluster.
    pub repeats: u64,
    /// Virtual time in which false positives are counted.
    pub watch: Duration,
}

/// How fast an event has spread: seconds until half, 99 % and all of the nodes were reached; `None`
/// if that took too long.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spread {
    pub half: Option<f64>,
    pub most: Option<f64>,
    pub all: Option<f64>,
}

/// Live nodes that were marked as down.
#[derive(Clone, Copy, Debug)]
pub struct Accused {
    pub node_hours: f64,
    pub counts: Counts,
}

/// One node publishes a new fact. Returns the slowest of the repeats.
pub fn fact(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    slowest(scale, |repeat| {
        let writer = 1 + world.cluster.below(scale.nodes);
        let value = repeat.to_string();
        let phase = Duration::from_millis(world.cluster.below(1000));
        world.run(phase);
        world.publish(writer, &value);
        follow(&mut world, |node| {
            node.kv(NodeId(writer), FACT) == Some(&value)
        })
    })
}

/// A node joins. Ends when all others know it.
pub fn join(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    slowest(scale, |repeat| {
        let newcomer = scale.nodes + repeat;
        world.boot(newcomer);
        follow(&mut world, |node| node.is_live(NodeId(newcomer)))
    })
}

/// A node leaves. Ends when all others know.
pub fn leave(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    slowest(scale, |repeat| {
        let leaver = NodeId(scale.nodes + 1 - repeat);
        world.change(leaver.0, |node| node.set_status(Status::Left).unwrap());
        let spread = follow(&mut world, |node| {
            node.id() == leaver || node.member(leaver).is_none()
        });
        // The process ends, since it would not learn of later leaves.
        world.crash(leaver.0);
        spread
    })
}

/// A node crashes. Ends when all others have marked it as down.
pub fn crash(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    slowest(scale, |repeat| {
        let victim = scale.nodes + 1 - repeat;
        world.crash(victim);
        follow(&mut world, |node| !node.is_live(NodeId(victim)))
    })
}

/// A network partition splits the cluster into halves for two minutes. Ends when all nodes count as
/// live everywhere again.
pub fn partition(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    let half = (1..=scale.nodes / 2).map(|id| (NodeId(id), 1));
    world.cluster.island.extend(half);
    world.run(Duration::from_secs(60));
    world.publish(1, "7");
    world.run(Duration::from_secs(60));
    world.cluster.island.clear();
    let nodes = scale.nodes as usize;
    follow(&mut world, |node| {
        node.kv(NodeId(1), FACT) == Some("7") && node.live_count() == nodes
    })
}

/// All nodes restart within ten seconds. Ends when all know each other again.
pub fn mass_restart(scale: Scale) -> Spread {
    let mut world = at_rest(scale);
    let pause = Duration::from_secs(10) / scale.nodes as u32;
    for id in 1..=scale.nodes {
        world.boot(id);
        world.run(pause);
    }
    let nodes = scale.nodes as usize;
    follow(&mut world, |node| node.live_count() == nodes)
}

/// One node after another is down for three seconds and restarts. Counts other nodes that are
/// marked as down meanwhile.
pub fn rolling_upgrade(scale: Scale) -> Accused {
    let mut world = at_rest(scale);
    world.reset_counts();
    let before = world.cluster.now;
    for id in 1..=scale.nodes.min(UPGRADED_MAX) {
        world.crash(id);
        world.run(Duration::from_secs(3));
        world.boot(id);
        world.run(Duration::from_secs(1));
    }
    let time = world.cluster.now - before;
    accused(&world, time)
}

/// No node fails. Counts false positives and traffic.
pub fn calm(scale: Scale) -> Accused {
    let mut world = at_rest(scale);
    world.reset_counts();
    world.run(scale.watch);
    accused(&world, scale.watch)
}

/// At any time about 5 % of the nodes are paused, for 1 to 20 seconds each.
pub fn paused(scale: Scale) -> Accused {
    let mut world = at_rest(scale);
    world.reset_counts();
    let pauses_per_second = scale.nodes as f64 * 0.05 / 10.5;
    let mut owed = 0.0;
    for _ in 0..scale.watch.as_secs() {
        owed += pauses_per_second;
        while owed >= 1.0 {
            owed -= 1.0;
            let id = 1 + world.cluster.below(scale.nodes);
            let time = Duration::from_millis(1_000 + world.cluster.below(19_001));
            world.pause(id, time);
        }
        world.run(Duration::from_secs(1));
    }
    accused(&world, scale.watch)
}

/// 5 % of the nodes are slow: each of their messages takes two more seconds.
pub fn slow(scale: Scale) -> Accused {
    let mut world = at_rest(scale);
    let slow = (1..=scale.nodes.div_ceil(20)).map(|id| (NodeId(id), Duration::from_secs(2)));
    world.cluster.slow.extend(slow);
    world.run(SETTLE);
    world.reset_counts();
    world.run(scale.watch);
    accused(&world, scale.watch)
}

fn at_rest(scale: Scale) -> World {
    let mut world = World::of(scale.nodes, scale.seed, scale.loss_percent);
    let nodes = scale.nodes as usize;
    let met = follow(&mut world, |node| node.live_count() == nodes);
    if met.all.is_none() {
        eprintln!("{nodes} nodes did not all meet in {FOLLOW_MAX:?}");
    }
    world.run(SETTLE);
    world
}

fn accused(world: &World, time: Duration) -> Accused {
    let nodes = world.cluster.up().len() as f64;
    Accused {
        node_hours: nodes * time.as_secs_f64() / 3600.0,
        counts: world.counts(time),
    }
}

/// Runs until the condition holds on every running node, checking it ten times a second.
fn follow(world: &mut World, holds: impl Fn(&Gossip) -> bool) -> Spread {
    let start = world.cluster.now;
    let mut spread = Spread::default();
    // A node that was reached is not checked again.
    let mut waiting = world.cluster.up();
    let total = waiting.len().max(1) as f64;
    while spread.all.is_none() && world.cluster.now - start < FOLLOW_MAX {
        waiting.retain(|id| !holds(&world.cluster.nodes[id]));
        let reached = 1.0 - waiting.len() as f64 / total;
        let seconds = (world.cluster.now - start).as_secs_f64();
        for (mark, fraction) in [
            (&mut spread.half, 0.5),
            (&mut spread.most, 0.99),
            (&mut spread.all, 1.0),
        ] {
            if reached >= fraction {
                mark.get_or_insert(seconds);
            }
        }
        world.run(LOOK_EVERY);
    }
    spread
}

fn slowest(scale: Scale, event: impl FnMut(u64) -> Spread) -> Spread {
    let rank = |spread: &Spread| spread.all.unwrap_or(f64::INFINITY);
    let spreads = (1..=scale.repeats).map(event);
    let slowest = spreads.max_by(|a, b| rank(a).total_cmp(&rank(b)));
    slowest.unwrap_or_default()
}

const SETTLE: Duration = Duration::from_secs(40);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const FOLLOW_MAX: Duration = Duration::from_secs(180);
const UPGRADED_MAX: u64 = 60;
