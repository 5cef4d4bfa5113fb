//! A site takes large values during a cut, and its links return with little bandwidth.

use std::time::Duration;

use tokio::time::sleep;

use super::Ballast;
use crate::run::{SETTLING_MAX, await_rest};

/// The time in which the sites notice a cut.
const NOTICING: Duration = Duration::from_secs(10);
/// The copies may take this many times as long as their bytes need.
const SLOWNESS_MAX: u32 = 4;

/// What the convergence has cost.
#[derive(Debug)]
pub struct Crossing {
    /// The time from the end of the cut.
    pub took: Duration,
    /// The bytes on all links between sites.
    pub bytes: u64,
}

/// Writes the values in one site, and lets them cross links of so many bytes a second.
///
/// # Errors
/// The story of a dead end.
pub async fn cross_thin_link(mut ballast: Ballast, bandwidth: u64) -> Result<Crossing, String> {
    let world = ballast.world.clone();
    let plan = world.plan();
    world.network(|network| network.set_sites(plan.sites));
    ballast.create_keyspace().await?;

    let admin = ballast.admin()?;
    let mut near = world.occupied();
    near.retain(|place| !plan.are_apart(admin.place, *place));
    world.network(|network| network.isolate(&near));
    sleep(NOTICING).await;
    ballast.load(&near).await;

    let ring = admin.parts.view().current.clone();
    let copies = ballast.owners(ring.as_ref()).flatten().count();
    let needed = Duration::from_secs((copies * ballast.value_bytes) as u64 / bandwidth);

    let began = world.now();
    world.count("thin links", 1);
    world.network(|network| {
        network.isolate(&[]);
        network.set_bandwidth(Some(bandwidth));
    });
    let rested = await_rest(&world, SETTLING_MAX + needed * SLOWNESS_MAX).await;
    let crossing = Crossing {
        took: world.now() - began,
        bytes: world.network(|network| network.crossed_bytes()),
    };
    rested.map_err(|reasons| format!("after {crossing:?}: {}", reasons.join(", ")))?;

    world.network(|network| network.set_bandwidth(None));
    ballast.check().await?;
    Ok(crossing)
}
