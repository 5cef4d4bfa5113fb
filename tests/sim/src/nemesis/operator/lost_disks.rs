//! Destroys, restores or copies the disk of a node, and then does what the manual says.

use std::sync::Arc;

use dynamokv::gossip::WaitReason;
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::RemoveRequest;
use dynamokv::{AdminError, Parts};

use super::{Loss, Operator, Replacement, is_in_a_ring, is_known};
use crate::admin::answer_of;
use crate::dice::Dice;
use crate::history::History;
use crate::host::Host;
use crate::invariants::outcomes_hold::Wish;
use crate::limits::Limit;
use crate::nemesis::{LONG, SHORT};
use crate::network::Place;
use crate::plan::Fault;

impl Operator {
    /// Loses a disk, unless the data of the last one is not yet on enough disks again. Returns
    /// whether it did.
    pub(in crate::nemesis) fn lose_disk(
        &mut self,
        place: usize,
        loss: Loss,
        dice: &mut Dice,
    ) -> bool {
        // A member that is away may have single copies too.
        let risks_last_copy = self.replacing.is_some()
            || self.world.is_away(place)
            || self.had_single_copies && !self.everybody_is_well();
        let is_renewed = !matches!(loss, Loss::Removed | Loss::Contested | Loss::Foreign);
        if self.world.excuses(Limit::LostDisks, risks_last_copy)
            || !self.can_spare(place, is_renewed)
        {
            return false;
        }

        // Some losses need an earlier copy of the disk. The first attempt only makes it.
        let needs_backup = matches!(loss, Loss::Older | Loss::Restored);
        if needs_backup && !self.world.host(place, |host| host.backup.is_some()) {
            self.world
                .note(Place::Node(place), format_args!("its disk is copied"));
            self.world.host(place, Host::back_up);
            return false;
        }
        let needs_copy = matches!(loss, Loss::RolledBack | Loss::Cloned);
        if needs_copy && !self.world.host(place, |host| host.cold_copy.is_some()) {
            // A clean stop makes the copy.
            self.world.stop(place);
            return false;
        }
        let Some(gone) = self.world.host(place, |host| host.id) else {
            return false;
        };
        if loss == Loss::Volume && !self.is_known_at_its_address(place, gone) {
            return false;
        }
        // A copy has the zone of its original, so it runs in the same site.
        let is_near = |free: &usize| !self.world.plan().are_apart(place, *free);
        let clone = match loss {
            Loss::Cloned => match self.free_place(dice).filter(is_near) {
                Some(free) => Some((free, self.world.now() + dice.duration(SHORT, LONG * 3))),
                None => return false,
            },
            _ => None,
        };

        // The checkers demand fewer copies until the cluster has recovered.
        let now = self.world.now();
        self.world.history(|history| {
            if loss.is_recovered_in_place() {
                history.unsettle_one(now);
            } else {
                history.unsettle(now);
            }
        });
        self.had_single_copies = true;
        self.world.count("disks lost", 1);
        // The node may be removed, or forget what became of its requests.
        for wish in [Wish::Join, Wish::Leave, Wish::Place] {
            self.world.allow(wish(gone));
        }
        let may_forget = loss.is_recovered_in_place() && self.is_still_leaving(place, gone);
        if self.world.excuses(Limit::ForgottenLeave, may_forget) {
            self.world.outcomes.lock().forget_leave(gone);
        }

        let mut replacement = Replacement {
            place,
            gone,
            loss,
            older_until: None,
            clone,
            copied: None,
            interim: None,
            outdated: None,
            during_absence: (0..self.world.places()).any(|other| self.world.is_away(other)),
            since: now,
        };

        // These losses leave the disk in place.
        if let Some((free, _)) = clone {
            self.clone_node(place, free);
            self.replacing = Some(replacement);
            return true;
        }
        if loss == Loss::Damaged {
            let damaged = self.world.host(place, |host| host.damage_record(dice));
            self.world.count("records damaged", damaged.into());
        }
        if let Loss::File(harm) = loss {
            let damage = self.world.host(place, |host| host.lose_file(harm));
            let story = format_args!("is killed, and {}", damage.as_deref().unwrap_or("is whole"));
            self.world.note(Place::Node(place), story);
            self.world.count("files damaged", damage.is_some().into());
        }
        if matches!(loss, Loss::Contested | Loss::Damaged | Loss::File(_)) {
            self.replacing = Some(replacement);
            return true;
        }

        // The others end the process, and exchange its disk.
        self.world.crash(place, 0);
        if loss.is_recovered_in_place() {
            self.world.note(
                Place::Node(place),
                format_args!("its disk is emptied, rolled back or restored"),
            );
            let now = self.world.now();
            let grace = self.world.plan().grace;
            self.world.host(place, |host| match loss {
                Loss::RolledBack => host.roll_back(),
                Loss::Restored => host.restore_snapshot(now, grace),
                _ => host.empty_disk(),
            });
            self.replacing = Some(replacement);
            return true;
        }

        // A wrong disk may run for a while before it is thrown away.
        if loss == Loss::Foreign {
            replacement.copied = self.restore_foreign(place, dice);
            let until = |_| now + dice.duration(SHORT, LONG * 3);
            replacement.older_until = replacement.copied.map(until);

            // Members that do not reach the original accept its copy, and hand their hints to it.
            if replacement.copied.is_some_and(|it| self.is_cut_off(it)) {
                self.world.history(History::lose_another);
            }
        }
        if loss == Loss::Older {
            self.world.note(
                Place::Node(place),
                format_args!("goes back to an older disk"),
            );
            self.world.host(place, Host::restore_backup);
            // The start may be refused at once, or only later by the other members.
            if self.world.start(place).is_ok() {
                let until = now + dice.duration(SHORT, LONG);
                replacement.older_until = Some(until);
            }
        }
        if replacement.older_until.is_none() {
            self.throw_disk_away(replacement);
        }
        self.replacing = Some(replacement);
        true
    }

    /// Returns whether a node is leaving, and some other node has not heard that it has finished.
    fn is_still_leaving(&self, place: usize, id: NodeId) -> bool {
        let is_going = |host: &mut Host| host.is_leaving() || host.leaving;
        let others = self.others(place);
        self.world.host(place, is_going) && others.iter().any(|parts| is_known(parts, id))
    }

    /// Returns whether the node at a place is sick, or cannot talk with some healthy node.
    fn is_cut_off(&self, place: usize) -> bool {
        self.world.observe();
        let reached = self.world.period_since(self.world.now()).reached;
        let id = self.world.host(place, |host| host.id);
        let own = id.and_then(|id| reached.get(&id));
        own.is_none_or(|own| own.len() < reached.len())
    }

    /// Restores another node's snapshot at `place`. Returns the place of that node if its copy
    /// starts.
    fn restore_foreign(&self, place: usize, dice: &mut Dice) -> Option<usize> {
        let mut others = self.world.running();
        others.retain(|other| !self.world.plan().are_apart(place, *other));
        // A process that stands still makes no snapshot.
        others.retain(|other| self.parts(*other).is_some());
        let other = dice.pick(&others).copied()?;
        let snapshot = self.world.host(other, |host| host.snapshot());
        let seeds = self.addresses_but(place);
        let now = self.world.now();
        let grace = self.world.plan().grace;
        self.world.host(place, |host| {
            let address = host.address().to_owned();
            host.become_clone(snapshot, seeds);
            host.address = address;
            host.back_up();
            host.restore_snapshot(now, grace);
        });
        self.world.note(
            Place::Node(place),
            format_args!("a snapshot of n{other} is restored"),
        );
        self.world.start(place).is_ok().then_some(other)
    }

    /// Gives the place `free` a copy of the disk at `place`, as its last clean stop left it.
    fn clone_node(&self, place: usize, free: usize) {
        let Some(disk) = self.world.host(place, |host| host.duplicate_cold_copy()) else {
            return;
        };
        let seeds = self.addresses_but(free);
        self.world.host(free, |host| host.become_clone(disk, seeds));
        self.world.note(
            Place::Node(free),
            format_args!("begins as a copy of n{place}"),
        );
    }

    /// Empties the place. Unless the node is only removed, the nemesis starts a new one there.
    pub(super) fn throw_disk_away(
        &self,
        Replacement {
            place, gone, loss, ..
        }: Replacement,
    ) {
        self.world.end_for_good(place);
        self.world
            .note(Place::Node(place), format_args!("its disk is lost"));
        if loss == Loss::Removed {
            self.world.host(place, Host::vacate);
            return;
        }
        let seeds = self.addresses_but(place);
        if loss == Loss::Volume {
            self.world.host(place, |host| host.replace_volume(seeds));
            return;
        }

        // Only a member can be replaced.
        let member = |parts: &Arc<Parts>| is_in_a_ring(parts, gone);
        let takes_place = loss == Loss::Replaced && self.others(place).iter().any(member);
        let replace = takes_place.then_some(gone);
        self.world
            .host(place, |host| host.replace_disk(seeds, replace));
    }

    /// Advances the recovery from a lost disk. The operator removes the dead node, unless a new one
    /// asks to replace it.
    pub(in crate::nemesis) async fn replace(&mut self, dice: &mut Dice) {
        let Some(replacement) = &mut self.replacing else {
            return;
        };

        // A wrong disk is thrown away when its time is over.
        if let Some(until) = replacement.older_until {
            if self.world.now() < until {
                return;
            }
            replacement.older_until = None;
            let id_at = |place| self.world.host(place, |host| host.id);
            let mut others = (0..self.world.places()).filter(|other| *other != replacement.place);
            let ran = id_at(replacement.place).filter(|id| *id != replacement.gone);
            replacement.interim = ran.filter(|id| !others.any(|other| id_at(other) == Some(*id)));
            let replacement = *replacement;
            self.throw_disk_away(replacement);
        }

        self.tend_clone();
        self.give_up_outdated();
        let Some(Replacement {
            place,
            gone,
            loss,
            interim,
            outdated,
            during_absence,
            since,
            ..
        }) = self.replacing
        else {
            return;
        };
        if loss.is_recovered_in_place() {
            self.recover_in_place();
            return;
        }

        // The recovery ends once no member knows the lost nodes, and the cluster is at rest.
        let others = self.others(place);
        if loss == Loss::Volume {
            self.check_that_no_former_self_joins(place, gone, &others);
        }
        let asked = dice.pick(&others).cloned();
        let is_left = |gone: &NodeId| others.iter().any(|parts| is_known(parts, *gone));
        let left: Vec<NodeId> = [Some(gone), interim, outdated]
            .into_iter()
            .flatten()
            .filter(is_left)
            .collect();
        if left.is_empty() {
            if loss == Loss::Contested {
                self.see_removed(place, gone, &others);
            }
            self.take_back_wish(place, &others);
            if self.everybody_is_well() {
                self.world
                    .note(Place::Node(place), format_args!("{gone} is made up for"));
                self.world
                    .count("nodes replaced", u64::from(loss != Loss::Removed));
                self.world
                    .count("nodes removed", u64::from(loss == Loss::Removed));
                self.settle();
            }
            return;
        }

        // A node that was in no ring when it lost its disk may have entered one since. No node
        // replaces it then, so the operator must remove it, as after a cancelled replacement.
        let told = self.world.host(place, |host| {
            host.config.replace.is_some() && !host.is_leaving()
        });
        let by_heir = told && others.iter().any(|parts| is_in_a_ring(parts, gone));
        let by_heir = by_heir && (loss != Loss::Volume || self.awaits_heir(gone, since, &others));
        let rivals = self.world.plan().has(Fault::RivalOrders);
        let by_heir = by_heir && !(rivals && dice.chance(200));
        let Some(asked) = asked else {
            return;
        };

        // The operator forces a removal if no data is at risk: a node on a foreign snapshot has
        // none of its own, and the copied node has a whole disk even as a learner. A member that
        // was away has never voted in what it gained, so both other owners had each write.
        let is_safe = loss == Loss::Foreign || during_absence;
        let must_force = |node| is_safe && is_removal_held(&asked, node);
        if by_heir && !must_force(gone) {
            return;
        }

        for node in left {
            // A member that does not know the node refuses, so each step asks again.
            let is_forced = must_force(node);
            self.world.count("held removals forced", is_forced.into());
            let request = RemoveRequest {
                node: node.to_string(),
                without_majority: is_forced || outdated == Some(node),
            };
            let mut answer =
                answer_of(&self.world, &asked, asked.service().remove(request.clone())).await;

            let warns = |error: &AdminError| error.to_string().contains("linearizable keys");
            if is_safe && answer.as_ref().is_err_and(warns) {
                self.world.count("removals forced", 1);
                let request = RemoveRequest {
                    without_majority: true,
                    ..request
                };
                answer = answer_of(&self.world, &asked, asked.service().remove(request)).await;
            }
            self.world.note(
                Place::Node(place),
                format_args!("{} is asked to remove {node}: {answer:?}", asked.id()),
            );
        }
    }

    /// Other faults may keep a copied node from learning of its copy for longer than the grace
    /// time. Its disk is then refused, and so is the second one lost. It is emptied, as the error
    /// says.
    fn give_up_outdated(&mut self) {
        let Some(replacement) = &mut self.replacing else {
            return;
        };
        let is_refused = |place: &mut usize| self.world.host(*place, |host| host.turned_away);
        let Some(place) = replacement.copied.take_if(is_refused) else {
            return;
        };

        replacement.outdated = self.world.host(place, |host| host.id);
        let loss = Loss::Empty;
        let replacement = *replacement;
        self.world.history(|history| history.give_up());
        self.throw_disk_away(Replacement {
            place,
            loss,
            ..replacement
        });
    }

    /// Vacates the place of a running node once the members have removed it.
    fn see_removed(&self, place: usize, gone: NodeId, others: &[Arc<Parts>]) {
        let is_there = self.world.host(place, |host| host.id == Some(gone));
        let member = |parts: &Arc<Parts>| is_in_a_ring(parts, parts.id());
        if is_there && others.iter().any(member) {
            self.world.crash(place, 0);
            self.world.host(place, Host::vacate);
        }
    }

    /// Keeps the copy of a node running until its time is over, and throws it away then.
    fn tend_clone(&mut self) {
        let Some(replacement) = &mut self.replacing else {
            return;
        };
        let Some((clone, until)) = replacement.clone else {
            return;
        };
        if self.world.now() >= until {
            replacement.clone = None;
            self.world.end_for_good(clone);
            self.world.host(clone, Host::vacate);
            return;
        }
        let (running, ended) = self.world.host(clone, |host| {
            (host.parts().is_some(), host.ended.as_deref().is_some())
        });
        if ended {
            self.world.crash(clone, 0);
        }
        if !running && self.world.start(clone).is_err() {
            self.world.count("copies that did not start", 1);
        }
    }

    /// The node goes on by itself. One that is turned away for good is replaced.
    fn recover_in_place(&mut self) {
        let Some(replacement) = &mut self.replacing else {
            return;
        };
        let place = replacement.place;
        let gone = replacement.gone;
        if self.world.host(place, |host| host.turned_away) {
            replacement.loss = Loss::Empty;
            self.world.history(|history| history.give_up());
            let replacement = *replacement;
            self.throw_disk_away(replacement);
        } else if replacement.clone.is_none() && self.everybody_is_well() {
            self.world
                .note(Place::Node(place), format_args!("{gone} has recovered"));
            self.world.count("nodes recovered", 1);
            self.settle();
        }
    }

    /// Ends the recovery: the checkers demand all copies again, and trust each node.
    fn settle(&mut self) {
        let now = self.world.now();
        self.world.history(|history| history.settle(now));
        for place in 0..self.world.places() {
            self.world.host(place, |host| host.outrun = false);
        }
        self.replacing = None;
    }

    /// Restarts a waiting replacement as an ordinary new node. If the dead node had been leaving,
    /// there may be no member left to replace.
    fn take_back_wish(&self, place: usize, others: &[Arc<Parts>]) {
        let id = self.world.host(place, |host| host.id);
        let in_a_ring = |id| others.iter().any(|parts| is_in_a_ring(parts, id));
        let waits = self.world.host(place, |host| host.config.replaces_by_id());
        if waits && id.is_some_and(|id| !others.is_empty() && !in_a_ring(id)) {
            self.world.crash(place, 0);
            self.world.host(place, |host| host.config.replace = None);
            self.world
                .note(Place::Node(place), format_args!("its place is nobody's"));
            self.world.count("wishes taken back", 1);
        }
    }
}

/// Returns whether a removal was requested, by an operator or for a replacement, and cannot begin
/// because linearizable keys would lose most of their owners.
fn is_removal_held(parts: &Parts, removed: NodeId) -> bool {
    let pending = parts.gossip().with(|gossip| gossip.pending());
    let reason = Some(WaitReason::Owners { removed });
    pending.iter().any(|request| request.waits_for == reason)
}
