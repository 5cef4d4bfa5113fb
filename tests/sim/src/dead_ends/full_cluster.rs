//! Ordinary writes fill all disks, and the operator adds a node with a large one.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv::coordinator::View;
use dynamokv::ring::{NodeId, Placement};
use tokio::time::sleep;

use super::operator::Operator;
use super::{Ballast, Kind};
use crate::plan::Fault;
use crate::run::GAUGING;

/// The disks are full after so many failed puts in a row.
const FAILURES: usize = 6;
/// A share fits if the disk has room for so many further values.
const SPARE_VALUES: usize = 5;

/// What the operator has had to do beside adding the node.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Relief {
    /// The number of disks that were enlarged, since the status asked for that.
    pub enlarged: usize,
    /// The number of old members that have gained a value.
    pub receivers: usize,
    /// Whether each partition has a majority of owners without those members.
    pub keeps_majorities: bool,
}

/// Fills the cluster, and relieves it by a join. Needs the log engine, and a free place.
///
/// # Errors
/// The story of a dead end.
pub async fn join_full_cluster(mut ballast: Ballast) -> Result<Relief, String> {
    let world = ballast.world.clone();
    let members = world.occupied();
    ballast.create_keyspace().await?;
    ballast.load(&members).await;
    ballast.rest("before the disks fill").await?;

    // Each disk is just large enough, and further writes take the rest.
    let before = ballast.admin()?.parts.view();
    let fitting = shares(&ballast, before.current.as_ref());
    for place in &members {
        let room = 2 * ballast.value_bytes as u64;
        world.host(*place, |host| host.disk().leave_space(Some(room)));
    }
    let mut failures = 0;
    for place in members.iter().cycle() {
        failures = if ballast.add(*place).await {
            0
        } else {
            failures + 1
        };
        if failures == FAILURES {
            break;
        }
    }

    let address_at = |place: &usize| world.host(*place, |host| host.address().to_owned());
    let seeds = members.iter().map(address_at).collect();
    let place = (0..world.places()).find(|place| !members.contains(place));
    let place = place.ok_or("no place is free")?;
    world.host(place, |host| host.replace_disk(seeds, None));
    world.start(place)?;
    world.count("joins of a full cluster", 1);

    let enlarged = follow_join(&ballast, &before).await?;
    let after = ballast.admin()?.parts.view();
    let has_registers = ballast.kind == Kind::Linearizable || world.plan().has(Fault::Registers);
    let keeps_majorities = keeps_majorities(&before, &after);

    // A greater N may have waited for this node. The manual says that full disks hold that up.
    let only_adds = after.current.replication_factor() == before.current.replication_factor();
    if enlarged > 0 && keeps_majorities && only_adds && !has_registers {
        return Err(format!(
            "the join has waited for {enlarged} disks that no majority needs"
        ));
    }

    // One node need not relieve all others. The operator enlarges the disks that stay too small.
    let needed = shares(&ballast, after.current.as_ref());
    for place in members {
        world.host(place, |host| {
            let of =
                |shares: &BTreeMap<NodeId, usize>| host.id.and_then(|id| shares.get(&id).copied());
            let lacking =
                (of(&needed).unwrap_or(0) + SPARE_VALUES).saturating_sub(of(&fitting).unwrap_or(0));
            host.disk()
                .enlarge((lacking * ballast.value_bytes * 5 / 4) as u64);
        });
    }
    ballast.check().await?;

    let owners = ballast
        .owners(before.current.as_ref())
        .zip(ballast.owners(after.current.as_ref()));
    let gainers = owners.flat_map(|(old, new)| new.iter().filter(|id| !old.contains(id)));
    let receivers: BTreeSet<_> = gainers.filter(|id| before.current.contains(**id)).collect();
    Ok(Relief {
        enlarged,
        receivers: receivers.len(),
        keeps_majorities,
    })
}

/// Returns the number of values that each member owns.
fn shares(ballast: &Ballast, ring: &dyn Placement) -> BTreeMap<NodeId, usize> {
    let mut shares = BTreeMap::new();
    for owner in ballast.owners(ring).flatten() {
        *shares.entry(*owner).or_default() += 1;
    }
    shares
}

/// Returns whether each partition has a majority of owners without the old members that gain it.
fn keeps_majorities(before: &View, after: &View) -> bool {
    after.current.partition_ids().all(|id| {
        let owners = after.current.owners_of(id);
        let gains =
            |owner: &&NodeId| before.current.contains(**owner) && !before.current.owns(**owner, id);
        owners.iter().filter(gains).count() * 2 < owners.len()
    })
}

/// Waits for the end of the join, and enlarges the disks as the status says. Returns how often.
async fn follow_join(ballast: &Ballast, before: &View) -> Result<usize, String> {
    let mut operator = Operator::new(&ballast.world);
    loop {
        sleep(GAUGING).await;
        let view = ballast.admin()?.parts.view();
        if view.current.members().len() > before.current.members().len() {
            return Ok(operator.enlarged.len());
        }
        operator.attend(ballast).await?;
    }
}
