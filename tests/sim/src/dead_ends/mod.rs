//! **No dead end.** Once the share of each node fits on its disk, and its links carry any bytes,
//! writes return and replicas converge.
//!
//! Each scenario begins with a cluster at rest and takes it to a limit. The operator then does only
//! what the manual says.

mod ballast;
mod full_cluster;
mod lost_site;
mod operator;
mod thin_link;

use std::sync::Arc;

pub(crate) use self::ballast::KEYSPACE;
pub use self::ballast::{Ballast, Kind};
pub use self::full_cluster::{Relief, join_full_cluster};
pub use self::lost_site::{remove_lost_site, remove_zone};
pub use self::thin_link::{Crossing, cross_thin_link};
use crate::dice::Dice;
use crate::disk::EngineKind;
use crate::plan::Fault;
use crate::world::World;

const CHANGES_END: &str = "overfull_changes_end";
const LINKS_CARRY: &str = "thin_links_carry";

/// Plays a scenario that suits the run, if its seed has one. Returns whether it has.
pub(crate) async fn play_one(world: &Arc<World>) -> bool {
    let plan = world.plan();
    if plan.has(Fault::ManyPartitions) {
        return false;
    }

    let mut dice = Dice::new(plan.seed, "dead ends");
    let kind = if dice.chance(300) {
        Kind::Linearizable
    } else {
        Kind::Siblings
    };
    let values = dice.within(4, 16) as usize * world.occupied().len();
    let has_small_disks = plan.has(Fault::SmallDisks) && plan.engine == EngineKind::Log;

    let (checker, outcome) = if plan.sites.is_some() && dice.chance(300) {
        let ballast = Ballast::new(world, kind, values);
        (
            CHANGES_END,
            remove_lost_site(ballast, dice.chance(400)).await,
        )
    } else if plan.sites.is_some() && dice.chance(200) {
        let ballast = Ballast::new(world, Kind::Siblings, 4).of_size(300 << 10);
        (
            LINKS_CARRY,
            cross_thin_link(ballast, 50 << 10).await.map(drop),
        )
    } else if has_small_disks && world.occupied().len() < world.places() {
        let ballast = Ballast::new(world, kind, values);
        (CHANGES_END, join_full_cluster(ballast).await.map(drop))
    } else {
        return false;
    };

    if let Err(story) = outcome {
        world.violate(checker, story);
    }
    true
}
