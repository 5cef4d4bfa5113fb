//! Runs with several sites.
//!
//! The usual clients also use a keyspace for each named quorum, so all invariants hold for those.
//! Each request that leaves its quorum to the keyspace is judged here as well: by the promises of
//! [`quorums`], and by the claims of [`survival`].

mod layout;
mod quorums;
mod survival;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dynamokv::coordinator::quorum::zones::ZoneQuorum;
use dynamokv::ring::{NodeId, Placement, Token, Zone};
use dynamokv::rpc::pb::{Answer, AnswerKind};
use dynamokv::vclock::Dot;

pub use self::layout::Sites;
pub(crate) use self::quorums::LocalWrite;
use crate::admin::Admin;
use crate::conditions::Period;
use crate::history::{Key, Moment, WriteId};
use crate::invariants::available::HEALTHY_FOR;
use crate::kv::Unanswered;
use crate::limits::Limit;
use crate::run::GAUGING;
use crate::world::World;

/// Creates the keyspaces that are called like their write quorums, if the plan has them.
pub(crate) async fn create_keyspaces(world: &World) -> Result<(), String> {
    let Some(admin) = Admin::at(world, 0).filter(|_| world.plan().has_named_quorums()) else {
        return Ok(());
    };

    for quorum in [ZoneQuorum::Local, ZoneQuorum::EachZone] {
        let settings = format!("create read-quorum=local write-quorum={quorum}");
        let created = admin.order(world, quorum.as_str(), &settings).await;
        created.map_err(|error| format!("the keyspace {quorum} is not created: {error}"))?;
    }
    Ok(())
}

/// A valid request with the quorum of its keyspace, which has just ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    pub(crate) key: Key,
    pub(crate) place: usize,
    pub(crate) began: Moment,
    pub(crate) strict: bool,
    /// Whether it had the default timeout.
    pub(crate) is_patient: bool,
    /// `None` for a read. If that was answered, it is the last one of the history.
    pub(crate) write: Option<WriteId>,
}

/// The answers of the nodes to a request, or why it has failed.
pub(crate) type Answers<'a> = Result<&'a [Answer], &'a Unanswered>;

/// Judges a request, if the run has sites.
pub(crate) fn judge(world: &World, request: Request, answers: Answers<'_>) {
    if let Some(case) = Case::new(world, request, answers) {
        quorums::check(&case);
        survival::check(&case);
    }
}

/// A request, and what was going on around it.
struct Case<'a> {
    world: &'a World,
    sites: Sites,
    request: Request,
    answers: Answers<'a>,
    token: Token,
    /// The node that took the request.
    node: NodeId,
    /// The zone of that node.
    home: Zone,
    /// The rings that any node may have used for the request, by their numbers and fingerprints.
    rings: BTreeMap<(u64, u64), Arc<dyn Placement>>,
    /// What has held from [`HEALTHY_FOR`] before the request.
    period: Period,
}

impl<'a> Case<'a> {
    fn new(world: &'a World, request: Request, answers: Answers<'a>) -> Option<Self> {
        let sites = world.plan().sites?;
        world.observe();

        let mut rings = BTreeMap::new();
        let meanwhile = world.period_since(request.began.saturating_sub(GAUGING));
        for view in meanwhile
            .all_views
            .iter()
            .filter(|it| it.fence.cluster != 0)
        {
            let both = [&view.current].into_iter().chain(&view.next);
            for (number, ring) in (view.fence.number..).zip(both) {
                rings.insert((number, ring.fingerprint()), Arc::clone(ring));
            }
        }

        Some(Self {
            world,
            sites,
            token: request.key.object_key().ok()?.token(),
            node: world.host(request.place, |host| host.id)?,
            home: Zone::from(sites.name_of(request.place)),
            rings,
            period: world.period_since(request.began.saturating_sub(HEALTHY_FOR)),
            request,
            answers,
        })
    }

    /// Returns the ring and its number, unless the members have changed or the node is none of them.
    fn only_ring(&self) -> Option<(u64, &dyn Placement)> {
        let ((number, _), ring) = self.rings.first_key_value()?;
        (self.rings.len() == 1 && ring.contains(self.node)).then_some((*number, &**ring))
    }

    /// Returns the replicas of the key in a zone.
    fn replicas_in(&self, ring: &dyn Placement, zone: &Zone) -> Vec<NodeId> {
        let is_there = |id: &NodeId| ring.member(*id).is_some_and(|it| it.zone == *zone);
        let owners = ring.owners(self.token).iter().copied();
        owners.filter(is_there).collect()
    }

    /// Returns whether the node and all these were healthy, and could talk both ways.
    fn reaches(&self, nodes: &[NodeId]) -> bool {
        let reached = self.period.reached.get(&self.node);
        reached.is_some_and(|reached| nodes.iter().all(|id| reached.contains(id)))
    }

    /// Returns the dot of an acknowledged write.
    fn dot(&self) -> Option<Dot> {
        let id = self.request.write?;
        self.world.history(|history| history.write(id)?.dot())
    }

    /// Returns the place of each disk on which a write would survive a crash.
    fn places_with(&self, dot: Dot) -> Vec<usize> {
        let key = self.request.key;
        let power_may_go = self.world.plan().loses_power();
        let has_it = |place: &usize| {
            let copies = self
                .world
                .host(*place, |host| host.safe_copies(&[key], power_may_go));
            copies.values().any(|state| state.context().covers(&dot))
        };

        (0..self.world.places()).filter(has_it).collect()
    }

    fn zones_with(&self, dot: Dot) -> Vec<Zone> {
        let places = self.places_with(dot).into_iter();
        places
            .map(|it| Zone::from(self.sites.name_of(it)))
            .collect()
    }

    /// Returns why a copy that has just been acknowledged may be missing.
    fn excuse_for_copies(&self) -> Option<Limit> {
        Limit::LostDisks.when(!self.world.has_all_disks_since(self.request.began))
    }

    /// Returns whether a fallback has given its copy to the other replicas, since its hint was old.
    fn has_old_hint(&self, dot: Dot) -> bool {
        let id_at = |place| self.world.host(place, |host| host.id);
        let has_passed_it_on = |answer: &Answer| {
            answer.kind() == AnswerKind::Holder && {
                let mut keepers = self.places_with(dot).into_iter().filter_map(id_at);
                !keepers.any(|id| id.to_string() == answer.node)
            }
        };

        let hints_grow_old = self.world.plan().grace.is_some();
        let answers = self.answers.unwrap_or_default();
        hints_grow_old && answers.iter().any(has_passed_it_on)
    }

    /// Counts the request for a checker, and reports it if it is neither right nor excused.
    fn demand(&self, checker: &'static str, excuse: Option<Limit>, is_right: bool) {
        if self.world.judges(checker, excuse) && !is_right {
            self.world.violate(checker, self.to_string());
        }
    }
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = self.world.now();
        write!(
            f,
            "at {now:?} in {}: {:?}: {:?}",
            self.home, self.request, self.answers
        )?;
        match self.dot() {
            Some(dot) => write!(f, ", with copies in {:?}", self.zones_with(dot)),
            None => Ok(()),
        }
    }
}
