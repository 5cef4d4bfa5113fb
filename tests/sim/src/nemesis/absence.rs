//! A member that stays away through several membership changes.
//!
//! 1. One member dies or is cut off, or two are cut off together: before the first change, or at
//!    one of its stages. Members that are cut off have a client of their own.
//! 2. The operator orders one change after the other, under the other faults of the plan. If a
//!    change takes long, these faults pause, and it [must finish](changes_go_on).
//! 3. The members return: after the last change, at a stage of a further one, or during one that
//!    may wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::coordinator::View;
use dynamokv::gossip::Stage;
use dynamokv::ring::{Member, NodeId};
use tokio::task::JoinSet;

use super::operator::Loss;
use super::progress::Progress;
use super::{EVERYBODY, LONG, Nemesis, SHORT, TENDING};
use crate::dice::Dice;
use crate::host::Away;
use crate::invariants::changes_go_on::{self, Missing, members};
use crate::limits::Limit;
use crate::network::Place;
use crate::plan::Fault;
use crate::run::{SETTLING_MAX, client};
use crate::world::World;

impl Nemesis {
    /// Keeps members of a cluster at rest away, if the plan says so. Completes at their return.
    pub async fn keep_members_away(&mut self) {
        if self.world.plan().has(Fault::AbsentMember)
            && let Some(absence) = Absence::new(self)
        {
            Box::pin(absence.play()).await;
        }
    }
}

struct Absence<'a> {
    nemesis: &'a mut Nemesis,
    world: Arc<World>,
    dice: Dice,
    away: Away,
    places: Vec<usize>,
    ids: BTreeSet<NodeId>,
    /// The view with the latest ring that the other nodes have had.
    latest: Arc<View>,
    /// Whether the other faults may cost a disk or change N. Few changes must finish after that.
    risks_waits: bool,
    next_fault: Duration,
}

impl<'a> Absence<'a> {
    /// Chooses the members. Returns `None` if none runs.
    fn new(nemesis: &'a mut Nemesis) -> Option<Self> {
        let world = Arc::clone(&nemesis.world);
        let mut dice = Dice::new(world.plan().seed, "absence");
        let progress = Progress::of(&world);
        let ids_at = |places: &[usize]| {
            let id_at = |place: &usize| world.host(*place, |host| host.id);
            places.iter().filter_map(id_at).collect()
        };

        let mut others = progress.members();
        let mut places = vec![*dice.pick(&others)?];
        others.retain(|other| !places.contains(other));

        let away = *dice.pick(&[Away::Dead, Away::CutOff, Away::CutOff])?;
        if away == Away::CutOff && world.plan().nodes >= NODES_FOR_TWO {
            // Two owners of one partition stop most changes, so such a pair is the rarer one.
            let apart = progress.members_apart_from(&ids_at(&places));
            if dice.chance(200) {
                places.extend(dice.pick(&others));
            } else if dice.chance(400) {
                others.retain(|other| apart.contains(other));
                places.extend(dice.pick(&others));
            }
        }

        Some(Self {
            nemesis,
            away,
            ids: ids_at(&places),
            places,
            latest: progress.latest()?,
            risks_waits: dice.chance(200),
            next_fault: Duration::ZERO,
            dice,
            world,
        })
    }

    async fn play(mut self) {
        // The clients first write something that can move.
        self.nemesis.wait(self.dice.duration(SHORT, LONG)).await;

        let leaves_in_a_change = self.dice.chance(600);
        if leaves_in_a_change {
            self.order(false).await;
            self.await_stage(&self.places.clone()).await;
        }
        let known = Arc::clone(self.refresh());
        let own_client = self.depart();
        if !leaves_in_a_change {
            // The others may have noticed the absence by the first change, or not.
            self.rage_for_a_while().await;
            self.order(false).await;
        }

        if self.finish_changes().await && self.dice.chance(500) {
            self.order(true).await;
            self.await_stage(&self.world.occupied()).await;
        }

        // Its writes with W = 1 must not reach a disk that may be lost.
        drop(own_client);
        self.count_missed(&known);
        self.come_back();
        self.rage_for_a_while().await;
    }

    /// Takes the members away. Their client works until the result is dropped.
    fn depart(&mut self) -> JoinSet<()> {
        // The checkers need the last views of these members.
        self.world.look_at_owners();

        let away = self.away;
        for &place in &self.places {
            let story = format_args!("stays away: {away:?}");
            self.world.note(Place::Node(place), story);
            self.world.host(place, |host| host.away = Some(away));
        }
        self.count("begun", true);
        self.count("begun during a change", self.latest.next.is_some());
        self.count("begun by a cut", away == Away::CutOff);
        self.count("begun by two members", self.places.len() > 1);
        self.next_fault = self.world.now() + self.nemesis.calm();

        let mut own_client = JoinSet::new();
        match away {
            Away::Dead => self.nemesis.crash(self.places[0], (SHORT, SHORT)),
            Away::CutOff => {
                self.world.network(|network| network.isolate(&self.places));
                let client = client(&self.world, CLIENT).confined_to(&self.places);
                own_client.spawn(client.work(self.world.plan().cut_off_operations()));
            }
        }
        own_client
    }

    fn come_back(&mut self) {
        self.world.observe();
        self.world.network(|network| network.isolate(&[]));
        for &place in &self.places {
            self.world.note(Place::Node(place), format_args!("returns"));
            self.world.host(place, |host| host.away = None);
        }
        self.nemesis.operator.keep_disks_until_rest();
    }

    /// Orders a change. Only the last one may remove a node that shares a partition with a member
    /// that is away, since that removal waits for the member.
    async fn order(&mut self, is_last: bool) {
        let progress = Progress::of(&self.world);
        let operator = &mut self.nemesis.operator;
        let dice = &mut self.dice;
        let Some(&member) = dice.pick(&progress.members()) else {
            return;
        };

        let mut removable = progress.members_apart_from(&self.ids);
        if is_last && removable.is_empty() && dice.chance(400) {
            removable.push(member);
        }
        removable.retain(|place| self.world.plan().loses_disks() && !self.places.contains(place));

        let is_ordered = match (dice.pick(&removable), dice.below(6)) {
            (Some(&place), 0) => operator.lose_disk(place, Loss::Removed, dice),
            (Some(&place), 2) => operator.lose_disk(place, Loss::Replaced, dice),
            (_, 0 | 1) => operator.leave(member).await,
            (_, 2 | 3) => operator.join(dice).is_some(),
            _ => false,
        };
        if !is_ordered {
            operator.give_place(member, dice).await;
        }
        self.nemesis.tend().await;
    }

    /// Waits until a node at one of these places enters a random stage of the next change.
    async fn await_stage(&mut self, places: &[usize]) {
        let stage = Stage::ALL[self.dice.index(Stage::ALL.len())];
        let change = self.latest.fence.number + 1;
        self.nemesis
            .await_moment(LONG * 2, |world| {
                Progress::of(world).has_entered(places, change, stage)
            })
            .await;
    }

    /// Waits for the change that is ordered, and for some more. Returns whether all have finished.
    async fn finish_changes(&mut self) -> bool {
        for left in (0..self.dice.within(1, FURTHER_CHANGES_MAX)).rev() {
            if !self.await_finish(Some(self.latest.fence.number + 1)).await {
                return false;
            }
            self.order(left == 0).await;
        }
        self.await_finish(None).await
    }

    /// Waits until one node has finished `change`, or no change is left. Returns `false` if the
    /// members must return first.
    async fn await_finish(&mut self, change: Option<u64>) -> bool {
        let began = self.world.now();
        let mut calm_since = None;
        loop {
            match calm_since {
                None => self.rage_once().await,
                Some(_) => self.nemesis.wait(TENDING).await,
            }

            let now = self.world.now();
            let finished = self.refresh().fence.number;
            let progress = Progress::of(&self.world);
            let lost = self.nemesis.operator.dead_node();
            let unfinished = progress.unfinished(lost);
            let is_idle = unfinished.is_empty() && !progress.members().is_empty();
            if is_idle && now >= began + SPREADING || change.is_some_and(|it| it <= finished) {
                self.world.judges(changes_go_on::NAME, None);
                return true;
            }
            if now < began + RAGING_MAX {
                continue;
            }

            // A node that goes on with a wrong disk may need all other owners.
            let is_recovering = self.nemesis.operator.is_busy() && lost.is_none();
            let away = &self.ids;
            let excuse = Limit::RefillWaits
                .when(is_recovering)
                .or_else(|| progress.excuse(&Missing { away, lost }));
            if excuse.is_some() {
                self.world.judges(changes_go_on::NAME, excuse);
                return false;
            }

            match calm_since {
                None => {
                    let story = format_args!("the other faults pause");
                    self.world.note(EVERYBODY, story);
                    self.nemesis.end_faults();
                    calm_since = Some(now);
                }
                Some(since) if now >= since + SETTLING_MAX => {
                    self.report_stall(&unfinished);
                    return false;
                }
                Some(_) => {}
            }
        }
    }

    fn report_stall(&self, unfinished: &[String]) {
        let story = format!(
            "the nodes at {:?} are away ({:?}), and after {SETTLING_MAX:?} without other faults {}",
            self.places,
            self.away,
            unfinished.join(", ")
        );
        self.world.violate(changes_go_on::NAME, story);
    }

    async fn rage_for_a_while(&mut self) {
        let until = self.world.now() + self.dice.duration(SHORT, LONG);
        while self.world.now() < until {
            self.rage_once().await;
        }
    }

    /// Lets a moment pass, and makes another fault of the plan if one is due.
    async fn rage_once(&mut self) {
        self.nemesis.wait(TENDING).await;
        if self.world.now() < self.next_fault {
            return;
        }

        let is_allowed = |fault: &Fault| match fault {
            // A copy of a member that is away would outdate its disk.
            Fault::ForeignSnapshot => !self.world.excuses(Limit::OutdatedDisk, true),
            Fault::MoreReplicas => self.risks_waits,
            _ => self.risks_waits || !fault.loses_a_disk(),
        };
        let fault = self.world.plan().choose_fault(&mut self.dice);
        if let Some(fault) = fault.filter(is_allowed) {
            self.nemesis.make(fault).await;
            self.world.observe();
        }
        self.next_fault = self.world.now() + self.nemesis.calm();
    }

    /// Updates the latest view, and returns it.
    fn refresh(&mut self) -> &Arc<View> {
        if let Some(view) = Progress::of(&self.world).latest()
            && view.fence.number >= self.latest.fence.number
        {
            self.latest = view;
        }
        &self.latest
    }

    /// Counts what has changed since the view that was the latest when the members went away.
    fn count_missed(&mut self, known: &View) {
        let missed = self.refresh().fence.number - known.fence.number;
        let world = &self.world;
        world.count("changes finished without a member", missed);
        world.count("returns two or more changes late", (missed >= 2).into());
        world.count("returns during a change", self.latest.next.is_some().into());

        let ring = &self.latest.current;
        let before = members(&*known.current);
        let after = members(&**ring);
        let mut gone = &before - &after;
        let lost = self.nemesis.operator.dead_node();
        let has_removal = lost.is_some_and(|lost| gone.remove(&lost));
        let has_moved = |old: &Member| ring.member(old.id).is_some_and(|new| new != old);
        let has_new_place = known.current.members().iter().any(has_moved);

        self.count("through a join", !after.is_subset(&before));
        self.count("through a leave", !gone.is_empty());
        self.count("through a removal or replacement", has_removal);
        self.count("through a new weight or zone", has_new_place);
    }

    fn count(&self, what: &str, holds: bool) {
        self.world.count(&format!("absences {what}"), holds.into());
    }
}

/// The number of the client that is cut off with the members.
const CLIENT: u32 = 900;
/// The least cluster that has a majority without two members.
const NODES_FOR_TWO: usize = 5;
const FURTHER_CHANGES_MAX: u64 = 3;

/// The time after which an order that no node shows has had no effect.
const SPREADING: Duration = Duration::from_secs(1);
/// The time that a change has under the other faults.
const RAGING_MAX: Duration = Duration::from_secs(8);
