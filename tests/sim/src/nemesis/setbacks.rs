//! Membership changes that meet a network partition, full disks or a cancel, at a random stage.

use dynamokv::gossip::Stage;
use dynamokv::ring::ReadRing;

use super::progress::Progress;
use super::{LONG, Nemesis, SHORT, TENDING};
use crate::disk::EngineKind;
use crate::limits::Limit;
use crate::plan::Fault;
use crate::run::SETTLING_MAX;

const NAME: &str = "overfull_changes_end";

impl Nemesis {
    pub(super) async fn split_change(&mut self) {
        self.change_up_to(Stage::SingleNew).await;
        self.partition();
    }

    /// Cancels a change, often with a further request that waits behind it.
    pub(super) async fn cancel_change(&mut self) {
        self.change_up_to(Stage::ReadNew).await;
        if self.dice.chance(400) {
            self.order_change().await;
            let pause = self.dice.duration(SHORT / 100, SHORT);
            self.wait(pause).await;
        }
        self.cancel().await;
    }

    /// Fills all disks before the data has moved. They have room again only after a cancel.
    pub(super) async fn overfill_change(&mut self) {
        self.change_up_to(Stage::Announced).await;
        self.fill_disks();
        let pause = self.dice.duration(SHORT, LONG);
        self.wait(pause).await;
        self.cancel().await;

        let plan = self.world.plan();
        let excuse = Limit::NoReserve
            .when(plan.engine == EngineKind::Memory)
            .or(Limit::ChangeWaits.when(self.world.has_absence()))
            .or(Limit::RefillWaits.when(self.operator.is_busy()));
        if self.world.judges(NAME, excuse) {
            self.insist_on_cancel().await;
        }
        self.empty_disks();

        // No write has succeeded meanwhile, so the clients get time for some.
        self.wait(LONG).await;
    }

    /// Ends the other faults, and cancels until the open change is aborted or committed.
    async fn insist_on_cancel(&mut self) {
        self.wait(TENDING).await;
        let Some(ring) = self.ring_with_undecided_change() else {
            return;
        };
        self.end_faults();
        self.fill_disks();
        self.tend().await;

        let deadline = self.world.now() + SETTLING_MAX / 4;
        while self.ring_with_undecided_change() == Some(ring) {
            if self.world.now() >= deadline {
                let story = format!("change {} stays open on full disks", ring + 1);
                return self.world.violate(NAME, story);
            }

            // Other files take what compaction frees.
            self.fill_disks();
            self.cancel().await;
            self.wait(TENDING).await;
        }
    }

    fn ring_with_undecided_change(&self) -> Option<u64> {
        let view = Progress::of(&self.world).latest()?;
        (view.next.is_some() && view.reads == ReadRing::Current).then_some(view.fence.number)
    }

    fn fill_disks(&self) {
        for place in self.world.occupied() {
            self.world.host(place, |host| {
                host.disk_faults.insert(Fault::OverfullChange);
                host.disk().fill_into_reserve();
            });
        }
    }

    pub(super) fn empty_disks(&self) {
        self.world.observe();
        for place in 0..self.world.places() {
            self.world.host(place, |host| {
                if host.disk_faults.remove(&Fault::OverfullChange) {
                    host.disk().leave_space(None);
                    host.disk().set_full(false);
                }
            });
        }
    }

    /// Orders a change, and waits until a node enters a random stage up to `last`.
    async fn change_up_to(&mut self, last: Stage) {
        let Some(view) = Progress::of(&self.world).latest() else {
            return;
        };
        let change = view.fence.number + 1;
        let stage = Stage::ALL[self.dice.index(last as usize)];

        self.order_change().await;
        let places = self.world.occupied();
        self.await_moment(LONG / 2, |world| {
            Progress::of(world).has_entered(&places, change, stage)
        })
        .await;
    }

    async fn order_change(&mut self) {
        let dice = &mut self.dice;
        let Some(&member) = dice.pick(&Progress::of(&self.world).members()) else {
            return;
        };

        let is_ordered = match dice.below(6) {
            0 | 1 => self.operator.leave(member).await,
            2 | 3 => self.operator.join(dice).is_some(),
            4 if self.world.plan().has(Fault::MoreReplicas) => {
                self.operator.set_replicas(member, dice).await;
                true
            }
            _ => false,
        };
        if !is_ordered {
            self.operator.give_place(member, dice).await;
        }
        self.tend().await;
    }
}
