//! A client of keyspaces that are cleared or dropped now and then. Each of its values has the
//! incarnation in which it was written, so it knows what must be there in the end.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::ring::TokenRange;
use dynamokv::rpc::pb::{GetRequest, GetResponse, PutRequest, QuorumMode};
use dynamokv::storage::Keyspace;
use tokio::time::sleep;

use crate::admin::{Admin, keyspace_in};
use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The client, and what it knows of the keyspaces.
pub(crate) struct Incarnations {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    /// The acknowledged keys of [`ORDINARY`], each with its incarnation.
    written: Vec<(Bytes, u64)>,
    /// The incarnation that the last confirmed clear began.
    confirmed: u64,
    /// When that clear was ordered.
    confirmed_at: Duration,
    /// The last acknowledged version of the one key of [`LINEARIZABLE`].
    version: u64,
    /// That version at the last confirmed clear.
    cleared_version: u64,
}

impl Incarnations {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "incarnations"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            written: Vec::new(),
            confirmed: 0,
            confirmed_at: Duration::ZERO,
            version: 0,
            cleared_version: 0,
        }
    }

    /// Writes, reads and gives orders for as long as the others work.
    pub(crate) async fn work(&mut self) {
        if !self.world.plan().has(Fault::KeyspaceDrop) {
            return std::future::pending().await;
        }
        for step in 0..u64::MAX {
            sleep(self.dice.duration(Duration::ZERO, THINK_MAX)).await;
            let Some(admin) = Admin::at(&self.world, self.dice.index(self.world.places())) else {
                continue;
            };
            if self.world.plan().has(Fault::Registers) && self.dice.chance(500) {
                self.linearizable(&admin).await;
            } else {
                self.ordinary(&admin, step).await;
            }
        }
    }

    async fn ordinary(&mut self, admin: &Admin, step: u64) {
        let Some(before) = admin.keyspace(ORDINARY).await else {
            let _ = admin.order(&self.world, ORDINARY, CREATE).await;
            return;
        };
        if self.dice.chance(850) {
            let key = Bytes::from(format!("cleared-{step}"));
            let is_acknowledged = self.put(admin.place, ORDINARY, &key).await.is_ok();
            let after = admin
                .keyspace(ORDINARY)
                .await
                .map(|setting| setting.incarnation);
            if is_acknowledged && admin.lasts(&self.world) && after == Some(before.incarnation) {
                self.check_not_outdated(admin, &key, before.incarnation);
                self.written.push((key, before.incarnation));
            }
            return;
        }

        let order = if self.dice.chance(700) {
            "clear"
        } else {
            "drop"
        };
        let began = self.world.now();
        let Ok(answer) = admin.order(&self.world, ORDINARY, order).await else {
            return;
        };
        self.world.count("cleared or dropped keyspaces", 1);
        if let Some(now) = keyspace_in(&answer, ORDINARY) {
            if now.incarnation <= self.confirmed {
                self.broken(format!(
                    "incarnation {} follows {}",
                    now.incarnation, self.confirmed
                ));
            }
            self.confirmed = now.incarnation;
            self.confirmed_at = began;
        }

        if let Some((key, _)) = self.written.last()
            && let Ok(found) = self.get(admin.place, ORDINARY, key, Some(1)).await
            && !found.values.is_empty()
            && admin.lasts(&self.world)
        {
            self.broken(format!(
                "{key:?} is read after a {order} through the same node"
            ));
        }
    }

    /// Checks that a write was not acknowledged in an incarnation that a confirmed clear has ended.
    fn check_not_outdated(&self, admin: &Admin, key: &Bytes, incarnation: u64) {
        // Such a disk has forgotten the clear.
        let excuse = Limit::OldDisk.when(!self.world.has_all_disks_since(self.confirmed_at));
        if incarnation < self.confirmed && self.world.judges(NAME, excuse) {
            self.broken(format!(
                "n{} acknowledges {key:?} in incarnation {incarnation}, after the clear that began {}",
                admin.place, self.confirmed
            ));
        }
    }

    async fn linearizable(&mut self, admin: &Admin) {
        let key = Bytes::from_static(b"cleared-lock");
        if admin.keyspace(LINEARIZABLE).await.is_none() {
            let _ = admin
                .order(&self.world, LINEARIZABLE, "create linearizable")
                .await;
        } else if self.dice.chance(200) {
            if admin
                .order(&self.world, LINEARIZABLE, "clear")
                .await
                .is_ok()
            {
                self.cleared_version = self.version;
                self.world.count("cleared linearizable keyspaces", 1);
            }
        } else if self.dice.chance(500) {
            let Ok(Some(version)) = self.put(admin.place, LINEARIZABLE, &key).await else {
                return;
            };

            if version <= self.version {
                self.broken(format!("version {version} follows {}", self.version));
            }
            self.version = version;
        } else if let Ok(found) = self.get(admin.place, LINEARIZABLE, &key, None).await
            && !found.values.is_empty()
            && found
                .version
                .is_some_and(|version| version <= self.cleared_version)
        {
            self.broken(format!("version {:?} is read after a clear", found.version));
        }
    }

    async fn put(
        &self,
        place: usize,
        keyspace: &str,
        key: &Bytes,
    ) -> Result<Option<u64>, Unanswered> {
        self.world.count(FURTHER_KEYS, 1);
        let request = PutRequest {
            keyspace: keyspace.to_owned(),
            key: key.clone(),
            value: key.clone(),
            w: (keyspace == ORDINARY).then_some(2),
            ..PutRequest::default()
        };
        Ok(self.kv.put(place, request).await?.version)
    }

    async fn get(
        &self,
        place: usize,
        keyspace: &str,
        key: &Bytes,
        r: Option<u32>,
    ) -> Result<GetResponse, Unanswered> {
        let request = GetRequest {
            keyspace: keyspace.to_owned(),
            key: key.clone(),
            r,
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        self.kv.get(place, request).await
    }

    /// Reads everything after the end of all faults, and waits until no disk has an ended
    /// incarnation.
    pub(crate) async fn end(&self) {
        let admins = Admin::all(&self.world);
        let Some(first) = admins.first().filter(|_| !self.written.is_empty()) else {
            return;
        };

        // After a drop, the next incarnation is shown once the keyspace is created again.
        let _ = first.order(&self.world, ORDINARY, CREATE).await;
        let present = first
            .keyspace(ORDINARY)
            .await
            .map(|setting| setting.incarnation);
        let Some(present) = present.filter(|present| *present >= self.confirmed) else {
            return self.broken(format!(
                "incarnation {present:?} is left of {}",
                self.confirmed
            ));
        };

        let all = Some(self.world.plan().replicas as u32);
        for (key, incarnation) in &self.written {
            self.world.judges(NAME, None);
            let exists = self
                .get(first.place, ORDINARY, key, all)
                .await
                .map(|found| !found.values.is_empty());
            if exists.as_ref().ok() != Some(&(*incarnation == present)) {
                self.broken(format!(
                    "{key:?} of incarnation {incarnation} in {present}: {exists:?}"
                ));
            }
        }

        let deadline = self.world.now() + PURGING_MAX;
        let has_ended =
            |keyspace: &Keyspace| keyspace.as_str() == ORDINARY && keyspace.incarnation() < present;
        for admin in &admins {
            while has_record(admin, has_ended) {
                if self.world.now() >= deadline {
                    return self.broken(format!(
                        "n{} keeps data of an ended incarnation",
                        admin.place
                    ));
                }
                sleep(THINK_MAX).await;
            }
        }
    }

    fn broken(&self, story: String) {
        self.world.violate(NAME, story);
    }
}

fn has_record(admin: &Admin, is_wanted: impl Fn(&Keyspace) -> bool) -> bool {
    let mut is_found = false;
    let walked = admin
        .parts
        .store()
        .snapshot()
        .walk(TokenRange::ALL, |record| {
            is_found |= is_wanted(record.key.keyspace());
            ControlFlow::Continue(())
        });
    is_found || walked.is_err()
}

const NAME: &str = "ended_incarnations_stay_ended";
const CLIENT: u32 = 986;
const ORDINARY: &str = "cleared";
const CREATE: &str = "create write-quorum=2";
const LINEARIZABLE: &str = "cleared-locks";
const THINK_MAX: Duration = Duration::from_millis(500);
/// The second pass of a node comes at most 70 s after its first.
const PURGING_MAX: Duration = Duration::from_secs(100);
