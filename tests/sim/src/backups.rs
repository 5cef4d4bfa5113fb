//! An operator that makes one backup after the other, in small pages and through any node. A backup
//! must have each key once, and each earlier value of the members that have answered throughout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::Trusted;
use dynamokv::ring::{NodeId, TokenRange};
use dynamokv::rpc::pb::{ReadRecordsRequest, ReadRecordsResponse};
use dynamokv::storage::crdt::is_lifetime;
use dynamokv::storage::{DEFAULT_KEYSPACE, ObjectKey, State, decode_state};
use dynamokv::vclock::Dot;
use dynamokv_proto::gaps::Gap;
use tokio::time::sleep;

use crate::admin::Admin;
use crate::dice::Dice;
use crate::limits::Limit;
use crate::plan::Fault;
use crate::world::World;

const NAME: &str = "backups_have_what_live_nodes_hold";
const THINK_MAX: Duration = Duration::from_secs(3);
/// A backup is given up after so many failed pages.
const FAILURES_MAX: usize = 3;

/// Works for as long as the clients do.
pub(crate) async fn work(world: &Arc<World>) {
    if !world.plan().has(Fault::Backups) {
        return std::future::pending().await;
    }
    let mut dice = Dice::new(world.plan().seed, "backup pages");
    loop {
        sleep(dice.duration(Duration::ZERO, THINK_MAX)).await;
        let nodes = world.undisputed().into_iter();
        let nodes = nodes.filter_map(|place| Admin::at(world, place));
        let before: Vec<_> = nodes.map(|node| (values(&node), node)).collect();
        let mut backup = Backup {
            witnesses: before.iter().map(|(_, node)| node.parts.id()).collect(),
            ..Backup::default()
        };
        if backup.read(world, &mut dice).await.is_some() {
            world.count("backups", 1);
            backup.check(world, &before);
        }
    }
}

type Values = BTreeSet<(ObjectKey, Dot)>;

/// Returns the values that a node holds in the keyspace of the clients.
fn values(node: &Admin) -> Values {
    let page = node
        .parts
        .store()
        .scan(TokenRange::ALL, None, usize::MAX, usize::MAX);
    let mut values = Values::new();
    for (key, state) in page.unwrap_or_default().entries {
        // A backup has the lifetime of a key in the records of its elements.
        if key.keyspace().stored_name() == DEFAULT_KEYSPACE && !is_lifetime(&key) {
            let live = state.values().filter(|(_, value)| !value.is_tombstone());
            values.extend(live.map(|(dot, _)| (key.clone(), *dot)));
        }
    }
    values
}

#[derive(Default)]
struct Backup {
    states: BTreeMap<ObjectKey, State>,
    /// The nodes that were members, and have answered, for every page.
    witnesses: BTreeSet<NodeId>,
    /// The nodes that were members for any page.
    members: BTreeSet<NodeId>,
}

impl Backup {
    /// Returns `None` if it was given up.
    async fn read(&mut self, world: &World, dice: &mut Dice) -> Option<()> {
        let mut request = ReadRecordsRequest {
            shards: dice.within(1, 3) as u32,
            states: true,
            bytes_max: 1 << dice.within(10, 18),
            r: dice.chance(500).then_some(1),
            ..ReadRecordsRequest::default()
        };
        if dice.chance(500) {
            request.keyspaces.push(DEFAULT_KEYSPACE.to_owned());
        }
        let mut failures = 0;
        while request.shard < request.shards {
            let Some(page) = self.page(world, dice, request.clone()).await else {
                failures += 1;
                (failures < FAILURES_MAX).then_some(())?;
                continue;
            };
            request.shard += u32::from(page.next.is_empty());
            request.cursor = page.next.clone();
            self.add(world, page);
        }
        Some(())
    }

    async fn page(
        &mut self,
        world: &World,
        dice: &mut Dice,
        request: ReadRecordsRequest,
    ) -> Option<ReadRecordsResponse> {
        let node = Admin::at(world, *dice.pick(&world.undisputed())?)?;
        let before = node.parts.view();
        let service = node.parts.service();
        let page = service.read_records(&Trusted, request).await.ok()?;

        // A page promises nothing of a partition without a whole copy.
        let mut gaps = page.lost.iter().filter_map(Gap::noted_in);
        if gaps.any(|(gap, _)| gap == Gap::Missing) {
            return None;
        }

        for view in [before, node.parts.view()] {
            self.witnesses.retain(|node| view.has_member(*node));
            let rings = view.next.iter().chain([&view.current]);
            self.members.extend(
                rings
                    .flat_map(|ring| ring.members())
                    .map(|member| member.id),
            );
        }
        node.lasts(world).then_some(page)
    }

    fn add(&mut self, world: &World, page: ReadRecordsResponse) {
        let is_absent = |node: &NodeId| {
            page.absent
                .iter()
                .any(|answer| answer.node == node.to_string())
        };
        self.witnesses.retain(|node| !is_absent(node));
        for record in page
            .records
            .into_iter()
            .filter(|record| record.keyspace == DEFAULT_KEYSPACE)
        {
            let key = match record.sort.is_empty() {
                true => ObjectKey::new(DEFAULT_KEYSPACE, record.key),
                false => ObjectKey::item(DEFAULT_KEYSPACE, record.key, record.sort),
            };
            let (Ok(key), Ok(state)) = (key, decode_state(&record.state)) else {
                return world.violate(NAME, "a record is malformed".to_owned());
            };
            world.see(&key, &state);
            if self.states.insert(key.clone(), state).is_some() {
                world.violate(NAME, format!("it has {key} twice"));
            }
        }
    }

    /// A value that a witness had before the backup and still has must be in the backup. If all
    /// members are witnesses, so must one that has moved to another member.
    fn check(&self, world: &World, before: &[(Values, Admin)]) {
        let is_witness =
            |node: &Admin| self.witnesses.contains(&node.parts.id()) && node.lasts(world);
        let witnesses = before.iter().filter(|(_, node)| is_witness(node));
        let witnesses: Vec<_> = witnesses
            .map(|(had, node)| (had, values(node), node.parts.id()))
            .collect();
        let are_all = witnesses.len() == self.members.len();
        world.judges(NAME, Limit::BackupWithoutMember.when(!are_all));

        for (had, has, node) in &witnesses {
            let is_held = |value: &&(ObjectKey, Dot)| {
                has.contains(value)
                    || are_all && witnesses.iter().any(|(_, has, _)| has.contains(value))
            };
            for (key, dot) in had.iter().filter(is_held) {
                world.count("values checked in backups", 1);
                if !self
                    .states
                    .get(key)
                    .is_some_and(|state| state.context().covers(dot))
                {
                    world.violate(
                        NAME,
                        format!("it lacks {dot} of {key}, which {node} had before it began"),
                    );
                }
            }
        }
    }
}
