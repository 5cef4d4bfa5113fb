//! An operator who creates keyspaces that must be empty, during the faults, and a client that uses
//! each through all nodes, also those that have missed its creation.
//!
//! Without the fault `registers`, one of them is often the first linearizable keyspace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::Trusted;
use dynamokv::rpc::pb::{PutRequest, ReadRecordsRequest, Record};
use tokio::time::sleep;

use crate::admin::{Admin, CREATION_MAX};
use crate::dice::Dice;
use crate::kv::Kv;
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

const NAME: &str = "creations_lose_nothing";
const CLIENT: u32 = 987;
const KEYSPACES: usize = 4;
const THINK_MAX: Duration = Duration::from_secs(8);
const LINEARIZABLE: &str = "linearizable";
/// No value expires within a run.
const EXPIRING: &str = "ttl-max-s=315360000";

/// The two, and what they were told of each keyspace.
pub(crate) struct Creations {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    told: BTreeMap<String, Told>,
}

#[derive(Default)]
struct Told {
    /// The keys that were acknowledged with W = 1.
    written: BTreeSet<Bytes>,
    /// How often its one lock was granted.
    grants: usize,
}

impl Creations {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "creations"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            told: BTreeMap::new(),
        }
    }

    /// Never completes, so that the run lasts for as long as the others work.
    pub(crate) async fn work(&mut self) {
        while self.world.plan().has(Fault::KeyspaceDrop) && self.told.len() < KEYSPACES {
            sleep(self.dice.duration(Duration::ZERO, THINK_MAX)).await;
            let place = self.dice.index(self.world.places());
            if let Some(admin) = Admin::at(&self.world, place) {
                self.create_and_use(&admin).await;
            }
        }
        std::future::pending().await
    }

    async fn create_and_use(&mut self, admin: &Admin) {
        let keyspace = format!("created-{}", self.told.len());
        let told = self.told.entry(keyspace.clone()).or_default();
        let settings = if self.dice.chance(600) {
            LINEARIZABLE
        } else {
            EXPIRING
        };

        let answer = admin.order(&self.world, &keyspace, settings).await;
        if answer.is_ok_and(|answer| !answer.lacking.is_empty()) {
            self.world.count("creations without a member", 1);
        }

        for place in self.world.running() {
            let key = Bytes::from(format!("created-at-{place}"));
            let request = PutRequest {
                keyspace: keyspace.clone(),
                key: key.clone(),
                w: Some(1),
                ..PutRequest::default()
            };
            self.world.count(FURTHER_KEYS, 1);
            if self.kv.put(place, request).await.is_ok() {
                told.written.insert(key);
            }
            told.grants += usize::from(self.kv.put(place, lock(&keyspace)).await.is_ok());
        }
    }

    /// Checks each keyspace after the end of all faults.
    pub(crate) async fn end(&self) {
        let Some(admin) = Admin::all(&self.world).into_iter().next() else {
            return;
        };
        for (keyspace, told) in &self.told {
            if let Err(story) = self.check(&admin, keyspace, told).await {
                let story = format!("{keyspace}: {story}");
                self.world.violate(NAME, story);
            }
        }
    }

    async fn check(&self, admin: &Admin, keyspace: &str, told: &Told) -> Result<(), String> {
        let deadline = self.world.now() + CREATION_MAX;
        let settings = async || admin.keyspace(keyspace).await.unwrap_or_default().value;
        while settings().await.contains("pending") {
            if self.world.now() >= deadline {
                return Err("it stays pending".to_owned());
            }
            sleep(Duration::from_secs(1)).await;
        }

        let is_free = self.kv.put(admin.place, lock(keyspace)).await.is_ok();
        if told.grants + usize::from(is_free) > 1 {
            return Err("its lock was granted twice".to_owned());
        }

        // A write with W = 1 may be lost with one disk, or return with an old one.
        let excuse = Limit::LostDisks.when(!self.world.has_all_disks_since(Duration::ZERO));
        if !self.world.judges(NAME, excuse) || told.written.is_empty() {
            return Ok(());
        }

        let present = export(admin, keyspace.to_owned()).await?;
        let mut values = present.iter().flat_map(|record| &record.values);
        if settings().await == EXPIRING && values.any(|value| value.expires_ms == Some(0)) {
            return Err("it has a value from before its creation".to_owned());
        }

        // This fails for a keyspace that has opened with all members.
        let late = export(admin, format!("late-keys/{keyspace}"))
            .await
            .unwrap_or_default();
        self.world.count("late keys", late.len() as u64);
        let kept = present.into_iter().chain(late).map(|record| record.key);
        match told.written.difference(&kept.collect()).next() {
            Some(key) => Err(format!("{key:?} is lost")),
            None => Ok(()),
        }
    }
}

fn lock(keyspace: &str) -> PutRequest {
    PutRequest {
        keyspace: keyspace.to_owned(),
        key: "created-lock".into(),
        if_version: Some(0),
        ..PutRequest::default()
    }
}

async fn export(admin: &Admin, name: String) -> Result<Vec<Record>, String> {
    let service = admin.parts.service();
    let mut request = ReadRecordsRequest {
        keyspaces: vec![name],
        ..ReadRecordsRequest::default()
    };

    let mut records = Vec::new();
    loop {
        let page = service.read_records(&Trusted, request.clone()).await;
        let page = page.map_err(|failure| failure.message)?;
        records.extend(page.records);
        if page.next.is_empty() {
            return Ok(records);
        }
        request.cursor = page.next;
    }
}
