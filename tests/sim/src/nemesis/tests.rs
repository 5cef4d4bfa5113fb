//! Rare situations in which the operator once left a cluster without rest.

use dynamokv::rpc::pb::RemoveRequest;
use tokio::time::timeout;

use super::*;
use crate::admin::{Admin, create};
use crate::plan::Plan;
use crate::run::{SETTLING_MAX, form};

/// The place that loses its disk.
const LOST: usize = 4;

async fn formed() -> Arc<World> {
    let mut plan = Plan::new(1, 0);
    plan.faults.clear();
    plan.nodes = 5;
    let world = World::new(plan, false);
    form(&world).await.unwrap();
    world
}

async fn after_loss(loss: Loss) -> Nemesis {
    let mut nemesis = Nemesis::new(&formed().await);
    assert!(nemesis.operator.lose_disk(LOST, loss, &mut nemesis.dice));
    nemesis
}

async fn recovers(mut nemesis: Nemesis) {
    timeout(SETTLING_MAX, nemesis.mend()).await.unwrap();
    assert_eq!(nemesis.world.at_rest(), Ok(()));
    nemesis.world.end();
}

fn copied_place(nemesis: &Nemesis) -> usize {
    let is_copied = |place: &usize| nemesis.operator.is_copied(*place);
    (0..LOST).find(is_copied).unwrap()
}

/// That happens to a node that enters a ring after it has lost its disk.
#[tokio::test(start_paused = true)]
async fn a_dead_member_that_no_node_replaces_is_removed() {
    let nemesis = after_loss(Loss::Replaced).await;
    nemesis.world.host(LOST, |host| host.config.replace = None);
    recovers(nemesis).await;
}

#[tokio::test(start_paused = true)]
async fn a_replacement_joins_as_a_new_node_if_the_dead_one_is_gone() {
    let mut nemesis = after_loss(Loss::Replaced).await;
    let world = Arc::clone(&nemesis.world);
    let replaced = || world.host(LOST, |host| host.config.replace.clone());

    let request = RemoveRequest {
        node: replaced().unwrap(),
        ..RemoveRequest::default()
    };
    let service = Admin::at(&world, 0).unwrap().parts.service();
    service.remove(request).await.unwrap();
    sleep(Duration::from_secs(20)).await;

    nemesis.tend().await;
    assert_eq!(replaced(), None);
    recovers(nemesis).await;
}

/// A member that returns without the changes that it has missed gives up its votes. An empty disk
/// has the same effect.
#[tokio::test(start_paused = true)]
async fn a_replacement_that_is_held_back_by_a_learner_is_forced() {
    const ABSENT: usize = 1;
    let world = formed().await;
    assert!(create(&world, "locks", "linearizable").await);
    let mut nemesis = Nemesis::new(&world);

    world.host(ABSENT, |host| host.away = Some(Away::CutOff));
    let operator = &mut nemesis.operator;
    assert!(operator.lose_disk(LOST, Loss::Replaced, &mut nemesis.dice));
    world.host(ABSENT, |host| host.away = None);

    world.crash(ABSENT, 0);
    world.host(ABSENT, |host| host.empty_disk());
    world.start(ABSENT).unwrap();
    sleep(Duration::from_secs(10)).await;

    recovers(nemesis).await;
    assert!(world.counts()["held removals forced"] > 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_snapshot_runs_elsewhere_does_not_stay_away() {
    let nemesis = after_loss(Loss::Foreign).await;
    let copied = copied_place(&nemesis);

    for place in 0..LOST {
        assert_eq!(nemesis.may_be_away(place), place != copied);
    }
    recovers(nemesis).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_its_copy_has_outdated_is_replaced() {
    let mut nemesis = after_loss(Loss::Foreign).await;
    let copied = copied_place(&nemesis);
    nemesis.world.crash(copied, 0);
    nemesis.world.host(copied, |host| host.turned_away = true);

    nemesis.operator.hurry();
    nemesis.operator.replace(&mut nemesis.dice).await;
    assert_eq!(nemesis.world.host(copied, |host| host.id), None);
    recovers(nemesis).await;
}
