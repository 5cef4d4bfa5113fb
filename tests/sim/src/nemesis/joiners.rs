//! Joiners that die or cannot be called.
//!
//! A joiner that fails before it has its data must stay out of the ring until it is back. Only such
//! a joiner dies for good: a later one may be a member already, and would be a lost disk.

use std::num::NonZeroU32;
use std::time::Duration;

use dynamokv::gossip::Stage;
use dynamokv::ring::NodeId;

use super::operator::Loss;
use super::progress::{Progress, mark};
use super::{LONG, Nemesis, SHORT};

use crate::admin::Admin;
use crate::invariants::outcomes_hold::Wish;
use crate::network::Place;
use crate::world::World;

/// The stages at which joiners fail. Most fail while they copy.
const STAGES: [Stage; 6] = [
    Stage::Announced,
    Stage::Double,
    Stage::Double,
    Stage::Double,
    Stage::Streamed,
    Stage::ReadNew,
];
/// The weight with which joiners become the only owners of some partitions.
const HEAVY: NonZeroU32 = NonZeroU32::new(800).unwrap();

/// A joiner that has failed.
pub(super) struct LostJoiner {
    id: NodeId,
    place: usize,
    failure: Failure,
    /// When it is back, or is removed.
    until: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Dead,
    Down,
    /// Its firewall drops the calls of other nodes.
    Uncallable,
}

impl LostJoiner {
    pub(super) fn hurry(&mut self) {
        self.until = Duration::ZERO;
    }
}

impl Nemesis {
    /// Starts up to N nodes at once, and lets them fail.
    pub(super) async fn lose_joiners(&mut self) {
        let count = self.dice.within(1, self.world.plan().replicas as u64 + 1);
        let is_heavy = self.dice.chance(500);
        let places = self.add_joiners(count, is_heavy);
        if places.is_empty() {
            return self.free_places().await;
        }
        self.fail_joiners(&places).await;

        // The operator may start others before it removes the dead ones.
        if self.dice.chance(600) {
            self.add_joiners(count, is_heavy);
        }
    }

    /// Loses the disk at a place, and lets the node fail that replaces it.
    pub(super) async fn fail_replacement(&mut self, place: usize) {
        if self
            .operator
            .lose_disk(place, Loss::Replaced, &mut self.dice)
        {
            self.world.count("replacements that fail", 1);
            self.fail_joiners(&[place]).await;
        }
    }

    /// Lets the members leave by which the cluster has grown.
    async fn free_places(&mut self) {
        for place in Progress::of(&self.world)
            .members()
            .into_iter()
            .skip(self.world.plan().nodes)
        {
            self.operator.leave(place).await;
        }
    }

    fn add_joiners(&mut self, count: u64, is_heavy: bool) -> Vec<usize> {
        let places: Vec<usize> = (0..count)
            .filter_map(|_| self.operator.join(&mut self.dice))
            .collect();
        if is_heavy {
            for place in &places {
                self.world.host(*place, |host| host.config.weight = HEAVY);
            }
        }
        places
    }

    /// Starts the nodes at these places. Most fail alike, at once or when one has entered a stage.
    async fn fail_joiners(&mut self, places: &[usize]) {
        self.tend().await;

        let mut failure = self.draw_failure();
        let is_at_once = failure == Failure::Uncallable && self.dice.chance(500);
        if !is_at_once {
            self.await_any_stage(places).await;
        }

        for place in places {
            self.fail_joiner(*place, failure);
            if self.dice.chance(150) {
                failure = self.draw_failure();
            }
        }
    }

    /// The joiners are slow meanwhile, as if they had much to copy.
    async fn await_any_stage(&mut self, places: &[usize]) {
        let has_entered = |stage| {
            move |world: &World| {
                places
                    .iter()
                    .any(|place| stage_at(world, *place) >= Some(stage))
            }
        };
        if !self
            .await_moment(LONG * 2, has_entered(Stage::Announced))
            .await
        {
            return;
        }

        for place in places {
            self.world
                .network(|network| network.slow_down(Place::Node(*place)));
        }
        let stage = STAGES[self.dice.index(STAGES.len())];
        self.await_moment(LONG, has_entered(stage)).await;
        self.world.observe();
        self.world.network(|network| network.hurry());
    }

    fn draw_failure(&mut self) -> Failure {
        [
            Failure::Dead,
            Failure::Dead,
            Failure::Down,
            Failure::Uncallable,
        ][self.dice.index(4)]
    }

    fn fail_joiner(&mut self, place: usize, mut failure: Failure) {
        let Some(view) = Admin::at(&self.world, place).map(|node| node.parts.view()) else {
            return;
        };
        let id = view.me;
        // The end of an earlier failure at this place must not end this one.
        if self
            .lost_joiners
            .iter()
            .any(|lost| lost.place == place && lost.failure != Failure::Dead)
        {
            return;
        }

        // A joiner that cannot be called still copies, and may have answered just before.
        let is_early = match failure {
            Failure::Uncallable => view.fence.cluster == 0,
            _ => stage_at(&self.world, place) < Some(Stage::Streamed),
        };
        self.world.look_at_outcomes();
        let is_admitted = self.world.outcomes.lock().has_admitted(id);
        if is_early && !is_admitted {
            self.world.outcomes.lock().forbid(Wish::LostJoin(id), 0);
            self.world.count("joiners that must stay out", 1);
        } else if failure == Failure::Dead {
            failure = Failure::Down;
        }

        let mut time = self.dice.duration(SHORT, LONG * 3);
        if self.dice.chance(300) {
            time += self.world.plan().grace.unwrap_or(LONG * 5);
        }
        let story = format_args!("the joiner {id} is {failure:?} for {time:?}");
        self.world.note(Place::Node(place), story);
        self.world.count(&format!("joiners {failure:?}"), 1);

        match failure {
            Failure::Dead => self.operator.give_up_joiner(place, &mut self.dice),
            Failure::Down => self.crash(place, (time, time)),
            Failure::Uncallable => self
                .world
                .network(|network| network.set_firewall(place, true)),
        }
        let until = self.world.now() + time;
        self.lost_joiners.push(LostJoiner {
            id,
            place,
            failure,
            until,
        });
    }

    /// Ends the failures that are over, and removes dead joiners. Returns whether one is left.
    pub(super) async fn tend_joiners(&mut self) -> bool {
        let now = self.world.now();
        let is_back = |joiner: &mut LostJoiner| match joiner.failure {
            Failure::Dead => false,
            Failure::Down => !self.down_until.contains_key(&joiner.place),
            Failure::Uncallable => joiner.until <= now,
        };
        for joiner in self.lost_joiners.extract_if(.., is_back) {
            self.world.allow(Wish::LostJoin(joiner.id));
            self.world
                .network(|network| network.set_firewall(joiner.place, false));
        }

        // The dead stay listed, since a node that is down may still know them.
        let mut is_any_known = false;
        for joiner in &self.lost_joiners {
            if joiner.failure == Failure::Dead && joiner.until <= now {
                is_any_known |= self.operator.remove_joiner(joiner.id, &mut self.dice).await;
            }
        }
        is_any_known
    }
}

/// Returns the last stage that the node at a place has entered, in any change.
fn stage_at(world: &World, place: usize) -> Option<Stage> {
    Some(mark(&Admin::at(world, place)?.parts)?.stage)
}
