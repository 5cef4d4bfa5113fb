//! Which nodes and links have been healthy, and since when. The simulator knows that from its
//! faults, so a wrong verdict of a failure detector excuses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv::coordinator::View;
use dynamokv::ring::NodeId;

use crate::admin::Admin;
use crate::history::Moment;
use crate::host::Host;
use crate::invariants::changes_go_on::members;
use crate::network::Place;
use crate::plan::Fault;
use crate::world::World;

/// What was observed of a cluster that was at rest at first.
#[derive(Default)]
pub(crate) struct Conditions {
    nodes: BTreeMap<usize, Observed>,
    /// When each link between two places last had a fault, in either direction.
    faulty_links: BTreeMap<(usize, usize), Moment>,
    /// When each node was last avoided by one of its own zone.
    avoided: BTreeMap<NodeId, Moment>,
}

/// What was observed of the node at one place.
#[derive(Default)]
struct Observed {
    id: Option<NodeId>,
    /// The start of the node that has become ready since the last fault of its process or disk.
    ready: Option<(u64, u64)>,
    /// When it last had a fault, or was not ready again.
    sick: Option<Moment>,
    /// When it last ran, but may have refused reads.
    refusing: Option<Moment>,
    /// Its views, each with when it was last seen.
    views: Vec<(Arc<View>, Moment)>,
}

/// What has held without interruption from some moment until now.
pub(crate) struct Period {
    /// The views that the healthy nodes have had.
    pub(crate) views: Vec<Arc<View>>,
    /// The views that any node has had.
    pub(crate) all_views: Vec<Arc<View>>,
    /// For each healthy node, the healthy ones with which it could talk both ways, and itself.
    pub(crate) reached: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The nodes that, at any time, ran without being able to tell what they have.
    pub(crate) refusing: BTreeSet<NodeId>,
    /// The nodes that have run at any time.
    pub(crate) running: BTreeSet<NodeId>,
    /// The nodes that one of their own zone has avoided at any time, rightly or not.
    pub(crate) avoided: BTreeSet<NodeId>,
}

impl Conditions {
    /// Notes all present faults. Must be called before a fault ends.
    pub(crate) fn observe(&mut self, world: &World) {
        let now = world.now();
        let trusted = trusted(world);
        for place in 0..world.places() {
            self.observe_node(world, place, trusted.contains(&place));

            for other in 0..world.places() {
                let is_clear = world.network(|network| {
                    network.is_clear(now, Place::Node(place), Place::Node(other))
                });
                if other != place && !is_clear {
                    self.faulty_links.insert((place, other), now);
                }
            }
        }
    }

    fn observe_node(&mut self, world: &World, place: usize, is_trusted: bool) {
        let now = world.now();
        let node = self.nodes.entry(place).or_default();
        let start = world.host(place, |host| host.start_number());
        let parts = world.parts(place);
        if let Some(parts) = &parts {
            node.id = Some(parts.id());

            let view = parts.view();
            let peers = view.current.members().iter().map(|member| member.id);
            let avoided = peers.filter(|id| parts.avoids(*id) && view.shares_zone(*id));
            self.avoided.extend(avoided.map(|id| (id, now)));

            let is_same = |known: &View| {
                (known.me, known.fence, known.phase) == (view.me, view.fence, view.phase)
            };
            node.views.pop_if(|(known, _)| is_same(known));
            node.views.push((view, now));
        }

        // A node that a change has left behind refuses reads of the partitions that it gains.
        let is_behind = parts
            .as_ref()
            .is_some_and(|parts| world.last_views.lock().is_left_behind(&parts.view()));
        // A node that has moved may serve alone, until a member that knows its old address refuses it.
        let is_refused = parts.as_ref().is_some_and(|parts| parts.has_id_in_use());
        let is_ready = is_trusted
            && !is_behind
            && !is_refused
            && world.host(place, |host| is_sound(host))
            && match node.ready {
                Some(ready) => ready == start,
                None => parts.as_ref().is_some_and(|parts| parts.is_ready()),
            };
        node.ready = is_ready.then_some(start);
        if !is_ready && parts.is_some() {
            node.refusing = Some(now);
        }

        let is_connected =
            world.network(|network| network.is_clear(now, Place::Everybody, Place::Node(place)));
        if !is_ready || !is_connected || world.host(place, |host| !host.disk_faults.is_empty()) {
            node.sick = Some(now);
        }
    }

    /// Returns what has held since `from`.
    pub(crate) fn since(&self, from: Moment) -> Period {
        let is_over = |last: Option<Moment>| last.is_none_or(|last| last < from);

        let mut healthy = Vec::new();
        let mut views = Vec::new();
        let mut all_views = Vec::new();
        let mut running = BTreeSet::new();
        let mut refusing = BTreeSet::new();
        for (place, node) in &self.nodes {
            let recent = node.views.iter().filter(|(_, seen)| *seen >= from);
            let ids = recent.clone().map(|(view, _)| view.me);
            running.extend(ids.clone());
            all_views.extend(recent.clone().map(|(view, _)| Arc::clone(view)));

            if is_over(node.sick) {
                healthy.extend(node.id.map(|id| (*place, id)));
                views.extend(recent.map(|(view, _)| Arc::clone(view)));
            } else if !is_over(node.refusing) {
                refusing.extend(ids);
            }
        }

        let reached_from = |place: usize| {
            let is_linked = |other| is_over(self.faulty_links.get(&(place, other)).copied());
            let linked = healthy.iter().filter(|(other, _)| is_linked(*other));
            linked.map(|(_, id)| *id).collect()
        };
        let reached = healthy
            .iter()
            .map(|(place, id)| (*id, reached_from(*place)));
        let avoided = self.avoided.iter().filter(|(_, last)| **last >= from);
        Period {
            views,
            avoided: avoided.map(|(id, _)| *id).collect(),
            reached: reached.collect(),
            refusing,
            running,
            all_views,
        }
    }
}

impl Period {
    /// Returns whether any node has seen an open membership change.
    pub(crate) fn has_change(&self) -> bool {
        self.all_views.iter().any(|view| view.next.is_some())
    }

    /// Returns whether any member or link has had a fault.
    pub(crate) fn has_faults(&self) -> bool {
        let members = self.members();
        let reaches_all = |id| {
            self.reached
                .get(id)
                .is_some_and(|reached| reached.is_superset(&members))
        };
        members.is_empty() || !members.iter().all(reaches_all)
    }

    /// Returns the members of all rings that have been current.
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        self.views
            .iter()
            .flat_map(|view| members(&*view.current))
            .collect()
    }
}

/// Returns the places of the nodes that run on their own disks, and are not being removed.
fn trusted(world: &World) -> Vec<usize> {
    let removals = |node: &Admin| node.parts.gossip().with(|gossip| gossip.removals());
    let removed: BTreeSet<NodeId> = Admin::all(world).iter().flat_map(removals).collect();

    let mut places = world.knowing();
    places.retain(|place| {
        world.host(*place, |host| {
            host.id.is_some_and(|id| !removed.contains(&id))
        })
    });
    places
}

/// Returns whether a process runs, on a disk that works, however slowly, and has all its data.
fn is_sound(host: &Host) -> bool {
    let Some(parts) = host.parts() else {
        return false;
    };
    let store = parts.store();

    let runs = !host.is_stopping() && !host.is_suspended() && host.ended.is_none();
    let has_failed = store.poison().is_some() || store.engine().failure().is_some();
    let has_data = parts.view().forgotten.is_empty() && store.incomplete_keys().is_empty();
    runs && host
        .disk_faults
        .iter()
        .all(|fault| *fault == Fault::SlowDisk)
        && !has_failed
        && has_data
}
