//! Full disks, lost sites and thin links, in the layouts of the manual.

use std::time::Duration;

use dynamokv::api::{KeyspaceSettings, Trusted};
use dynamokv::rpc::pb::ReadRecordsRequest;
use dynamokv::storage::ObjectKey;
use dynamokv_sim::dead_ends::{
    Ballast, Kind, Relief, cross_thin_link, join_full_cluster, remove_lost_site, remove_zone,
};
use dynamokv_sim::{EngineKind, Fault, Plan, Sites};
use tokio::time::{Instant, sleep};

use super::{A_WHILE, Cluster, run, until};

/// A plan with disks that can fill, and a free place.
fn small_disks(nodes: usize) -> Plan {
    let mut plan = Cluster::plan(nodes).with(&[Fault::SmallDisks, Fault::Join]);
    plan.engine = EngineKind::Log;
    plan
}

fn in_sites(plan: Plan, nodes: &'static [usize], replicas: usize) -> Plan {
    plan.in_sites(Sites {
        nodes,
        replicas,
        round_trip: Duration::from_millis(40),
    })
}

/// Returns the relief of the first cluster in which old members gain values. With three replicas,
/// a majority of each partition must remain without them.
async fn relieve(mut plan: Plan, kind: Kind, values_each: usize) -> Result<Relief, String> {
    for seed in 1..=10 {
        plan.seed = seed;
        let cluster = Cluster::start(plan.clone()).await;
        let ballast = Ballast::new(&cluster.world, kind, values_each * plan.nodes);
        let relief = join_full_cluster(ballast).await;
        cluster.world.end();

        println!("{} nodes, {kind:?}, seed {seed}: {relief:?}", plan.nodes);
        let is_of_interest =
            |it: &Relief| it.receivers > 0 && it.keeps_majorities == (plan.replicas > 2);
        if relief.as_ref().map_or(true, is_of_interest) {
            return relief;
        }
    }
    panic!("no join moves values between old members in that way");
}

fn needs_no_disk(relief: Result<Relief, String>) -> bool {
    relief.is_ok_and(|relief| relief.enlarged == 0)
}

#[test]
fn a_join_relieves_full_members_whose_gains_exceed_their_reserve() {
    async fn six() -> bool {
        needs_no_disk(relieve(small_disks(6), Kind::Siblings, 60).await)
    }
    async fn twelve() -> bool {
        needs_no_disk(relieve(small_disks(12), Kind::Siblings, 30).await)
    }
    check!(six, FullReceiverAwaited);
    assert!(run(twelve()));
}

#[tokio::test(start_paused = true)]
async fn a_join_relieves_members_that_are_full_of_linearizable_keys() {
    assert!(needs_no_disk(
        relieve(small_disks(8), Kind::Linearizable, 30).await
    ));
}

/// With two replicas, no majority remains without a receiver.
fn two_replicas() -> Plan {
    let mut plan = small_disks(6);
    plan.replicas = 2;
    plan
}

#[test]
fn a_receiver_that_a_majority_needs_uses_its_reserve() {
    async fn scenario() -> bool {
        needs_no_disk(relieve(two_replicas(), Kind::Siblings, 6).await)
    }
    check!(scenario, ReserveNotLent);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_enlarged_as_the_status_says_ends_the_join() {
    let relief = relieve(two_replicas(), Kind::Siblings, 100).await.unwrap();
    assert!(
        (1..=relief.receivers).contains(&relief.enlarged),
        "{relief:?}"
    );
}

#[test]
fn a_lost_site_is_removed_without_filling_the_other() {
    async fn remove(kind: Kind, with_crash: bool) -> bool {
        let cluster = Cluster::start(in_sites(small_disks(0), &[3, 3], 4)).await;
        let ballast = Ballast::new(&cluster.world, kind, 200);
        let removed = remove_lost_site(ballast, with_crash).await;
        println!("{kind:?}: {removed:?}");
        removed.is_ok() && cluster.world.occupied().len() == 3
    }
    async fn scenario() -> bool {
        remove(Kind::Siblings, false).await
    }
    check!(scenario, ReplicasKept);
    assert!(run(remove(Kind::Linearizable, true)));
}

#[tokio::test(start_paused = true)]
async fn a_site_that_is_lost_during_the_removal_of_another_brings_its_own_replicas() {
    let cluster = Cluster::start(in_sites(Cluster::plan(0), &[2, 2, 2], 6)).await;
    let world = &cluster.world;
    let [second, third] = [2, 4].map(|place| world.plan().sites.unwrap().name_of(place));

    (4..6).for_each(|place| world.end_for_good(place));
    sleep(A_WHILE).await;
    remove_zone(world, third, 4).await.unwrap();
    (2..4).for_each(|place| world.end_for_good(place));
    sleep(A_WHILE).await;
    remove_zone(world, second, 2).await.unwrap();

    let refusal = remove_zone(world, third, 3).await.unwrap_err();
    assert!(refusal.contains("leaves 2 replicas"), "{refusal}");

    let ring = || cluster.node(0).view().current.clone();
    until("both sites are gone", || ring().members().len() == 2).await;
    assert_eq!(ring().replication_factor(), 2);
}

#[test]
fn large_values_cross_a_thin_link_once_for_each_replica() {
    async fn scenario() -> bool {
        let cluster = Cluster::start(in_sites(Cluster::plan(0), &[2, 2], 4)).await;
        let ballast = Ballast::new(&cluster.world, Kind::Siblings, 6).of_size(4_000_000);
        let crossing = cross_thin_link(ballast, 1_000_000).await;
        println!("{crossing:?}");
        crossing.is_ok_and(|it| it.took.as_secs() <= 120 && it.bytes <= 100_000_000)
    }
    check!(scenario, ProgressIgnored);
}

/// Returns sites with large values of both kinds. Each value needs 12 s on a link between them.
async fn behind_a_thin_link(nodes: &'static [usize], replicas: usize) -> Cluster {
    let cluster = Cluster::start(in_sites(Cluster::plan(0), nodes, replicas)).await;
    cluster
        .set(&KeyspaceSettings::name_of("locks"), "create linearizable")
        .await;
    sleep(A_WHILE).await;

    for keyspace in ["app", "locks"] {
        for number in 0..6 {
            let key = ObjectKey::new(keyspace, number.to_string()).unwrap();
            let value = Some(vec![0; 600_000].into());
            cluster
                .write(0, &key, value, bytes::Bytes::new())
                .await
                .unwrap();
        }
    }
    cluster.rest().await;
    cluster
        .world
        .network(|network| network.set_bandwidth(Some(50_000)));
    cluster
}

#[test]
fn a_change_moves_large_values_and_registers_over_a_thin_link() {
    async fn change(nodes: &'static [usize], replicas: usize) -> bool {
        let cluster = behind_a_thin_link(nodes, replicas).await;
        let began = Instant::now();
        let ring = cluster.fence(0).number;
        cluster.raise_weight(4).await;

        while cluster.fence(0).number == ring && began.elapsed().as_secs() < 1_500 {
            sleep(A_WHILE).await;
        }
        let bytes = cluster.world.network(|network| network.crossed_bytes());
        println!("{bytes} bytes in {:?}", began.elapsed());
        cluster.fence(0).number > ring
    }
    // The receiver has no source in its own site.
    async fn scenario() -> bool {
        change(&[2, 2, 1], 2).await
    }
    assert!(run(change(&[3, 2], 3)));
    check!(scenario, ProgressIgnored);
}

#[test]
fn a_backup_reads_large_values_and_registers_over_a_thin_link() {
    async fn scenario() -> bool {
        // Some keys have no replica in the site of the reader.
        let cluster = behind_a_thin_link(&[2, 2, 1], 2).await;
        let service = cluster.node(4).service();
        let mut request = ReadRecordsRequest::default();
        let mut records = 0;
        loop {
            let read = service.read_records(&Trusted, request.clone()).await;
            let Some(page) = read.inspect_err(|error| println!("{error:?}")).ok() else {
                return false;
            };
            records += page.records.len();
            if page.next.is_empty() || !page.absent.is_empty() {
                println!("{records} records, absent: {:?}", page.absent);
                return records == 12 && page.absent.is_empty();
            }
            request.cursor = page.next;
        }
    }
    check!(scenario, ProgressIgnored);
}
