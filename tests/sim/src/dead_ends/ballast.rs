//! Values that take room and stay, and the client that writes and checks them.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::ring::{NodeId, Placement};
use dynamokv::rpc::pb::{GetRequest, PutRequest};
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use crate::admin::Admin;
use crate::kv::Kv;
use crate::phone::Phone;
use crate::run::{SETTLING_MAX, await_rest};
use crate::world::World;

pub(crate) const KEYSPACE: &str = "ballast";

const CLIENT: u32 = 981;
/// So many small puts in a row show that writes work.
const PROBES: usize = 10;

/// The kind of the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// With `local` quorums if there are sites.
    Siblings,
    /// Registers.
    Linearizable,
}

/// The values of a scenario.
pub struct Ballast {
    pub(super) world: Arc<World>,
    pub(super) kind: Kind,
    /// The number of values with which a scenario begins.
    count: usize,
    pub(super) value_bytes: usize,
    kv: Phone,
    /// For each key, whether its put was acknowledged.
    acknowledged: Vec<bool>,
    probes: usize,
}

impl Ballast {
    /// Plans so many values of 16 KiB.
    pub fn new(world: &Arc<World>, kind: Kind, count: usize) -> Self {
        Self {
            world: Arc::clone(world),
            kind,
            count,
            value_bytes: 16 << 10,
            kv: Phone::new(Arc::clone(world), CLIENT),
            acknowledged: Vec::new(),
            probes: 0,
        }
    }

    /// The same with values of another size.
    #[must_use]
    pub fn of_size(self, value_bytes: usize) -> Self {
        Self {
            value_bytes,
            ..self
        }
    }

    /// Returns the node to which the operator sends commands.
    pub(super) fn admin(&self) -> Result<Admin, String> {
        let mut running = Admin::all(&self.world).into_iter();
        running.next().ok_or_else(|| "no node runs".to_owned())
    }

    pub(super) async fn create_keyspace(&self) -> Result<(), String> {
        let settings = match self.kind {
            Kind::Linearizable => "create linearizable",
            Kind::Siblings if self.world.plan().sites.is_some() => {
                "create read-quorum=local write-quorum=local"
            }
            Kind::Siblings => "create",
        };
        let created = self.admin()?.order(&self.world, KEYSPACE, settings).await;
        created.map_err(|error| format!("the keyspace is not created: {error}"))?;
        self.rest("after the creation of the keyspace").await
    }

    /// Writes the planned values, through these places in turn.
    pub(super) async fn load(&mut self, places: &[usize]) {
        for place in places.iter().cycle().take(self.count) {
            self.add(*place).await;
        }
    }

    /// Writes one more value. Returns whether it was acknowledged.
    pub(super) async fn add(&mut self, place: usize) -> bool {
        let key = self.acknowledged.len().to_string();
        let is_acknowledged = self.put(place, key, self.value_bytes).await;
        self.acknowledged.push(is_acknowledged);
        is_acknowledged
    }

    /// Writes a small value. Returns whether it was acknowledged.
    pub(super) async fn probe(&mut self, place: usize) -> bool {
        self.probes += 1;
        self.put(place, format!("probe-{}", self.probes), 1).await
    }

    async fn put(&self, place: usize, key: String, bytes: usize) -> bool {
        let request = PutRequest {
            keyspace: KEYSPACE.to_owned(),
            key: key.into(),
            value: vec![b'b'; bytes].into(),
            ..PutRequest::default()
        };
        self.kv.put(place, request).await.is_ok()
    }

    /// Returns the owners of each value that may exist.
    pub(super) fn owners<'a>(
        &self,
        ring: &'a dyn Placement,
    ) -> impl Iterator<Item = &'a [NodeId]> + use<'a> {
        let keys =
            (0..self.acknowledged.len()).map(|key| ObjectKey::new(KEYSPACE, key.to_string()));
        keys.flatten().map(|key| ring.owners(key.token()))
    }

    pub(super) async fn rest(&self, when: &str) -> Result<(), String> {
        let rested = await_rest(&self.world, SETTLING_MAX).await;
        rested.map_err(|reasons| format!("no rest {when}: {}", reasons.join(", ")))
    }

    /// Checks that the replicas converge, that writes work, and that no acknowledged value is lost.
    pub(super) async fn check(&mut self) -> Result<(), String> {
        self.rest("although all shares fit").await?;
        let places = self.world.occupied();

        let deadline = self.world.now() + SETTLING_MAX / 4;
        let mut in_a_row = 0;
        while in_a_row < PROBES {
            if self.probe(places[in_a_row % places.len()]).await {
                in_a_row += 1;
            } else if self.world.now() < deadline {
                in_a_row = 0;
                sleep(Duration::from_secs(1)).await;
            } else {
                return Err("puts fail although all shares fit".to_owned());
            }
        }

        for key in (0..self.acknowledged.len()).filter(|key| self.acknowledged[*key]) {
            let request = GetRequest {
                keyspace: KEYSPACE.to_owned(),
                key: key.to_string().into(),
                ..GetRequest::default()
            };
            let read = self.kv.get(places[key % places.len()], request).await;
            let values = read.map(|read| read.values.len());
            if !matches!(values, Ok(1..)) {
                return Err(format!("the acknowledged value {key} reads as {values:?}"));
            }
        }
        Ok(())
    }
}
