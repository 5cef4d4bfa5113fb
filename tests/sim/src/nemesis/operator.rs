//! The operator: adds and removes nodes, and moves data.

mod failed_joins;
mod lost_disks;
mod lost_volume;

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::{LeaveRequest, RemoveRequest, SetPlaceRequest};

use crate::admin::{Admin, answer_of};
use crate::dice::Dice;
use crate::disk::Harm;
use crate::host::Host;
use crate::invariants::outcomes_hold::Wish;
use crate::limits::Limit;
use crate::network::Place;
use crate::world::World;

/// Changes the membership within the limits of the promises: one lost disk at a time, and at least
/// N members.
pub(super) struct Operator {
    world: Arc<World>,
    /// Whether a write may have had a single copy, so that a disk may be lost only at rest.
    had_single_copies: bool,
    /// The node that lost its disk, until its data is on enough disks again.
    replacing: Option<Replacement>,
}

/// How a disk is lost, and what is done about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The node starts on an older copy, is turned away, removed, and a further one comes.
    Older,
    /// It is removed, and a further one comes.
    Empty,
    /// It is removed.
    Removed,
    /// Another one takes its place.
    Replaced,
    /// A new node has its address, and replaces it without an operator if it can.
    Volume,
    /// The same node starts on a copy that was made at an earlier clean stop.
    RolledBack,
    /// The same node starts with nothing but its id.
    Emptied,
    /// The same node starts on a snapshot that was restored.
    Restored,
    /// Another node's snapshot is restored in its place; later it is removed, and a further node
    /// comes.
    Foreign,
    /// Nothing is lost, but a copy of the node runs beside it.
    Cloned,
    /// The node is asked to leave, and others to remove it, whichever comes first.
    Contested,
    /// A record on the disk is damaged, and the node goes on.
    Damaged,
    /// The node is killed, and starts again without one of its files, or without the end of one.
    File(Harm),
}

impl Loss {
    /// Whether the node itself goes on, and has what it lacks from the others.
    fn is_recovered_in_place(self) -> bool {
        matches!(
            self,
            Self::RolledBack
                | Self::Emptied
                | Self::Restored
                | Self::Cloned
                | Self::Damaged
                | Self::File(_)
        )
    }
}

/// A node on its way out, and the place where another one may come in.
#[derive(Clone, Copy)]
struct Replacement {
    place: usize,
    gone: NodeId,
    loss: Loss,
    /// Until when the node runs on an older copy of its disk, if it does; then the disk is thrown
    /// away.
    older_until: Option<Duration>,
    /// Where a copy of the node runs, and until when.
    clone: Option<(usize, Duration)>,
    /// Where the node is whose snapshot was restored at the place by mistake.
    copied: Option<usize>,
    /// A node that ran at the place on a foreign snapshot. It must be removed too, since a change
    /// may wait for it.
    interim: Option<NodeId>,
    /// The node whose snapshot ran in its name for so long that its own disk is refused.
    outdated: Option<NodeId>,
    /// Whether a member was away at the loss.
    during_absence: bool,
    /// When the disk was lost.
    since: Duration,
}

impl Operator {
    pub(super) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            had_single_copies: false,
            replacing: None,
        }
    }

    /// Whether a lost disk is not made up for yet.
    pub(super) fn is_busy(&self) -> bool {
        self.replacing.is_some()
    }

    /// Returns the node that has died with its disk, until that is made up for.
    pub(super) fn dead_node(&self) -> Option<NodeId> {
        let lost = self.replacing?;
        let is_dead = matches!(
            lost.loss,
            Loss::Empty | Loss::Removed | Loss::Replaced | Loss::Volume
        );
        is_dead.then_some(lost.gone)
    }

    /// Returns whether the disk of a node is lost or in doubt, and not made up for yet.
    pub(super) fn has_lost(&self, id: NodeId) -> bool {
        self.replacing.is_some_and(|lost| lost.gone == id)
    }

    /// From now on, loses a disk only while the cluster is at rest.
    pub(super) fn keep_disks_until_rest(&mut self) {
        self.had_single_copies = true;
    }

    /// Where a node runs on an older copy of its disk.
    pub(super) fn on_older(&self) -> Option<usize> {
        let replacement = self.replacing?;
        replacement.older_until.map(|_| replacement.place)
    }

    /// Returns whether a snapshot of the node at `place` has run elsewhere, and the cluster has not
    /// recovered yet. If the node were now away for the grace time, its own disk would be refused
    /// as too old, and two disks would be lost at once.
    pub(super) fn is_copied(&self, place: usize) -> bool {
        let replacing = self.replacing.as_ref();
        replacing.is_some_and(|lost| lost.copied == Some(place))
    }

    /// Ends the time of nodes that run on an older or cloned disk.
    pub(super) fn hurry(&mut self) {
        if let Some(replacement) = &mut self.replacing {
            replacement.older_until = replacement.older_until.map(|_| Duration::ZERO);
            replacement.clone = replacement.clone.map(|(place, _)| (place, Duration::ZERO));
        }
    }

    /// A node that starts is told where the others are now.
    pub(super) fn tell_seeds(&self, place: usize) {
        let seeds = self.addresses_but(place);
        self.world.host(place, |host| host.set_seeds(seeds));
    }

    fn free_place(&self, dice: &mut Dice) -> Option<usize> {
        let vacant = |place: &usize| {
            self.world
                .host(*place, |host| host.vacant && host.away.is_none())
        };
        let vacant: Vec<usize> = (0..self.world.places()).filter(vacant).collect();
        dice.pick(&vacant).copied()
    }

    /// Adds a node at a free place, if there is one. The nemesis starts it like any node that is
    /// down. Returns its place.
    pub(super) fn join(&mut self, dice: &mut Dice) -> Option<usize> {
        let place = self.free_place(dice)?;
        let seeds = self.addresses_but(place);
        self.world
            .host(place, |host| host.replace_disk(seeds, None));
        self.world
            .note(Place::Node(place), format_args!("a further node comes"));
        self.world.count("nodes that came", 1);
        Some(place)
    }

    /// Asks a node to leave, if enough remain. Returns whether they do.
    pub(super) async fn leave(&mut self, place: usize) -> bool {
        let here = self
            .replacing
            .is_some_and(|replacement| replacement.place == place);
        let may_leave = !here && self.can_spare(place, false);
        if may_leave {
            self.ask_to_leave(place).await;
        }
        may_leave
    }

    /// Asks a node to leave, whatever remains.
    pub(super) async fn ask_to_leave(&self, place: usize) {
        let Some(parts) = self.parts(place) else {
            return;
        };
        self.world.host(place, |host| host.leaving = true);
        self.world.allow(Wish::Leave(parts.id()));
        let answer = answer_of(&self.world, &parts, parts.service().leave(LeaveRequest {})).await;
        self.world.note(
            Place::Node(place),
            format_args!("asked to leave: {answer:?}"),
        );
    }

    /// Vacates the places of the nodes that have left as ordered, or whose join was cancelled.
    pub(super) fn see_off(&mut self, dice: &mut Dice) {
        for place in self.world.occupied() {
            let (asked, gone, id) = self.world.host(place, |host| {
                // A node that ended by a disk failure may be a member, and continues to leave after
                // its next start.
                let ended = host.ended.as_deref();
                let gone = ended.is_some_and(|reason| !reason.starts_with("storage"));
                (host.leaving, gone, host.id)
            });
            let is_cancelled = self.is_cancelled(place);
            let Some(id) = id.filter(|_| asked && gone || is_cancelled) else {
                continue;
            };
            let others: Vec<Arc<Parts>> = self.others(place);
            let known = |parts: &Arc<Parts>| is_in_a_ring(parts, id);
            if others.is_empty() || others.iter().any(known) {
                continue;
            }

            if is_cancelled && self.replacing.is_none_or(|lost| lost.gone != id) {
                self.give_up_joiner(place, dice);
                self.world.count("joiners that left", 1);
            } else {
                self.world.crash(place, 0);
                self.world
                    .note(Place::Node(place), format_args!("{id} has left"));
                self.world.host(place, Host::vacate);
                self.world.count("nodes that left", 1);
            }
        }
    }

    /// Removes a node that is refused before it is a member, and empties its disk, as its error
    /// says. Drops of keyspaces do not wait for such a node, so it may have missed one.
    pub(super) async fn renew_outsiders(&self) {
        for place in self.world.occupied() {
            let refused = |host: &mut Host| host.id.filter(|_| host.turned_away);
            let is_replaced = self.replacing.is_some_and(|lost| lost.place == place);
            let Some(id) = self.world.host(place, refused).filter(|_| !is_replaced) else {
                continue;
            };
            let others = self.others(place);
            if others.is_empty() || others.iter().any(|parts| parts.view().current.contains(id)) {
                continue;
            }
            if let Some(asked) = others.iter().find(|parts| is_in_a_ring(parts, id)) {
                let request = RemoveRequest {
                    node: id.to_string(),
                    ..RemoveRequest::default()
                };
                let answer = answer_of(&self.world, asked, asked.service().remove(request)).await;
                let story = format_args!("{id} is turned away and removed: {answer:?}");
                self.world.note(Place::Node(place), story);
            } else {
                let seeds = self.addresses_but(place);
                self.world
                    .host(place, |host| host.replace_disk(seeds, None));
            }
        }
    }

    /// Gives a node another weight, and another zone unless that is its site.
    pub(super) async fn give_place(&mut self, place: usize, dice: &mut Dice) {
        let weight = WEIGHTS[dice.index(WEIGHTS.len())];
        let zone = match self.world.plan().sites {
            Some(sites) => sites.name_of(place).to_owned(),
            None => ZONES[dice.index(ZONES.len())].to_owned(),
        };
        let Some(parts) = self.parts(place) else {
            return;
        };
        let request = SetPlaceRequest {
            weight: Some(weight),
            zone: Some(zone.clone()),
        };
        self.world.allow(Wish::Place(parts.id()));
        let answer = answer_of(&self.world, &parts, parts.service().set_place(request)).await;
        self.world.note(
            Place::Node(place),
            format_args!("weight {weight} and zone {zone}: {answer:?}"),
        );
        if answer.is_ok() {
            self.world.count("places given", 1);
        }
    }

    /// Has another number of copies kept of each key.
    pub(super) async fn set_replicas(&self, place: usize, dice: &mut Dice) {
        let least = self.world.plan().replicas as u64;
        let replicas = dice.within(least, least + 2).to_string();
        if let Some(admin) = Admin::at(&self.world, place) {
            self.world.allow(Wish::Replicas);
            let _ = admin.set(&self.world, "replicas", &replicas).await;
        }
    }

    /// Whether enough members remain if the node at this place goes, and perhaps a new one comes.
    fn can_spare(&self, place: usize, is_renewed: bool) -> bool {
        let Some(witness) = self.others(place).into_iter().next() else {
            return false;
        };
        let ring = witness.view().current.clone();
        let stays = |other: &usize| {
            let lost = self.replacing.is_some_and(|lost| lost.place == *other);
            let member = |host: &mut Host| {
                let going = host.is_leaving() || host.leaving;
                !going && host.id.is_some_and(|id| ring.contains(id))
            };
            *other != place && !lost && self.world.host(*other, member)
        };
        let occupied = self.world.occupied();
        let staying = occupied.iter().filter(|other| stays(other)).count();
        let are_few = staying + usize::from(is_renewed) < ring.replication_factor();
        occupied.contains(&place) && !self.world.excuses(Limit::FewMembers, are_few)
    }

    fn addresses_but(&self, place: usize) -> Vec<String> {
        let others = self.world.occupied().into_iter();
        others
            .filter(|other| *other != place)
            .map(|other| self.world.host(other, |host| host.address().to_owned()))
            .collect()
    }

    /// The nodes that run and are not away, but for one place.
    fn others(&self, place: usize) -> Vec<Arc<Parts>> {
        let others = self.world.running().into_iter();
        others
            .filter(|other| *other != place && !self.world.is_away(*other))
            .filter_map(|other| self.parts(other))
            .collect()
    }

    /// The node at a place, if it runs and would answer an operator.
    fn parts(&self, place: usize) -> Option<Arc<Parts>> {
        Admin::at(&self.world, place).map(|admin| admin.parts)
    }

    /// Returns whether each acknowledged write is on enough disks: all nodes run, no change is
    /// open, and no hint is held.
    fn everybody_is_well(&self) -> bool {
        !self.world.has_absence() && self.world.at_rest().is_ok()
    }
}

fn is_in_a_ring(parts: &Arc<Parts>, id: NodeId) -> bool {
    let view = parts.view();
    let next = view.next.as_ref();
    view.current.contains(id) || next.is_some_and(|next| next.contains(id))
}

fn is_known(parts: &Arc<Parts>, id: NodeId) -> bool {
    is_in_a_ring(parts, id) || parts.gossip().with(|gossip| gossip.member(id).is_some())
}

const WEIGHTS: [u32; 4] = [50, 100, 200, 400];
const ZONES: [&str; 3] = ["default", "east", "west"];
