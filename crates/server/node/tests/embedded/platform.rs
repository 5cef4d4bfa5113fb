//! Equal copies on a platform, through the methods of their host. The simulator tries the guards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::cuttable_network::{CutOff, Plug};
use dynamokv::testing::{NodeOnPipes, World, eventually, holds_within};
use dynamokv::{Error, KeyspaceSettings, Node, NodeBuilder};
use dynamokv_testkit::{TIMEOUT, patient_clock, reserved_address};
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

const NAME: &str = "copies:1";
const REMOVE_AFTER: Duration = Duration::from_secs(5);
/// Long enough for a silence to be noticed, and for a removal.
const LONG: Duration = Duration::from_secs(30);

struct Platform {
    world: Arc<World>,
    listed: Arc<Mutex<BTreeSet<String>>>,
    cut_off: CutOff,
    set: fn(NodeBuilder) -> NodeBuilder,
}

impl Platform {
    fn new(set: fn(NodeBuilder) -> NodeBuilder) -> Self {
        Self {
            world: World::current().unwrap(),
            listed: Arc::default(),
            cut_off: CutOff::default(),
            set,
        }
    }

    async fn start(&self) -> NodeOnPipes {
        let address = self.world.pipes.new_address();
        self.listed.lock().insert(address.clone());

        let listed = Arc::clone(&self.listed);
        let resolve =
            move |_| std::future::ready(Ok(Vec::from_iter(listed.lock().clone()))).boxed();
        let world = Arc::clone(&self.world);
        let builder = Node::embedded("gateway")
            .discover(NAME)
            .expect(3)
            .listen(&address)
            .in_memory()
            .remove_after(REMOVE_AFTER)
            .keyspace("exact", KeyspaceSettings::linearizable())
            .configure(|config| config.partitions = 32)
            .resolver(Arc::new(resolve))
            .wall_clock(Arc::new(move || world.now_ms()));

        let cut_off = Arc::clone(&self.cut_off);
        let started = NodeOnPipes::start(&self.world, (self.set)(builder), |builder, pipes| {
            builder.start_over(Plug::new(pipes, address, cut_off))
        });
        started.await.unwrap()
    }

    async fn start_all(&self, count: usize) -> Vec<NodeOnPipes> {
        let nodes = join_all((0..count).map(|_| self.start())).await;
        for node in &nodes {
            node.wait_until_next_may_go(TIMEOUT).await.unwrap();
        }
        await_members(&nodes[0], count).await;
        nodes
    }

    async fn kill(&self, node: NodeOnPipes) {
        self.listed.lock().remove(node.address());
        node.kill().await;
    }
}

async fn await_members(node: &Node, count: usize) {
    let has_them = async || {
        let members = node.members();
        let is_stable = node.wait_until_stable(Duration::ZERO).await;
        is_stable && members.len() == count && members.iter().all(|member| member.is_live)
    };
    eventually("the members are the copies", has_them).await;
}

async fn fill(node: &Node, keyspace: &str) {
    let client = node.client().in_keyspace(keyspace);
    for key in 0..20 {
        client.put(key.to_string(), "value").await.unwrap();
    }
}

async fn is_filled(node: &Node, keyspace: &str) -> bool {
    let client = node.client().in_keyspace(keyspace);
    let reads = join_all((0..20).map(|key| client.get(key.to_string()))).await;
    reads
        .iter()
        .all(|read| read.as_ref().is_ok_and(|read| !read.is_empty()))
}

fn has_problem(node: &Node, kind: &str) -> bool {
    node.problems().iter().any(|problem| problem.kind() == kind)
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_by_kills_needs_no_operator() {
    let platform = Platform::new(|builder| builder);
    let old = platform.start_all(3).await;
    fill(&old[0], "default").await;
    fill(&old[0], "exact").await;

    let mut new = Vec::new();
    for old in old {
        let node = platform.start().await;
        node.wait_until_next_may_go(TIMEOUT).await.unwrap();
        assert_eq!(node.members().len(), 4, "the last victim is removed");
        new.push(node);
        platform.kill(old).await;
    }

    await_members(&new[0], 3).await;
    assert!(is_filled(&new[0], "default").await && is_filled(&new[0], "exact").await);
}

#[tokio::test(start_paused = true)]
async fn removed_copies_in_memory_rejoin_with_the_writes_that_only_they_have() {
    let platform = Platform::new(|builder| builder.remove_without_majority());
    let nodes = platform.start_all(5).await;
    let client = nodes[4].client();
    let id = nodes[4].id();

    // The platform gives two copies up that are only cut off, and still take writes.
    let minority = BTreeSet::from([3, 4].map(|at| nodes[at].address().to_owned()));
    platform.listed.lock().retain(|it| !minority.contains(it));
    platform.cut_off.lock().clone_from(&minority);
    await_members(&nodes[0], 3).await;
    fill(&nodes[4], "default").await;

    platform.cut_off.lock().clear();
    platform.listed.lock().extend(minority);
    await_members(&nodes[0], 5).await;
    eventually("they are handed over", async || {
        is_filled(&nodes[0], "default").await
    })
    .await;

    assert_ne!(nodes[4].id(), id);
    assert!(nodes[4].ended().now_or_never().is_none());
    nodes[4].wait_until_next_may_go(TIMEOUT).await.unwrap();
    assert!(!client.get("0").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_would_cost_linearizable_keys_is_left_to_the_host() {
    let platform = Platform::new(|builder| builder);
    let mut nodes = platform.start_all(5).await;
    for node in nodes.split_off(3) {
        platform.kill(node).await;
    }
    sleep(LONG).await;

    let node = &nodes[0];
    let problems = node.problems();
    let waits = problems
        .iter()
        .find(|it| it.kind() == "removal-waits")
        .unwrap();
    assert!(waits.to_string().contains("linearizable"), "{waits}");
    assert!(waits.help().contains("Node::remove_without_majority"));

    let dead = Vec::from_iter(node.members().into_iter().filter(|it| !it.is_live));
    node.remove(dead[0].id).await.unwrap();
    let refusal = node.remove(dead[1].id).await.unwrap_err().to_string();
    assert!(
        refusal.contains("Node::remove_without_majority"),
        "{refusal}"
    );
    node.remove_without_majority(dead[1].id).await.unwrap();

    await_members(node, 3).await;
    fill(node, "exact").await;
    assert!(has_problem(node, "linearizable-loss"));
    node.accept_linearizable_loss().await.unwrap();
    assert!(!has_problem(node, "linearizable-loss"));
}

#[tokio::test(start_paused = true)]
async fn replicas_grow_with_the_copies_and_a_leave_strands_none() {
    let platform = Platform::new(|builder| builder.expect(1));
    let replicas = |node: &Node| node.parts().view().current.replication_factor();
    let mut nodes = platform.start_all(1).await;
    fill(&nodes[0], "exact").await;

    for expected in [2, 3, 3] {
        let node = platform.start().await;
        node.wait_until_next_may_go(TIMEOUT).await.unwrap();
        assert_eq!(replicas(&node), expected);
        nodes.push(node);
    }

    // All ask at once, before any has heard of the others.
    await_members(&nodes[0], 4).await;
    let leaves = join_all(nodes.iter().map(|node| node.leave(TIMEOUT))).await;
    let refused = nodes.iter().zip(leaves);
    let refused = Vec::from_iter(refused.filter_map(|(node, left)| Some((node, left.err()?))));
    assert!(matches!(refused.len(), 2 | 3), "{} stay", refused.len());

    for (node, refusal) in &refused {
        assert!(matches!(**refusal, Error::CannotLeave { .. }), "{refusal}");
        assert!(is_filled(node, "exact").await);
        assert_eq!(replicas(node), 3);
        node.wait_until_next_may_go(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn members_find_a_new_copy_that_the_name_lists_alone_before_it_founds_a_cluster() {
    let platform = Platform::new(|builder| builder.expect(1));
    let first = platform.start_all(1).await.remove(0);
    sleep(LONG).await;
    assert_eq!(first.problems(), []);

    platform.listed.lock().clear();
    let second = platform.start().await;
    await_members(&second, 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_joiner_in_memory_ends_if_all_members_are_lost() {
    let platform = Platform::new(|builder| builder.remove_without_majority());
    let members = platform.start_all(3).await;
    let joiner = platform.start().await;
    while joiner.members().is_empty() {
        sleep(Duration::from_millis(1)).await;
    }
    join_all(members.into_iter().map(|node| platform.kill(node))).await;

    let reason = joiner.wait_until_next_may_go(TIMEOUT).await.unwrap_err();
    assert!(matches!(*reason, Error::ClusterLost), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn too_few_copies_say_what_they_wait_for() {
    let platform = Platform::new(|builder| builder);
    let nodes = [platform.start().await, platform.start().await];
    assert!(!holds_within(LONG, async || !nodes[0].members().is_empty()).await);

    let waited = nodes[0].wait_until_next_may_go(Duration::ZERO).await;
    let reason = waited.unwrap_err().to_string();
    assert!(reason.contains("2 of the 3 expected"), "{reason}");
    assert!(!reason.contains("dynamokv serve"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_of_the_builder_that_cannot_be_created_is_an_error() {
    let invalid = Node::embedded("one").keyspace("no name", KeyspaceSettings::default());
    let error = invalid.in_memory().start().await.err().unwrap();
    assert!(
        matches!(error, Error::CannotCreateKeyspace { .. }),
        "{error}"
    );

    let twice = |builder: NodeBuilder| builder.keyspace("exact", KeyspaceSettings::last_writer());
    let platform = Platform::new(twice);
    let nodes = join_all((0..3).map(|_| platform.start())).await;
    let error = nodes[0].wait_until_next_may_go(TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("last-writer"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_by_a_name_that_lists_itself_first() {
    let start = |builder: NodeBuilder| builder.in_memory().pause_clock(patient_clock()).start();
    let first = start(Node::embedded("pair")).await.unwrap();
    first.client().put("key", "value").await.unwrap();

    // The connection to the name reaches only the node itself.
    let address = reserved_address();
    let name = address.replace(address.split(':').next().unwrap(), "localhost");
    let listed = vec![address.clone(), first.address().to_owned()];
    let resolve = move |_| std::future::ready(Ok(listed.clone())).boxed();
    let builder = Node::embedded("pair").discover(name).listen(address);
    let second = start(builder.resolver(Arc::new(resolve))).await.unwrap();

    second.wait_until_next_may_go(TIMEOUT).await.unwrap();
    assert!(!second.client().get("key").await.unwrap().is_empty());
    assert_eq!(second.parts().view().current.replication_factor(), 2);
}
