//! What the operator does about a joiner that has died or was cancelled.

use dynamokv::Error;
use dynamokv::ring::NodeId;
use dynamokv::rpc::pb::RemoveRequest;

use super::{Loss, Operator, Replacement, is_known};
use crate::admin::{Admin, answer_of};
use crate::dice::Dice;
use crate::host::Host;
use crate::network::Place;
use crate::plan::Fault;

impl Operator {
    /// Throws the disk of a joiner away. If it was to make up for a lost node, another one comes,
    /// which replaces that node or joins after its removal.
    pub(crate) fn give_up_joiner(&self, place: usize, dice: &mut Dice) {
        match self.replacing.filter(|lost| lost.place == place) {
            Some(lost) => {
                let loss = [Loss::Replaced, Loss::Empty][dice.index(2)];
                self.throw_disk_away(Replacement { loss, ..lost });
            }
            None => {
                self.world.crash(place, 0);
                self.world.host(place, Host::vacate);
            }
        }
    }

    /// Removes a dead joiner, with the override if the error advises it. That excuses no loss,
    /// since no member has failed. Returns whether any node still knew the joiner.
    pub(crate) async fn remove_joiner(&self, id: NodeId, dice: &mut Dice) -> bool {
        let mut nodes = Admin::all(&self.world);
        nodes.retain(|node| !self.world.is_away(node.place) && is_known(&node.parts, id));
        let Some(asked) = dice.pick(&nodes) else {
            return false;
        };

        for without_majority in [false, true] {
            let request = RemoveRequest {
                node: id.to_string(),
                without_majority,
            };
            let answer = answer_of(
                &self.world,
                &asked.parts,
                asked.parts.service().remove(request),
            )
            .await;
            let story = format_args!("is asked to remove the joiner {id}: {answer:?}");
            self.world.note(Place::Node(asked.place), story);
            if !answer.is_err_and(|error| error.to_string().contains("--without-majority")) {
                break;
            }
            self.world.count("overrides advised for joiners", 1);
        }
        true
    }

    /// Returns whether the node at a place has ended as a joiner does after a cancel.
    pub(super) fn is_cancelled(&self, place: usize) -> bool {
        let plan = self.world.plan();
        let (Some(id), Some(reason)) = self.world.host(place, |host| (host.id, host.ended.clone()))
        else {
            return false;
        };
        (plan.has(Fault::Cancel) || plan.has(Fault::OverfullChange))
            && [Error::Left, Error::Removed]
                .iter()
                .any(|end| end.to_string() == reason)
            && !self.world.outcomes.lock().has_admitted(id)
    }
}
