//! Starts and kills copies as a platform does, and watches what they do by themselves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::NodeId;
use dynamokv::{Error, NodeConfig, Parts};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::name::{self, NAME, Name};
use super::{Kept, PLACES, Settings, broken, running};
use crate::disk::Crash;
use crate::host::Host;
use crate::network::Place;
use crate::run::GAUGING;
use crate::world::World;

/// The time in which the copies must reach any state that is waited for.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(240);

pub(super) struct Copies {
    pub(super) world: Arc<World>,
    pub(super) settings: Settings,
    pub(super) name: Arc<Mutex<Name>>,
    /// The places whose process runs, even if its node is starting again.
    places: Mutex<BTreeSet<usize>>,
    /// The nodes that are killed for good.
    dead: Mutex<BTreeSet<NodeId>>,
    /// The nodes whose removal breaks no promise.
    removable: Mutex<BTreeSet<NodeId>>,
    /// The nodes whose removal any copy has requested.
    removed: Mutex<BTreeSet<NodeId>>,
}

impl Copies {
    pub(super) fn new(world: &Arc<World>, settings: Settings) -> Self {
        world.note(Place::Everybody, format_args!("{settings:?}"));
        for place in 0..PLACES {
            world.host(place, Host::vacate);
        }

        Self {
            world: Arc::clone(world),
            settings,
            name: Arc::default(),
            places: Mutex::default(),
            dead: Mutex::default(),
            removable: Mutex::default(),
            removed: Mutex::default(),
        }
    }

    pub(super) fn places(&self) -> Vec<usize> {
        self.places.lock().iter().copied().collect()
    }

    /// Starts an empty copy at a new address. Returns its place.
    pub(super) fn add(&self) -> Kept<usize> {
        let places = self.places();
        let place = (0..PLACES).find(|place| !places.contains(place));
        let place = place.unwrap_or_else(|| unreachable!("no event needs more places"));

        self.world.host(place, Host::renew_address);
        self.add_at_old_address(place)?;
        Ok(place)
    }

    /// Starts an empty copy at the address of the last one at this place.
    pub(super) fn add_at_old_address(&self, place: usize) -> Kept {
        self.world.host(place, |host| {
            // As on a real node, only the engine `memory` replaces its former self by default.
            host.replace_volume(vec![NAME.to_owned()]);
            host.config
                .replace
                .take_if(|_| self.settings.has_directories);
            host.resolver = Some(name::resolver(&self.name, place));

            let config = &mut host.config;
            config.name.clear();
            config.gossip_interval_ms = NodeConfig::default().gossip_interval_ms;
            config.exchange_interval_ms = NodeConfig::default().exchange_interval_ms;
            config.expect = self.settings.expect;
            config.remove_after_s = Some(self.settings.remove_after.as_secs());
            config.remove_without_majority = self.settings.without_majority;
        });
        self.start(place)
    }

    /// Starts the copy at a place on the disk as it is.
    pub(super) fn start(&self, place: usize) -> Kept {
        let address = self.world.host(place, |host| host.address().to_owned());
        self.name.lock().set(place, Some(address));
        self.places.lock().insert(place);
        self.start_node(place)
    }

    fn start_node(&self, place: usize) -> Kept {
        let started = self.world.start(place);
        started.or_else(|reason| broken("copies_keep_running", format!("n{place}: {reason}")))
    }

    /// Kills a copy, whose disk stays at its place.
    pub(super) fn stop(&self, place: usize) {
        self.world
            .note(Place::Node(place), format_args!("is killed"));
        self.world.host(place, |host| host.crash(Crash::Process));
        self.name.lock().set(place, None);
        self.places.lock().remove(&place);
    }

    /// Kills a copy for good.
    pub(super) fn kill(&self, place: usize) {
        self.stop(place);
        self.dead.lock().extend(self.id(place));
    }

    fn id(&self, place: usize) -> Option<NodeId> {
        self.world.host(place, |host| host.id)
    }

    /// Permits the removal of the nodes at these places, until the cluster has settled.
    pub(super) fn permit_removal(&self, places: impl IntoIterator<Item = usize>) {
        let ids = places.into_iter().filter_map(|place| self.id(place));
        self.removable.lock().extend(ids);
    }

    /// Waits until a copy is ready. A new one must have no dead copy in its ring then.
    pub(super) async fn await_new(&self, place: usize) -> Kept {
        let ready = || self.world.parts(place).filter(|parts| parts.next_may_go());
        let parts = self.until(&format!("n{place} is ready"), ready).await?;

        let ring = Arc::clone(&parts.view().current);
        match self.dead.lock().iter().find(|id| ring.contains(**id)) {
            Some(dead) => broken(
                "new_copies_wait_for_removals",
                format!("n{place} is ready while the dead {dead} is a member"),
            ),
            None => Ok(()),
        }
    }

    /// Waits until the copies that run are the members, and all are ready.
    pub(super) async fn settle(&self) -> Kept {
        let is_settled = || {
            let places = self.places();
            let ids = BTreeSet::from_iter(places.iter().filter_map(|place| self.id(*place)));
            let is_at_rest = |parts: Arc<Parts>| {
                let view = parts.view();
                let members = view.current.members().iter().map(|member| member.id);
                view.next.is_none()
                    && BTreeSet::from_iter(members) == ids
                    && ids.is_subset(&view.live)
                    && parts.gossip().with(|gossip| gossip.removals().is_empty())
                    && parts.next_may_go()
                    && parts.hints().is_ok_and(|hints| hints == 0)
            };
            let mut nodes = places.iter().map(|place| self.world.parts(*place));
            nodes
                .all(|parts| parts.is_some_and(is_at_rest))
                .then_some(())
        };

        self.until("the copies are the members", is_settled).await?;
        self.removable.lock().clear();
        Ok(())
    }

    /// Waits until `reached` returns something.
    async fn until<T>(&self, what: &str, reached: impl Fn() -> Option<T>) -> Kept<T> {
        let deadline = self.world.now() + WAIT_MAX;
        while self.world.now() < deadline {
            if let Some(reached) = reached() {
                self.world.note(Place::Everybody, format_args!("{what}"));
                return Ok(reached);
            }
            sleep(GAUGING).await;
        }

        let mut story = format!("waited in vain until {what}");
        for (place, parts) in running(&self.world) {
            story += &format!("\n  n{place}, {}: {:?}", parts.id(), warnings(&parts).await);
        }
        broken("the_cluster_follows_its_platform", story)
    }

    /// Checks the copies, and starts those again that were removed, as their supervisors would.
    /// Returns only a broken promise.
    pub(super) async fn watch(&self) -> Kept {
        loop {
            sleep(GAUGING).await;
            self.check_clusters()?;
            self.check_removals()?;

            for place in self.places() {
                let ended = self.world.host(place, |host| host.ended.take());
                match ended {
                    Some(reason) if reason == Error::Removed.to_string() => {
                        self.world.count("rejoins", 1);
                        self.world.stop(place);
                    }
                    Some(reason) => {
                        return broken("copies_keep_running", format!("n{place}: {reason}"));
                    }
                    None if self.world.parts(place).is_none() => self.start_node(place)?,
                    None => {}
                }
            }
        }
    }

    fn check_clusters(&self) -> Kept {
        let ids = running(&self.world).map(|(_, parts)| parts.view().fence.cluster);
        let ids = BTreeSet::from_iter(ids.filter(|id| *id != 0));
        match ids.len() {
            0 | 1 => Ok(()),
            _ => broken("one_cluster_forms", format!("there are {ids:x?}")),
        }
    }

    fn check_removals(&self) -> Kept {
        for (place, parts) in running(&self.world) {
            for id in parts.gossip().with(|gossip| gossip.removals()) {
                if !self.removed.lock().insert(id) {
                    continue;
                }
                self.world.count("automatic removals", 1);

                if !self.removable.lock().contains(&id) {
                    return broken("only_safe_removals", format!("n{place} removes {id}"));
                }
            }
        }
        Ok(())
    }
}

/// Returns the problems of a node, as sentences.
pub(super) async fn warnings(parts: &Parts) -> Vec<String> {
    let status = parts.service().status(Default::default()).await;
    status.map_or_else(|error| vec![error.to_string()], |status| status.warnings)
}
