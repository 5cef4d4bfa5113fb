//! Anti-entropy between two sites: writes in flight cost few bytes, and hide no real difference.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::storage::{ObjectKey, State};
use dynamokv_testkit::by_tier;
use tokio::time::{Instant, interval, sleep};

use super::cluster::{Network, Node, ROUND_TRIP, delete, members, put, until};

const WRITES_PER_SECOND: usize = 20;

/// Two sites of three nodes, with N = 4.
struct Sites {
    network: Network,
    /// The four owners of the set come first.
    nodes: [Node; 6],
    /// A state that any key can have.
    state: State,
}

fn key(number: usize) -> ObjectKey {
    ObjectKey::new("default", format!("key {number}")).unwrap()
}

fn member(number: usize) -> ObjectKey {
    let set = ObjectKey::new("default", "set").unwrap();
    set.with_sort(format!("user {number:05}")).unwrap()
}

/// Returns new members, which are spread over the whole set.
fn new_member(size: usize) -> impl Fn(usize) -> ObjectKey {
    move |number| {
        let sort = format!("user {:05} {number}", number * 7_919 % size);
        member(0).with_sort(sort).unwrap()
    }
}

fn has(node: &Node, key: &ObjectKey) -> bool {
    node.store().get(key).unwrap().is_some()
}

impl Sites {
    async fn start(partitions: u32) -> Self {
        let network = Network::of_two_sites().with_anti_entropy(partitions);
        let mut nodes = members(4, &network).await;
        let view = nodes[0].view();
        nodes.sort_by_key(|node| !view.stores(node.id(), member(0).token()));

        let model = ObjectKey::new("default", "set").unwrap();
        put(&nodes[0], &model, "v").await;
        let state = nodes[0].store().get(&model).unwrap().unwrap();

        // The nodes build their trees and clean up meanwhile.
        sleep(Duration::from_secs(3)).await;
        Self {
            network,
            nodes,
            state,
        }
    }

    /// Stores members at some owners, without hints for the others.
    fn plant(&self, owners: Range<usize>, numbers: impl IntoIterator<Item = usize>) {
        for key in numbers.into_iter().map(member) {
            for node in &self.nodes[owners.clone()] {
                node.store().join(&key, &self.state, |_| ()).unwrap();
            }
        }
    }

    /// Waits until all owners have these members, and returns the seconds that this took.
    async fn seconds_to_spread(&self, numbers: impl IntoIterator<Item = usize>) -> u64 {
        let began = Instant::now();
        for key in numbers.into_iter().map(member) {
            until(async || self.nodes[..4].iter().all(|node| has(node, &key))).await;
        }
        began.elapsed().as_secs()
    }

    /// Writes through all nodes in turn until `work` ends.
    async fn while_busy<R>(
        &self,
        key: impl Fn(usize) -> ObjectKey,
        work: impl Future<Output = R>,
    ) -> R {
        let writes = async {
            let mut ticks = interval(Duration::from_secs(1) / WRITES_PER_SECOND as u32);
            for (number, node) in self.nodes.iter().cycle().enumerate() {
                ticks.tick().await;
                put(node, &key(number), "v").await;
            }
        };

        tokio::select! {
            biased;
            () = writes => unreachable!(),
            result = work => result,
        }
    }

    /// Returns the bytes that anti-entropy sends between the sites for each write.
    async fn bytes_per_write(&self, key: impl Fn(usize) -> ObjectKey) -> usize {
        const SECONDS: usize = 12;

        self.network.repair_bytes.store(0, Relaxed);
        let time = sleep(Duration::from_secs(SECONDS as u64));
        self.while_busy(key, time).await;
        self.network.repair_bytes.load(Relaxed) / (SECONDS * WRITES_PER_SECOND)
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_in_flight_costs_no_hash_for_each_partition() {
    let bytes = Sites::start(by_tier(1_024, 4_096))
        .await
        .bytes_per_write(key)
        .await;
    assert!(bytes < 500, "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn a_busy_set_is_not_listed() {
    let size = by_tier(4_000, 10_000);
    let sites = Sites::start(256).await;
    sites.plant(0..4, 0..size);

    // A single list of the set would cost 800 to 2,000 bytes for each write.
    let bytes = sites.bytes_per_write(new_member(size)).await;
    assert!(bytes < 500, "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn a_set_that_stays_busy_is_repaired_within_seconds() {
    let sites = Sites::start(256).await;
    sites.plant(0..4, (100..10_000).step_by(2));

    // One owner has members before, among and behind the common ones. The second time, the
    // partition has just been repaired.
    let repairs = async {
        for owner in 0..by_tier(1, 2) {
            let numbers = [1, 2_097, 8_097, 20_001].map(|number| number + 2 * owner);
            sites.plant(owner..owner + 1, numbers);
            let seconds = sites.seconds_to_spread(numbers).await;
            assert!(seconds < 10, "{seconds}");
        }
    };
    sites.while_busy(new_member(10_000), repairs).await;

    sites.plant(0..1, [99]);
    let seconds = sites.seconds_to_spread([99]).await;
    assert!(seconds < 4, "{seconds}");
}

#[tokio::test(start_paused = true)]
async fn items_behind_an_equal_page_are_found() {
    // The two owners lead different exchanges.
    for owner in 0..by_tier(1, 2) {
        let sites = Sites::start(8).await;
        sites.plant(0..4, 0..2_000);
        sites.plant(owner..owner + 1, 2_000..3_100);
        assert!(sites.seconds_to_spread(2_000..3_100).await < 3);
    }
}

#[tokio::test(start_paused = true)]
async fn neighbours_remove_a_tombstone_together_so_that_neither_repairs_the_other() {
    let nodes = members::<4>(4, &Network::of_two_sites()).await;
    let key = key(0);
    let written = put(&nodes[0], &key, "v").await;
    delete(&nodes[0], &key, written.context).await;
    sleep(2 * ROUND_TRIP).await;

    let step = ROUND_TRIP / 8;
    let began = Instant::now();
    let mut uneven_for = Duration::ZERO;
    while nodes.iter().any(|node| has(node, &key)) {
        let differs = |site: usize| has(&nodes[site], &key) != has(&nodes[site + 2], &key);
        if differs(0) || differs(1) {
            uneven_for += step;
        }
        assert!(began.elapsed() < Duration::from_secs(60));
        sleep(step).await;
    }
    assert!(uneven_for <= step, "{uneven_for:?}");
}
