//! The warnings in the preview of a membership change. Each function checks one risk, and words it
//! for operators. `before` and `target` are the members, with their N, before and after the change.

use std::collections::BTreeSet;

use dynamokv_gossip::RingMembers;
use dynamokv_ring::{NodeId, Placement, Zone};
use dynamokv_rpc::pb;

use crate::base::density::Density;
use crate::base::keyspaces::Table;
use crate::local::config::Quorums;
use crate::local::words::counted;

/// Warns if there would be fewer members than W or N.
pub(super) fn too_few(target: &RingMembers, write_quorum: usize) -> Option<String> {
    let members = target.members.len();
    let wanted = target.replicas;
    let subject = counted(members, "member", "members");
    if members < write_quorum {
        return Some(format!(
            "{subject} cannot accept a write: W is {write_quorum}"
        ));
    }
    (members < wanted).then(|| format!("{subject} cannot keep {wanted} copies of each key"))
}

/// Warns of the members that stay, and are down.
pub(super) fn down(
    before: &RingMembers,
    target: &RingMembers,
    live: &BTreeSet<NodeId>,
    allows_absence: bool,
) -> Vec<String> {
    let warning = |id| match allows_absence {
        true => format!("{id} is down: the change waits for it only where a majority needs it"),
        false => format!("{id} is down and would block the change"),
    };

    let staying = before.ids().filter(|id| target.contains(*id));
    staying
        .filter(|id| !live.contains(id))
        .map(warning)
        .collect()
}

/// Warns of what R and W mean for another number of copies.
pub(super) fn other_copies(target: &RingMembers, quorums: Quorums) -> Vec<String> {
    let copies = target.replicas;
    let members = target.members.len();
    let read = quorums.read_of(copies).get();
    let write = quorums.write_of(copies).get();

    // Quorums that fit into the copies of one zone, and overlap there, were chosen for local speed,
    // and get no warning.
    let zones: BTreeSet<&Zone> = target.members.iter().map(|member| &member.zone).collect();
    let are_local =
        read.max(write) * zones.len() <= copies && (read + write - 1) * zones.len() >= copies;

    let mut warnings = Vec::new();
    if read + write <= copies && !are_local {
        let copies = counted(copies, "copy", "copies");
        warnings.push(format!(
            "R is {read} and W is {write}: with {copies}, reads may miss acknowledged writes; \
             remove `read-quorum` and `write-quorum` from the settings of all nodes"
        ));
    }
    if members == write {
        let members = counted(members, "member", "members");
        warnings.push(format!(
            "W is {write}, and the cluster has {members}: nothing can be written while one is down"
        ));
    }
    warnings
}

/// Warns if more copies are requested than there will be members.
pub(super) fn postponed(
    target: &RingMembers,
    request: &pb::PreviewChangeRequest,
) -> Option<String> {
    let asked = request
        .replicas
        .filter(|asked| *asked as usize > target.replicas)?;
    let members = target.members.len();
    Some(format!(
        "{asked} copies need {asked} members (now: {members}); until then, N stays {}",
        target.replicas
    ))
}

/// Warns if the removals leave no majority of the members.
pub(super) fn minority(current: &RingMembers, removed: &BTreeSet<NodeId>) -> Option<String> {
    if current.keeps_majority_without(removed) {
        return None;
    }

    let remaining = current.ids().filter(|id| !removed.contains(id)).count();
    Some(format!(
        "only {remaining} of {} members would remain, and more than half must, or the half with \
         the lowest id: `dynamokv remove --without-majority` removes them all the same, and data \
         that only they had is lost",
        current.members.len()
    ))
}

/// Warns of the data that has all of its copies on the removed nodes, or as many as a write may
/// have had when it was `acknowledged`.
pub(super) fn data_loss(
    ring: &dyn Placement,
    removed: &BTreeSet<NodeId>,
    acknowledged: usize,
    density: &Density,
) -> Vec<String> {
    let mut without_copy = 0;
    let mut without_quorum = 0;
    for id in ring.partition_ids() {
        let owners = ring.owners_of(id);
        let gone = owners
            .iter()
            .filter(|owner| removed.contains(owner))
            .count();
        if gone == owners.len() {
            without_copy += 1;
        // The write of a linearizable key needs only a majority, whatever W is.
        } else if gone >= acknowledged.min(owners.len() / 2 + 1) {
            without_quorum += 1;
        }
    }

    let partitions = ring.partitions();
    let amount = |count| {
        let keys = counted(density.keys(count, partitions), "key", "keys");
        let mib = density.bytes(count, partitions) as f64 / f64::from(1 << 20);
        format!("{count} of {partitions} partitions (about {keys}, {mib:.1} MiB)")
    };

    let mut warnings = Vec::new();
    if without_copy > 0 {
        let amount = amount(without_copy);
        warnings.push(format!("{amount} have no other copy: their data is lost"));
    }
    if without_quorum > 0 {
        let amount = amount(without_quorum);
        warnings.push(format!(
            "{amount} keep a copy, but lose a write quorum of replicas: their latest writes may \
             be lost"
        ));
    }
    warnings
}

/// Warns of the removals that were requested earlier, and are not finished.
pub(super) fn earlier_removals(earlier: &BTreeSet<NodeId>) -> Option<String> {
    let nodes = Vec::from_iter(earlier.iter().map(ToString::to_string)).join(", ");
    (!earlier.is_empty()).then(|| {
        format!("the removal of {nodes} is not finished: `--without-majority` forces that too")
    })
}

/// Warns if new members would add no copies.
pub(super) fn single_copy(before: &RingMembers, target: &RingMembers) -> Option<String> {
    (target.replicas == 1 && target.members.len() > before.members.len()).then(|| {
        "each key keeps only one copy, so losing any disk loses data; `dynamokv set-replicas 3` \
         adds copies once there are 3 members"
            .to_owned()
    })
}

/// Warns of the keyspaces whose R or W exceeds a new number of copies.
pub(crate) fn larger_quorums(keyspaces: &Table, copies: usize) -> Option<String> {
    let mut names: Vec<&str> = keyspaces
        .created()
        .filter(|(_, settings)| settings.has_quorum_above(copies))
        .map(|(keyspace, _)| keyspace.as_str())
        .collect();
    names.sort_unstable();

    (!names.is_empty()).then(|| {
        format!(
            "the change is refused while keyspaces have a quorum above {copies}; lower it with \
             `dynamokv keyspace update` for {}",
            names.join(", ")
        )
    })
}
