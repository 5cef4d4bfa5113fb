//! Deliberate bugs that the simulator finds too rarely. Each breaks a promise that holds without
//! it. The nodes run in virtual time.
#![allow(clippy::unwrap_used)]

// Its sites are for other tests.
#[expect(dead_code)]
#[path = "virtual_time/cluster.rs"]
mod cluster;
#[path = "planted/copies.rs"]
mod copies;
#[path = "virtual_time/faulty_peers.rs"]
mod faulty_peers;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{Network, delete, get, members, put, set_keyspace, until};
use dynamokv::coordinator::Error;
use dynamokv::register::{Acceptor, Owners, Register, Scan, Slot, Vote};
use dynamokv::ring::{NodeId, PartitionId, PartitionRing};
use dynamokv::rpc::pb::RemoveRequest;
use dynamokv::rpc::{PeerRequest, PeerResponse, PeerService};
use dynamokv::storage::{
    Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions, planted, visible_values,
};
use dynamokv_api::{Outcome, Request, Store, Trusted, Write};
use tokio::time::sleep;

/// Returns whether a value stays deleted while another member keeps a hint with it for the only
/// owner, for longer than tombstones are kept.
async fn the_deleted_value_stays_deleted() -> bool {
    let network = Network::default();
    let [owner, holder] = members(1, &network).await;
    let of_owner = |key: &ObjectKey| owner.view().current.owners(key.token()) == [owner.id()];
    let keys = (0..).map(|n| ObjectKey::new("default", format!("key-{n}")).unwrap());
    let key = keys.into_iter().find(of_owner).unwrap();
    network.broken.store(true, Ordering::Relaxed);
    let held = put(&holder, &key, "v").await;
    assert_eq!(held.coordinator, holder.id());
    network.keeps_hints.store(true, Ordering::Relaxed);
    network.broken.store(false, Ordering::Relaxed);
    delete(&owner, &key, held.context).await;
    sleep(Duration::from_secs(40)).await;
    network.keeps_hints.store(false, Ordering::Relaxed);
    sleep(Duration::from_secs(60)).await;
    let state = owner.store().get(&key).unwrap();
    state.is_none_or(|state| state.values().count() == 0)
}

/// Returns whether a value without a ttl stays replaced by a later one that has expired, although
/// only an absent member has ever had it.
async fn the_unseen_value_stays_replaced() -> bool {
    let network = Network::default();
    let nodes: [_; 3] = members(3, &network).await;
    set_keyspace(&nodes, "profiles", "last-writer").await;
    let [present, _, absent] = &nodes;
    let key = ObjectKey::new("profiles", "key").unwrap();

    network.apart.lock().insert(absent.id());
    put(absent, &key, "earlier").await;
    sleep(Duration::from_secs(1)).await;

    let mut later = Write::put("later");
    later.ttl = Some(Duration::from_secs(1));
    let later = Request::new("profiles", "key", later);
    let outcome: Outcome = present.service().send(&Trusted, later).await;
    outcome.unwrap();
    sleep(Duration::from_secs(60)).await;

    network.apart.lock().clear();
    sleep(Duration::from_secs(90)).await;
    let state = present.store().get(&key).unwrap();
    state.is_none_or(|state| visible_values(&state).is_empty())
}

/// Returns whether, of two starts on one data directory, only the first one can redeem the restart
/// ticket.
async fn a_ticket_is_redeemed_once() -> bool {
    let network = Network::default();
    let [keeper, stopped] = members(2, &network).await;
    let service = keeper.service();
    let ticket = async |redeem| {
        let request = PeerRequest::RestartTicket {
            node: stopped.id(),
            ticket: 7,
            redeem,
        };
        let done = service.answer(Default::default(), request).await;
        done.unwrap() == PeerResponse::Done(true)
    };
    assert!(ticket(false).await && ticket(true).await);
    !ticket(true).await
}

/// Returns whether an acknowledged linearizable write is there after its two owners were cut off,
/// an operator has ordered their removal, and the network was mended. Two orders `at_once` go
/// through two nodes, neither of which knows of the other.
async fn a_register_outlasts_removals(at_once: bool) -> bool {
    let network = Network::default();
    let nodes: [_; 5] = members(3, &network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;

    let key = ObjectKey::new("locks", "key").unwrap();
    let owners = nodes[0].view().current.owners(key.token()).to_vec();
    let node = |id: NodeId| nodes.iter().find(|parts| parts.id() == id).unwrap();
    let cut_off = &owners[..2];
    let third = node(owners[2]).service();
    network.apart.lock().extend(cut_off);
    put(node(cut_off[0]), &key, "v").await;
    let other = nodes
        .iter()
        .find(|parts| !owners.contains(&parts.id()))
        .unwrap()
        .service();
    let order = |id: NodeId| RemoveRequest {
        node: id.to_string(),
        without_majority: false,
    };
    if at_once {
        let (first, second) = tokio::join!(
            third.remove(order(cut_off[0])),
            other.remove(order(cut_off[1]))
        );
        assert!(first.is_ok() && second.is_ok());
    } else {
        third.remove(order(cut_off[0])).await.unwrap();
        // It is refused, unless the bug is planted.
        let _ = third.remove(order(cut_off[1])).await;
    }
    sleep(Duration::from_secs(60)).await;
    network.apart.lock().clear();

    let mut values = None;
    until(async || {
        let read = get(node(owners[2]), &key).await;
        values = read
            .ok()
            .filter(|read| !read.degraded)
            .map(|read| read.values.len());
        values.is_some()
    })
    .await;
    values == Some(1)
}

fn run(bug: Option<&'static str>, promise: impl Future<Output = bool>) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    planted::with(bug, || runtime.block_on(promise))
}

#[test]
fn a_deleted_value_stays_deleted_unless_only_owners_are_asked() {
    assert!(run(None, the_deleted_value_stays_deleted()));
    let bug = Some("member-not-asked");
    assert!(!run(bug, the_deleted_value_stays_deleted()));
}

#[test]
fn an_unseen_value_stays_replaced_unless_only_seen_ones_are_awaited() {
    assert!(run(None, the_unseen_value_stays_replaced()));
    let bug = Some("unseen-values-ignored");
    assert!(!run(bug, the_unseen_value_stays_replaced()));
}

#[test]
fn a_ticket_is_redeemed_once_unless_it_is_not_struck_out() {
    assert!(run(None, a_ticket_is_redeemed_once()));
    let bug = Some("ticket-redeemed-twice");
    assert!(!run(bug, a_ticket_is_redeemed_once()));
}

#[test]
fn a_register_outlasts_removals_unless_its_loss_is_accepted_unasked() {
    assert!(run(None, a_register_outlasts_removals(false)));
    let bug = Some("loss-accepted-unasked");
    assert!(!run(bug, a_register_outlasts_removals(false)));
}

#[test]
fn a_register_outlasts_two_removals_at_once_unless_each_is_checked_alone() {
    assert!(run(None, a_register_outlasts_removals(true)));
    let bug = Some("removals-checked-apart");
    assert!(!run(bug, a_register_outlasts_removals(true)));
}

const PARTITION: PartitionId = PartitionId(0);

/// The acceptor of a node with an empty disk.
fn acceptor(node: u64) -> Acceptor {
    let disk = Arc::new(MemoryEngine::new(Family::CLUSTER));
    Acceptor::open(ObjectStore::open(disk, StoreOptions::new(node, 1)).unwrap()).unwrap()
}

/// Returns whether a write counts as decided that only one of three owners has: another one has
/// accepted it, lost its disk and caught up before the write arrived there.
fn a_lost_vote_decides() -> bool {
    let ring = PartitionRing::new(1, 1, []).unwrap();
    let key = ObjectKey::new("locks", "key").unwrap();
    let accept = |node, acceptor: &Acceptor| {
        let step = |slot: &mut Slot| Ok::<_, Error>(slot.accept(10, &Register::default()));
        let (mut response, _) = acceptor.update(PARTITION, &key, step).unwrap();
        Vote {
            node: NodeId(node),
            voter_state: response.voter_states.remove(0),
            slot: response.slot,
        }
    };
    let [first, second] = [1, 2].map(acceptor);
    for acceptor in [&first, &second] {
        assert!(acceptor.promote(PARTITION, 0, 0).unwrap());
    }
    let lost = accept(1, &first);
    let mut learner = acceptor(1).voter_state(PARTITION).unwrap();
    learner.generations.insert(1, 1);
    let scan = Scan {
        voter_states: vec![learner],
        ..Scan::default()
    };
    assert_eq!(second.scan(&ring, &scan).unwrap().0.listed, []);
    let owners = Owners {
        deciding: vec![[1, 2, 3].map(NodeId).to_vec()],
        ..Owners::default()
    };
    owners.is_quorum(&[lost, accept(2, &second)])
}

#[test]
fn a_lost_vote_decides_only_if_generations_are_ignored() {
    assert!(!a_lost_vote_decides());
    let bug = Some("generation-ignored");
    assert!(planted::with(bug, a_lost_vote_decides));
}

#[test]
fn a_late_message_revives_a_forgotten_register_only_without_the_floor() {
    let is_revived = || {
        let acceptor = acceptor(1);
        let ring = PartitionRing::new(1, 1, []).unwrap();
        let key = ObjectKey::new("locks", "key").unwrap();
        let accepts = |ballot| {
            let step = |slot: &mut Slot| Ok::<_, Error>(slot.accept(ballot, &Register::default()));
            !acceptor.update(PARTITION, &key, step).unwrap().0.is_outbid
        };
        assert!(accepts(20));
        let page = acceptor.list(&ring, &[PARTITION], None).unwrap();
        acceptor.forget(&ring, &page.listed[0]).unwrap();
        accepts(10)
    };
    assert!(!is_revived());
    assert!(planted::with(Some("floor-not-raised"), is_revived));
}
