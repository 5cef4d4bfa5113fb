//! A site is destroyed, and the operator removes it by the guide. The other disks have room only
//! for the new layout.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::{NodeId, PartitionRing, Placement, Zone};
use dynamokv::rpc::pb::control_call::Operation;
use dynamokv::rpc::pb::{ControlCall, RemoveZoneRequest};
use tokio::time::sleep;

use super::operator::Operator;
use super::{Ballast, Kind};
use crate::admin::Admin;
use crate::invariants::outcomes_hold::Wish;
use crate::run::GAUGING;
use crate::world::World;

/// The time in which the others notice the loss.
const NOTICING: Duration = Duration::from_secs(10);
/// Room on each disk for probes, beside the values that it gains and all data of other clients.
const SPARE_BYTES: u64 = 128 << 10;

/// Loses a site without which each key has a replica, if there is one. A survivor crashes right
/// after the command if `with_crash`; otherwise no put may fail.
///
/// # Errors
/// The story of a dead end.
pub async fn remove_lost_site(mut ballast: Ballast, with_crash: bool) -> Result<(), String> {
    let world = ballast.world.clone();
    let ring = ballast.admin()?.parts.view().current.clone();
    let zones = BTreeSet::from_iter(ring.members().iter().map(|member| &member.zone));
    let Some((zone, next)) = zones
        .into_iter()
        .find_map(|zone| Some((zone, without(ring.as_ref(), zone)?)))
    else {
        return Ok(());
    };

    let used = |place: usize| world.host(place, |host| host.disk().used_bytes());
    let other_bytes = SPARE_BYTES + world.occupied().into_iter().map(used).sum::<u64>();
    ballast.create_keyspace().await?;
    ballast.load(&world.occupied()).await;
    ballast.rest("before the loss").await?;

    for place in world.occupied() {
        let id = world.host(place, |host| host.id).unwrap_or(NodeId(0));
        if !next.contains(id) {
            // The rings do not tell a removal from a leave that was cancelled earlier.
            world.allow(Wish::Leave(id));
            world.end_for_good(place);
            world.host(place, |host| host.vacate());
            continue;
        }

        let owners = ballast.owners(ring.as_ref()).zip(ballast.owners(&next));
        let gained = owners.filter(|(old, new)| !old.contains(&id) && new.contains(&id));
        let room = (gained.count() * ballast.value_bytes * 5 / 4) as u64 + other_bytes;
        world.host(place, |host| host.disk().leave_space(Some(room)));
    }
    sleep(NOTICING).await;

    let admin = ballast.admin()?;
    remove_zone(&world, zone.as_str(), next.replication_factor()).await?;
    world.count("lost sites", 1);
    if with_crash {
        world.crash(admin.place, 0);
        world.start(admin.place)?;
    }

    follow_removal(&mut ballast, &next, with_crash).await?;
    ballast.check().await
}

/// Removes a zone through the first node that runs, also without a majority.
///
/// # Errors
/// The refusal.
pub async fn remove_zone(world: &Arc<World>, zone: &str, replicas: usize) -> Result<(), String> {
    let mut request = RemoveZoneRequest::default();
    request.zone = zone.to_owned();
    request.replicas = replicas as u32;
    request.without_majority = true;
    let mut call = ControlCall::default();
    call.operation = Some(Operation::RemoveZone(request));

    world.allow(Wish::Replicas);
    let admin = Admin::all(world).into_iter().next().ok_or("no node runs")?;
    let removed = admin.parts.service().control(call).await;
    removed
        .map(drop)
        .map_err(|error| format!("the zone {zone} is not removed: {error}"))
}

/// Returns the ring that the guide recommends without a zone, if that has no only replicas.
fn without(ring: &dyn Placement, zone: &Zone) -> Option<PartitionRing> {
    let mut members = ring.members().to_vec();
    members.retain(|member| member.zone != *zone);
    let survivors = |id| {
        let owners = ring.owners_of(id).iter();
        owners
            .filter(|owner| members.iter().any(|member| member.id == **owner))
            .count()
    };

    let replicas = ring.partition_ids().map(survivors).min()?;
    let is_possible = replicas > 0 && members.len() > 1;
    is_possible.then(|| PartitionRing::new(ring.partitions(), replicas.max(2), members).ok())?
}

/// Writes until the removal has finished. No other ring may come between.
async fn follow_removal(
    ballast: &mut Ballast,
    next: &PartitionRing,
    with_crash: bool,
) -> Result<(), String> {
    let world = ballast.world.clone();
    let mut operator = Operator::new(&world);

    loop {
        let admin = ballast.admin()?;
        let view = admin.parts.view();
        if view
            .next
            .as_ref()
            .is_some_and(|ring| ring.fingerprint() != next.fingerprint())
        {
            return Err(format!(
                "the removal leads to another ring: {:?}",
                view.fence
            ));
        }
        if view.current.fingerprint() == next.fingerprint() {
            return Ok(());
        }
        operator.attend(ballast).await?;

        let must_work = ballast.kind == Kind::Siblings && !with_crash;
        if !ballast.probe(admin.place).await && must_work {
            return Err("a put has failed during the removal of a zone".to_owned());
        }
        sleep(GAUGING).await;
    }
}
