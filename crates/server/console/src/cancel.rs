//! Warns of the removals that stay in effect when a membership change is cancelled.
//!
//! A node that replaces a member has that member removed. Cancelling withdraws the join of the
//! replacement, but the removal stays.

use dynamokv_api::command;
use dynamokv_rpc::gossip::KEY_REPLACES;
use dynamokv_rpc::pb::{CancelResponse, Member, NodeStatus};

/// Returns a warning for each removed member whose replacement is withdrawn. `members` must be from
/// before the cancellation.
#[doc(hidden)]
pub fn cancel_warnings(members: &[Member], cancelled: &CancelResponse) -> Vec<String> {
    let member = |id: &String| members.iter().find(|member| member.node == *id);
    let warning = |Member { name, .. }: &Member| {
        let remove = command!("dynamokv remove {}", name);
        format!(
            "{name} stays removed and cannot be started again; its keys lack a copy until you \
             start another replacement, or run `{remove}`"
        )
    };

    cancelled
        .withdrawn
        .iter()
        .filter_map(|request| member(request.node.as_ref()?))
        .filter_map(|joiner| member(joiner.details.get(KEY_REPLACES)?))
        .filter(|replaced| replaced.status() == NodeStatus::Removing)
        .map(warning)
        .collect()
}
