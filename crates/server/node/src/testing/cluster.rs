//! The cluster of a test, and its faults.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::KeyspaceSettings;
use dynamokv_client::{Client, ClientConfig};
use dynamokv_storage::{Engine, Family, MemoryEngine};

use super::{NodeOnPipes, TIMEOUT, World, eventually, holds_within};
use crate::cuttable_network::{CutOff, Plug};
use crate::local::config::FORMER_SELF;
use crate::{EngineKind, Node, NodeConfig};

/// Time after a jump of the clock in which each node notices its pause.
const NOTICE_PAUSE: Duration = Duration::from_secs(1);
/// Longest wait after that for the nodes to settle.
const RESUME_MAX: Duration = Duration::from_secs(9);
/// Greatest uncertainty of the time of day on a node that has resumed.
const UNCERTAINTY_MAX: Duration = Duration::from_millis(100);

/// The nodes of a test with `start_paused = true`, numbered from 0. Dropping it kills them.
///
/// Their time of day follows tokio's clock, so TTLs and leases run out as that advances. A message
/// takes 1 ms. Timeouts and intervals are those of production.
///
/// # Panics
/// Each method fails the test if a number names no node, or if what it waits for does not happen
/// within [`TIMEOUT`] of paused time.
pub struct Cluster {
    world: Arc<World>,
    members: Vec<Member>,
    cut_off: CutOff,
}

/// A node, with what outlasts its process.
struct Member {
    config: NodeConfig,
    disk: Arc<dyn Engine>,
    running: Option<NodeOnPipes>,
}

impl Cluster {
    /// Starts `size` nodes, and waits until they have [settled](Self::settle). Each key has three
    /// replicas, or one on each node of a smaller cluster.
    ///
    /// # Panics
    /// If tokio's clock is not paused, or `size` is 0.
    pub async fn start(size: usize) -> Self {
        Self::start_with(size, |_, _| {}).await
    }

    /// Starts a cluster as [`start`](Self::start) does. `set` gets the number of each node, and
    /// changes its settings. Those of the engine and of security have no effect.
    ///
    /// # Panics
    /// Also if a setting is invalid.
    pub async fn start_with(size: usize, mut set: impl FnMut(usize, &mut NodeConfig)) -> Self {
        assert!(size > 0, "a cluster needs at least 1 node");
        let Some(world) = World::current() else {
            panic!("the clock is not paused; use `#[tokio::test(start_paused = true)]`");
        };

        let addresses = Vec::from_iter((0..size).map(|_| world.pipes.new_address()));
        let members = (0..size).map(|number| {
            let mut config = settings(number, &addresses);
            set(number, &mut config);
            Member {
                config,
                disk: empty_disk(),
                running: None,
            }
        });
        let mut cluster = Self {
            world,
            members: members.collect(),
            cut_off: CutOff::default(),
        };

        for number in 0..size {
            cluster.restart(number).await;
        }
        cluster.settle().await;

        // From now on, a node that has lost its disk must join the others, and create no cluster.
        for member in &mut cluster.members {
            member.config.bootstrap = size == 1;
            member.config.seeds.clone_from(&addresses);
        }
        cluster
    }

    /// Returns a running node.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn node(&self, number: usize) -> &Node {
        let running = self.members[number].running.as_deref();
        running.unwrap_or_else(|| panic!("node {number} does not run; call `restart` first"))
    }

    /// Returns the [client](Node::client) of the program that embeds this node. It ends with the
    /// node, as that program would, so take a new one after a restart.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn client(&self, number: usize) -> Client {
        self.node(number).client()
    }

    /// Returns the client of a program outside the cluster. It moves to another node if one fails,
    /// and reaches both sides of a [cut](Self::cut).
    ///
    /// # Panics
    /// If no node runs.
    pub async fn connect(&self) -> Client {
        let seeds = self.running().map(Node::address);
        let security = World::client_security();
        let client = Client::connect_secured(security, ClientConfig::default(), seeds).await;
        client.unwrap_or_else(|error| panic!("the client does not connect: {error}"))
    }

    /// Creates a keyspace, and waits until each running node serves it.
    ///
    /// # Panics
    /// If [`Node::create_keyspace`] fails.
    pub async fn create_keyspace(&self, name: &str, settings: KeyspaceSettings) {
        for node in self.running() {
            if let Err(error) = node.create_keyspace(name, settings, TIMEOUT).await {
                panic!("{error}");
            }
        }
    }

    /// Stops a node without warning, as `kill -9` does. It keeps its data, as in a directory.
    ///
    /// # Panics
    /// If the node does not run.
    pub async fn kill(&mut self, number: usize) {
        match self.members[number].running.take() {
            Some(node) => node.kill().await,
            None => panic!("node {number} does not run, and cannot be killed"),
        }
    }

    /// Starts a node again at its address, after a [`kill`](Self::kill) if it still runs. The node
    /// may refuse requests until the cluster has [settled](Self::settle).
    ///
    /// # Panics
    /// If the node does not start.
    pub async fn restart(&mut self, number: usize) {
        let member = &mut self.members[number];
        if let Some(node) = member.running.take() {
            node.kill().await;
        }

        let world = Arc::clone(&self.world);
        let builder = Node::builder(member.config.clone())
            .engine(Arc::clone(&member.disk))
            .wall_clock(Arc::new(move || world.now_ms()));
        let own = member.config.listen.clone();
        let cut_off = Arc::clone(&self.cut_off);
        let started = NodeOnPipes::start(&self.world, builder, |builder, pipes| {
            builder.start_over(Plug::new(pipes, own, cut_off))
        });

        match Box::pin(started).await {
            Ok(node) => member.running = Some(node),
            Err(error) => panic!("node {number} does not start: {error}"),
        }
    }

    /// [Restarts](Self::restart) a node without its data, as with the engine `memory`. It replaces
    /// its former self, and gets its keys from the others.
    ///
    /// # Panics
    /// If the node does not start.
    pub async fn restart_empty(&mut self, number: usize) {
        let member = &mut self.members[number];
        member.disk = empty_disk();
        member.config.replace = Some(FORMER_SELF.to_owned());
        self.restart(number).await;
    }

    /// Cuts the network in two: these nodes reach only each other, also after a restart. It takes
    /// the place of an earlier cut.
    pub fn cut(&self, numbers: &[usize]) {
        let address = |&number: &usize| self.members[number].config.listen.clone();
        *self.cut_off.lock() = numbers.iter().map(address).collect();
    }

    /// Ends the [cut](Self::cut). The sides may differ until they have [settled](Self::settle).
    pub fn heal(&self) {
        self.cut(&[]);
    }

    /// Lets `time` pass, while the nodes and the other tasks of the test run, as
    /// `tokio::time::sleep` does. That costs CPU time in proportion, so [`skip`](Self::skip) a TTL
    /// of more than a few minutes.
    pub async fn advance(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Lets `time` pass in one jump, as if all machines were suspended: values expire, and locks
    /// are lost for want of renewals. Then 1 to 10 s more pass, in which the nodes resume.
    pub async fn skip(&self, time: Duration) {
        tokio::time::advance(time).await;
        self.advance(NOTICE_PAUSE).await;

        // Clocks may have drifted apart in a long time, and a node adds that doubt to each new TTL
        // until it has compared them again.
        let knows_the_time = |node: &Node| {
            let time = node.parts().services().core.clock.read().time;
            time.uncertainty() <= UNCERTAINTY_MAX
        };
        let has_resumed = async || self.has_settled() && self.running().all(knows_the_time);

        // A cut or a killed node may prevent that, which is then what the test wants.
        holds_within(RESUME_MAX, has_resumed).await;
    }

    /// Returns the time of day of the nodes, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.world.now_ms()
    }

    /// Waits until the running nodes are ready and reach each other. If all nodes run, it also
    /// waits until each has got the writes that others have held for it.
    ///
    /// # Panics
    /// If that does not happen, as during a [cut](Self::cut).
    pub async fn settle(&self) {
        let what = "the running nodes are ready, and reach each other";
        eventually(what, async || self.has_settled()).await;
    }

    fn has_settled(&self) -> bool {
        let all_run = self.running().count() == self.members.len();
        self.running().all(|node| {
            let parts = node.parts();
            let view = parts.view();
            let reaches = |other: &Node| {
                let id = other.id();
                view.current.contains(id) && view.live.contains(&id)
            };

            parts.next_may_go()
                && view.next.is_none()
                && self.running().all(reaches)
                && (!all_run || matches!(parts.hints(), Ok(0)))
        })
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        let members = self.members.iter();
        members.filter_map(|member| member.running.as_deref())
    }
}

/// Returns the settings for the first start of a node. Node 0 creates the cluster.
fn settings(number: usize, addresses: &[String]) -> NodeConfig {
    let usual = NodeConfig::default();
    NodeConfig {
        name: format!("n{number}"),
        listen: addresses[number].clone(),
        engine: EngineKind::Memory,
        bootstrap: number == 0,
        seeds: addresses[..number].to_vec(),
        replicas: usual.replicas.min(addresses.len()),
        // Joins and background work cost CPU time for each partition.
        partitions: 16,
        ..usual
    }
}

fn empty_disk() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::new(Family::CLUSTER))
}
