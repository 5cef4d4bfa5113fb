//! **No operator is needed.** Equal copies run on a platform that starts and kills them, and lists
//! them under one name. They form one cluster, remove only what they may, and lose no write.
//!
//! A seed decides the settings and some events. The name lags, fails and omits copies. The copies
//! are checked all the time, and the acknowledged writes after each event.

mod copies;
mod events;
mod load;
mod name;

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;

use self::copies::Copies;
use self::events::Events;
use self::load::Load;
use crate::dice::Dice;
use crate::invariants::Violation;
use crate::plan::Plan;
use crate::run::{Report, in_virtual_time, report};
use crate::world::World;

/// The most copies that run at a time.
const PLACES: usize = 8;

/// The settings of all copies in a run.
#[derive(Clone, Copy, Debug)]
struct Settings {
    expect: usize,
    remove_after: Duration,
    /// Whether a copy can start again with its data.
    has_directories: bool,
    without_majority: bool,
    has_linearizable: bool,
}

impl Settings {
    fn draw(dice: &mut Dice) -> Self {
        let has_directories = dice.chance(400);
        Self {
            expect: if dice.chance(200) { 1 } else { 3 },
            remove_after: Duration::from_secs(dice.within(3, 15)),
            has_directories,
            without_majority: !has_directories && dice.chance(400),
            has_linearizable: dice.chance(500),
        }
    }
}

/// A broken promise, or the result of a step that has kept them all.
type Kept<T = ()> = Result<T, Violation>;

fn broken<T>(invariant: &'static str, story: String) -> Kept<T> {
    Err(Violation {
        invariant,
        key: None,
        story,
    })
}

/// Runs the seed of a plan on a platform. Of the plan, only the engine and the durability count.
pub fn run(plan: Plan, keep_trace: bool) -> Report {
    let plan = Plan {
        nodes: PLACES,
        spare: 0,
        sites: None,
        replicas: 3,
        // Any two of five copies then share a partition.
        partitions: 64,
        grace: None,
        faults: Default::default(),
        ..plan
    };

    in_virtual_time(plan, keep_trace, async |world| {
        let violation = play(world).await.err();
        report(world.record(), violation, world.counts())
    })
}

async fn play(world: &Arc<World>) -> Kept {
    let mut dice = Dice::new(world.plan().seed, "platform");
    let settings = Settings::draw(&mut dice);
    let copies = Copies::new(world, settings);
    let load = Load::new(world, settings);
    let mut events = Events {
        copies: &copies,
        load: &load,
        dice,
    };

    tokio::select! {
        biased;
        broken = copies.watch() => broken,
        played = events.play() => played,
        never = load.run() => never,
    }
}

/// Returns the nodes that run.
fn running(world: &World) -> impl Iterator<Item = (usize, Arc<Parts>)> {
    let places = world.running().into_iter();
    places.filter_map(|place| Some((place, world.parts(place)?)))
}
