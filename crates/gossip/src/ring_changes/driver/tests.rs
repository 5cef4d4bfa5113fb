//! Seeded runs of drivers under crashes, cuts, failing disks and rival proposals.
//!
//! The host is a model of a store with N = 3 and R = W = 2 that has no fences and no repair, so
//! only the stages keep its data safe. `SEEDS=1000 cargo test` runs more seeds.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::ring::PartitionId;
use crate::*;

const PARTITIONS: u32 = 8;
const INTERVAL: Duration = Duration::from_millis(200);

thread_local! {
    pub(in crate::ring_changes) static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// A write: its partition and its number.
type Write = (PartitionId, u32);

#[derive(Default)]
struct Disk {
    saved: Option<SavedRing>,
    writes: BTreeSet<Write>,
    hints: usize,
    replaces: Option<NodeId>,
}

/// How a running node routes.
struct Routing {
    ring_state: RingState,
    stage: Option<Stage>,
    current: PartitionRing,
    next: Option<PartitionRing>,
}

impl Routing {
    fn read_ring(&self) -> &PartitionRing {
        let is_new = Stage::reads_from(self.stage) == ReadRing::Next;
        self.next
            .as_ref()
            .filter(|_| is_new)
            .unwrap_or(&self.current)
    }

    fn write_rings(&self) -> Vec<&PartitionRing> {
        match (Stage::writes_to(self.stage), &self.next) {
            (WriteRings::Both, Some(next)) => vec![&self.current, next],
            (WriteRings::Next, Some(next)) => vec![next],
            _ => vec![&self.current],
        }
    }
}

/// A write that a node has begun, and that reaches the disks when it ends.
struct Request {
    node: NodeId,
    routing: Arc<Routing>,
    ends: Instant,
}

#[derive(Default)]
struct World {
    dice: fastrand::Rng,
    disks: BTreeMap<NodeId, Disk>,
    gossips: BTreeMap<NodeId, GossipHandle>,
    routings: BTreeMap<NodeId, Arc<Routing>>,
    /// One side of a cut.
    apart: BTreeSet<NodeId>,
    /// Nodes that the operator has given up. They may start again all the same.
    dead: BTreeSet<NodeId>,
    departed: BTreeMap<NodeId, Departure>,
    requests: Vec<Request>,
    acknowledged: Vec<Write>,
    rings: BTreeMap<u64, RingMembers>,
    proposals: BTreeSet<ChangeId>,
    disks_fail: bool,
    broken: Option<String>,
}

impl World {
    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.gossips.contains_key(&to) && self.apart.contains(&from) == self.apart.contains(&to)
    }

    /// Returns the routing of each member that takes requests.
    fn coordinators(&self) -> Vec<(NodeId, Arc<Routing>)> {
        let all = self.routings.iter().map(|(id, it)| (*id, it.clone()));
        let serves = |(id, it): &(_, Arc<Routing>)| {
            let is_awaited = it.current.contains(*id) && it.write_rings()[0].contains(*id);
            is_awaited && !self.dead.contains(id)
        };
        all.filter(serves).collect()
    }

    fn begin_write(&mut self) {
        let coordinators = self.coordinators();
        if let Some((node, routing)) = self.dice.choice(coordinators) {
            let ends = Instant::now() + Duration::from_millis(self.dice.u64(..1_500));
            self.requests.push(Request {
                node,
                routing,
                ends,
            });
        }
    }

    /// Stores the writes that are due on exactly W owners of each of their rings.
    fn end_writes(&mut self) {
        let is_due = |request: &mut Request| request.ends <= Instant::now();
        for request in Vec::from_iter(self.requests.extract_if(.., is_due)) {
            let write = (PartitionId(self.dice.u32(..PARTITIONS)), self.dice.u32(..));
            let mut has_quorums = true;
            for ring in request.routing.write_rings() {
                let mut owners = ring.owners_of(write.0).to_vec();
                owners.retain(|owner| !self.dead.contains(owner));
                self.dice.shuffle(&mut owners);

                has_quorums &= owners.len() >= 2;
                for owner in owners.iter().take(2) {
                    self.disks.get_mut(owner).unwrap().writes.insert(write);
                }
            }
            self.acknowledged.extend(has_quorums.then_some(write));
            self.disks.get_mut(&request.node).unwrap().hints += 1;
        }
    }

    /// Checks that any R owners that a coordinator may read have each acknowledged write.
    fn check(&self) {
        assert_eq!(self.broken, None);

        let coordinators = self.coordinators();
        let rings = coordinators.iter().map(|(_, it)| it.read_ring());
        for ring in BTreeMap::from_iter(rings.map(|ring| (ring.fingerprint(), ring))).values() {
            for write in &self.acknowledged {
                // A node that was given up answers only if it takes itself for an owner.
                let answers = |owner: &NodeId| {
                    let owns = |it: &Arc<Routing>| it.read_ring().owns(*owner, write.0);
                    !self.dead.contains(owner) || self.routings.get(owner).is_some_and(owns)
                };
                let lacks =
                    |owner: &&NodeId| answers(owner) && !self.disks[owner].writes.contains(write);
                let lacking = Vec::from_iter(ring.owners_of(write.0).iter().filter(lacks));
                assert!(lacking.len() < 2, "a read of {lacking:?} misses {write:?}");
            }
        }
    }
}

#[derive(Clone)]
struct Host {
    me: NodeId,
    world: Arc<Mutex<World>>,
}

impl Host {
    async fn work(&self, millis_max: u64) {
        let millis = self.world.lock().dice.u64(1..millis_max);
        sleep(Duration::from_millis(millis)).await;
    }

    async fn until(&self, holds: impl Fn(&World) -> bool) {
        while !holds(&self.world.lock()) {
            sleep(INTERVAL / 4).await;
        }
    }
}

impl ChangeHost for Host {
    async fn save(&self, ring: &SavedRing) -> std::result::Result<(), HostError> {
        self.work(40).await;
        let mut world = self.world.lock();
        if world.disks_fail && world.dice.u8(..10) == 0 {
            return Err("the disk is full".into());
        }

        world.proposals.extend(ring.ring_state.open_id());
        world.disks.get_mut(&self.me).unwrap().saved = Some(ring.clone());
        Ok(())
    }

    fn route(
        &self,
        ring_state: &RingState,
        mark: Option<StageMark>,
    ) -> std::result::Result<(), HostError> {
        let routing = Routing {
            ring_state: ring_state.clone(),
            stage: ChangeProgress::new(self.me, mark).stage(ring_state),
            current: ring_state.current_ring()?,
            next: ring_state.next_ring()?,
        };

        let mut world = self.world.lock();
        let ring = &ring_state.current;
        if world.rings.entry(ring.number).or_insert(ring.clone()) != ring {
            world.broken = Some(format!("two rings have the number {}", ring.number));
        }
        world.routings.insert(self.me, Arc::new(routing));
        Ok(())
    }

    async fn drain(&self) {
        self.until(|world| {
            let mut own = world.requests.iter().filter(|it| it.node == self.me);
            own.all(|request| Arc::ptr_eq(&request.routing, &world.routings[&self.me]))
        })
        .await;
    }

    async fn fetch_gains(
        &self,
        ring_state: &RingState,
        given_up: &BTreeSet<NodeId>,
    ) -> std::result::Result<(), HostError> {
        let current = ring_state.current_ring()?;
        let next = ring_state.next_ring()?.unwrap();
        let is_gained = |id: &PartitionId| next.owns(self.me, *id) && !current.owns(self.me, *id);

        for partition in next.partition_ids().filter(is_gained) {
            for source in current
                .owners_of(partition)
                .iter()
                .filter(|id| !given_up.contains(id))
            {
                self.work(100).await;
                self.until(|world| world.reaches(self.me, *source)).await;

                let mut world = self.world.lock();
                let mut copies = world.disks[source].writes.clone();
                copies.retain(|write| write.0 == partition);
                world.disks.get_mut(&self.me).unwrap().writes.extend(copies);
            }
        }
        Ok(())
    }

    async fn hand_over(&self) -> std::result::Result<(), HostError> {
        self.work(1_000).await;
        self.world.lock().disks.get_mut(&self.me).unwrap().hints = 0;
        Ok(())
    }
}

impl GossipTransport for Host {
    async fn exchange(
        &self,
        address: &str,
        message: Message,
    ) -> std::result::Result<Option<Message>, TransportError> {
        self.work(10).await;
        let to = address.parse().unwrap();
        let world = self.world.lock();
        if !world.reaches(self.me, to) {
            let reason = "cut off, or down".to_owned();
            return Err(TransportError::Unreachable { reason });
        }
        let answer = world.gossips[&to].receive(message);
        answer.map_err(|error| TransportError::Refused(error.refusal()))
    }
}

/// The operator of a cluster, who also causes its faults.
#[derive(Default)]
struct Cluster {
    world: Arc<Mutex<World>>,
    dice: fastrand::Rng,
    running: BTreeMap<NodeId, (Arc<ChangeDriver<Host>>, JoinSet<()>)>,
    /// The nodes that must be the members in the end, and those whose leave is not certain.
    wanted: BTreeSet<NodeId>,
    maybe_leaving: BTreeSet<NodeId>,
    starts: u64,
}

impl Cluster {
    fn add(&mut self, replaces: Option<NodeId>) {
        let id = NodeId(self.dice.u64(1..));
        let disk = Disk {
            replaces,
            ..Disk::default()
        };
        self.world.lock().disks.insert(id, disk);
        self.wanted.insert(id);
        self.start(id);
    }

    fn start(&mut self, me: NodeId) {
        self.starts += 1;
        let (saved, replaces) = {
            let disk = &self.world.lock().disks[&me];
            (disk.saved.clone(), disk.replaces)
        };
        let founding = (self.starts == 1).then_some(Founding {
            cluster_id: 1,
            partitions: PARTITIONS,
            replicas: 3,
        });

        let local = LocalNode::new(me, self.starts, me.to_string());
        let seeds = self.wanted.iter().map(NodeId::to_string).collect();
        let config = Config::new("test").with_interval(INTERVAL);
        let gossip = Gossip::new(
            config,
            local,
            seeds,
            self.dice.u64(..),
            Instant::now().into_std(),
        );
        let gossip = GossipHandle::new(gossip.unwrap());

        let world = self.world.clone();
        let host = Host {
            me,
            world: world.clone(),
        };
        let config = ChangeConfig {
            seeds: Vec::new(),
            founding,
            replaces,
        };
        let driver =
            Arc::new(ChangeDriver::resume(gossip.clone(), host.clone(), config, saved).unwrap());
        world.lock().gossips.insert(me, gossip.clone());

        let mut tasks = JoinSet::new();
        tasks.spawn(run(gossip, Arc::new(host)));
        let running = driver.clone();
        tasks.spawn(async move {
            let departure = running.run().await;
            world.lock().departed.insert(me, departure);
        });
        self.running.insert(me, (driver, tasks));
    }

    fn crash(&mut self, id: NodeId) {
        self.running.remove(&id);
        let mut world = self.world.lock();
        world.gossips.remove(&id);
        world.routings.remove(&id);
        world.requests.retain(|request| request.node != id);
    }

    /// Lets time pass, with writes and checks.
    async fn pass(&mut self, millis: u64) {
        for _ in 0..millis.div_ceil(100) {
            sleep(Duration::from_millis(100)).await;
            let mut world = self.world.lock();
            if world.rings.values().any(|ring| ring.members.len() >= 3) {
                world.begin_write();
            }
            world
                .requests
                .retain(|request| request.routing.ring_state.current.members.len() >= 3);
            world.end_writes();
            world.check();

            let departed = world.departed.clone();
            for (id, departure) in &departed {
                // It has met its dead member, which was up for a moment, before it heard of the removal.
                if *departure == Departure::Refused {
                    self.wanted.remove(id);
                    world.disks.get_mut(id).unwrap().replaces = None;
                }
                let is_due = world.dead.contains(id) || !self.wanted.contains(id);
                assert!(is_due, "{id} has {departure:?}");
                assert!(
                    world.dead.contains(id) || world.disks[id].hints == 0,
                    "{id} has hints"
                );
            }
            drop(world);
            departed.into_keys().for_each(|id| self.crash(id));
        }
    }

    /// Returns whether the last ring has none of the nodes that were given up.
    fn has_buried_all(&self) -> bool {
        let world = self.world.lock();
        let coordinators = world.coordinators();
        let is_clean = |it: &Routing| !world.dead.iter().any(|id| it.ring_state.in_a_ring(*id));
        !coordinators.is_empty() && coordinators.iter().all(|(_, it)| is_clean(it))
    }

    /// Asks a running node to remove each node that was given up and is down.
    fn remove_dead(&mut self) {
        let world = self.world.lock();
        let is_replaced = |id| world.disks.values().any(|disk| disk.replaces == Some(id));
        let due = world
            .dead
            .iter()
            .filter(|id| !self.running.contains_key(id) && !is_replaced(**id));
        for dead in Vec::from_iter(due.copied()) {
            let askers = Vec::from_iter(
                self.running
                    .iter_mut()
                    .filter(|(id, _)| self.wanted.contains(id)),
            );
            if let Some((_, (driver, tasks))) = self.dice.choice(askers) {
                let driver = driver.clone();
                tasks.spawn(async move { drop(driver.remove(dead).await) });
            }
        }
    }

    async fn act(&mut self) {
        let id = *self.dice.choice(&self.wanted).unwrap();
        let is_member = |id: &NodeId| {
            let world = self.world.lock();
            world
                .rings
                .values()
                .last()
                .is_some_and(|ring| ring.contains(*id))
        };
        let can_spare = self.wanted.iter().filter(|id| is_member(id)).count() > 3;
        let is_member = is_member(&id);

        match self.dice.u8(..12) {
            0..3 => {
                self.crash(id);
                let down = self.dice.u64(1..3_000);
                self.pass(down).await;
                self.start(id);
            }
            3 | 4 => {
                let all = Vec::from_iter(self.world.lock().disks.keys().copied());
                self.world.lock().apart = all.into_iter().filter(|_| self.dice.bool()).collect();
            }
            5 => self.world.lock().apart.clear(),
            6..9 if self.wanted.len() < 7 => {
                self.add(None);
                let joiner = self
                    .running
                    .keys()
                    .copied()
                    .filter(|_| self.dice.u8(..4) == 0);
                self.world.lock().apart.extend(joiner);
            }
            9 if can_spare => {
                let driver = self.running[&id].0.clone();
                match driver.leave().await {
                    Ok(()) => drop(self.wanted.remove(&id)),
                    Err(ChangeError::Host(_)) => {
                        self.wanted.remove(&id);
                        self.maybe_leaving.insert(id);
                    }
                    Err(_) => {}
                }

                // The request must outlast this.
                if self.dice.bool() {
                    self.crash(id);
                    self.pass(100).await;
                    self.start(id);
                }
            }
            10 | 11 if (can_spare || !is_member) && self.has_buried_all() => {
                self.crash(id);
                self.wanted.remove(&id);
                self.world.lock().dead.insert(id);
                if is_member && self.dice.bool() {
                    self.add(Some(id));
                }
            }
            _ => self.return_from_the_dead().await,
        }
        self.remove_dead();
    }

    /// Starts for a moment a node whose removal was requested.
    async fn return_from_the_dead(&mut self) {
        let known = self
            .running
            .values()
            .flat_map(|(driver, _)| driver.members());
        let removed = known.filter(|member| member.status == Status::Removing);
        let removed = Vec::from_iter(
            removed
                .map(|it| it.id)
                .filter(|id| !self.running.contains_key(id)),
        );
        if let Some(id) = self.dice.choice(removed) {
            self.start(id);
            self.pass(2_000).await;
            self.crash(id);
        }
    }

    fn is_settled(&self) -> bool {
        let stayed = self
            .maybe_leaving
            .iter()
            .filter(|id| self.running.contains_key(id));
        let members = BTreeSet::from_iter(self.wanted.iter().chain(stayed).copied());
        let agrees = |(driver, _): &(Arc<ChangeDriver<Host>>, _)| {
            // A node that has left while it was cut off could not say so.
            let mut seen = driver.members();
            seen.retain(|it| it.is_live || it.status != Status::Leaving);
            let are_up = seen.iter().all(|it| it.status == Status::Up && it.is_live);
            are_up && seen.iter().map(|it| it.id).eq(members.iter().copied())
        };
        let is_done = |it: &Arc<Routing>| it.next.is_none() && it.ring_state.needed() == members;

        self.running.keys().eq(&members)
            && self.running.values().all(agrees)
            && self.world.lock().routings.values().all(is_done)
    }

    async fn settle(&mut self) {
        for _ in 0..120 {
            self.pass(1_000).await;
            if self.is_settled() {
                return;
            }
            self.remove_dead();
        }
        let views = self
            .running
            .iter()
            .map(|(id, (it, _))| (id, it.obstacle(), it.members()));
        panic!("not {:?}, but {:#?}", self.wanted, Vec::from_iter(views));
    }
}

/// What happens to a cluster of five. The last two are too rare among random faults.
#[derive(Clone, Copy)]
enum Scenario {
    RandomFaults,
    LeaverCutOffAtItsLastStage,
    SourceReplacedDuringATransfer,
}

impl Cluster {
    async fn play(&mut self, scenario: Scenario) {
        let [proposer, other, leaver] = [0, 1, 2].map(|nth| *self.wanted.iter().nth(nth).unwrap());
        match scenario {
            Scenario::RandomFaults => {
                self.world.lock().disks_fail = true;
                for _ in 0..25 {
                    self.act().await;
                    let pause = self.dice.u64(1..3_000);
                    self.pass(pause).await;
                }
            }
            Scenario::LeaverCutOffAtItsLastStage => {
                // A slow request makes it the last node to enter `SingleNew`.
                let routing = self.leave_until(leaver, (leaver, Stage::ReadNew)).await;
                let ends = Instant::now() + Duration::from_secs(10);
                self.world.lock().requests.push(Request {
                    node: leaver,
                    routing,
                    ends,
                });

                self.pass(8_000).await;
                self.world.lock().apart.insert(leaver);
                self.pass(20_000).await;
            }
            Scenario::SourceReplacedDuringATransfer => {
                self.leave_until(leaver, (other, Stage::Streamed)).await;
                if self.world.lock().routings[&proposer].stage == Some(Stage::Double) {
                    self.crash(other);
                    self.wanted.remove(&other);
                    self.world.lock().dead.insert(other);
                    self.add(Some(other));
                }
            }
        }
    }

    /// Lets a node leave, until a node routes by a stage. Returns that routing.
    async fn leave_until(
        &mut self,
        leaver: NodeId,
        (node, stage): (NodeId, Stage),
    ) -> Arc<Routing> {
        self.wanted.remove(&leaver);
        self.running[&leaver].0.leave().await.unwrap();
        loop {
            self.world.lock().end_writes();
            let routing = self.world.lock().routings[&node].clone();
            if routing.stage >= Some(stage) {
                return routing;
            }
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Runs a seed. Returns whether two changes have competed for one ring.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn live(scenario: Scenario, seed: u64) -> bool {
    let mut cluster = Cluster {
        dice: fastrand::Rng::with_seed(seed),
        ..Cluster::default()
    };
    cluster.world.lock().dice = cluster.dice.fork();
    (0..5).for_each(|_| cluster.add(None));
    cluster.settle().await;
    cluster.pass(3_000).await;

    cluster.play(scenario).await;
    cluster.world.lock().disks_fail = false;
    cluster.world.lock().apart.clear();
    cluster.settle().await;

    let world = cluster.world.lock();
    assert!(world.acknowledged.len() > 10);
    BTreeSet::from_iter(world.proposals.iter().map(|id| id.number)).len() < world.proposals.len()
}

#[test]
fn no_acknowledged_write_is_missed_and_each_request_is_granted() {
    let seeds = std::env::var("SEEDS").map_or(8, |seeds| seeds.parse().unwrap());
    let run = |seed: &u64| {
        let has_rivals = catch_unwind(|| live(Scenario::RandomFaults, *seed));
        has_rivals.unwrap_or_else(|_| panic!("seed {seed}"))
    };
    assert!(
        (0..seeds).filter(run).count() > 0,
        "no proposals have competed"
    );
}

#[test]
fn each_planted_bug_is_caught() {
    // The search begins at a seed that is known to catch the bug.
    for (bug, scenario, first) in [
        ("stage-not-saved", Scenario::RandomFaults, 0),
        ("drain-skipped", Scenario::RandomFaults, 0),
        ("gains-not-fetched", Scenario::RandomFaults, 0),
        ("left-without-handover", Scenario::RandomFaults, 0),
        ("leave-forgotten", Scenario::RandomFaults, 0),
        ("left-too-early", Scenario::LeaverCutOffAtItsLastStage, 0),
        (
            "replacement-waits",
            Scenario::SourceReplacedDuringATransfer,
            3,
        ),
        (
            "dead-source-awaited",
            Scenario::SourceReplacedDuringATransfer,
            2,
        ),
        ("left-behind-unnoticed", Scenario::RandomFaults, 9),
    ] {
        PLANTED.set(Some(bug));
        let is_caught = |seed: &u64| catch_unwind(|| live(scenario, *seed)).is_err();
        let caught = (first..first + 100).find(is_caught);
        eprintln!("{bug}: seed {caught:?}");

        PLANTED.set(None);
        live(scenario, caught.expect(bug));
    }
}
