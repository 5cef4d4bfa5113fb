//! Gossips the address of each member's HTTP port. With the list of them, a client finds out
//! whether the addresses that it was given belong to one cluster.

use crate::Error;
use crate::base::Base;

const KEY_HTTP: &str = "http";
/// The value of a node that has no such port.
const NONE: &str = "-";

/// Tells the other members the address of this node's HTTP port.
pub(crate) fn announce(base: &Base, address: Option<&str>) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    gossip.with(|gossip| gossip.set_kv(KEY_HTTP, address.unwrap_or(NONE)))?;
    Ok(())
}

/// Returns the addresses of all members, or none if some member has not told its own.
#[cfg(feature = "http")]
pub(crate) fn of_members(base: &Base) -> Vec<String> {
    use dynamokv_coordinator::Membership;

    let view = base.cluster.view();
    let all: Option<Vec<String>> = base.cluster.gossip().with(|gossip| {
        let members = view.current.members().iter();
        members
            .map(|member| gossip.kv(member.id, KEY_HTTP).map(str::to_owned))
            .collect()
    });

    let mut all = all.unwrap_or_default();
    all.retain(|address| address != NONE);
    all
}
