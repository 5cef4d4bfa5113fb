//! A client of a keyspace that is dropped now and then, in a cluster without the catalog. Between
//! two drops it may switch the catalog on, and drops nothing afterwards.
//!
//! Each of its values has a key of its own, so it knows without the history what must be there:
//! every value since the last drop, and none from before.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::gossip::KeyspaceSettings;
use dynamokv::rpc::pb::{ChangeSettingsRequest, GetRequest, PutRequest, QuorumMode, SettingChange};
use dynamokv::rpc::{AdminError, AdminService};
use tokio::time::sleep;

use crate::admin::{Admin, may_hold};
use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The client, and what it knows of the keyspace.
pub(crate) struct Dropping {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    /// Number of writes.
    written: usize,
    /// Keys of acknowledged values since the last drop.
    lasting: Vec<Bytes>,
    /// Those of values before it.
    gone: Vec<Bytes>,
    /// Number of the drop that is not finished.
    open: Option<u64>,
    /// Whether its order has no answer yet.
    is_ordering: bool,
    /// Whether the catalog may be on.
    has_switched: bool,
}

impl Dropping {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        Self {
            world: Arc::clone(world),
            dice: Dice::new(world.plan().seed, "dropped keyspace"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            written: 0,
            lasting: Vec::new(),
            gone: Vec::new(),
            open: None,
            is_ordering: false,
            has_switched: false,
        }
    }

    /// Writes, reads and drops for as long as the others work.
    pub(crate) async fn work(&mut self) {
        if !self.world.plan().has(Fault::Upgrade) {
            return std::future::pending().await;
        }
        loop {
            sleep(self.dice.duration(Duration::ZERO, THINK_MAX)).await;
            let place = self.dice.index(self.world.places());
            if self.open.is_some() {
                self.see_end();
            } else if self.dice.chance(40) {
                self.switch(place).await;
            } else if self.world.plan().has(Fault::KeyspaceDrop)
                && !self.has_switched
                && self.dice.chance(100)
            {
                self.order(place).await;
            } else if self.dice.chance(500) {
                self.write(place).await;
            } else if !self.gone.is_empty() {
                let at = self.dice.index(self.gone.len());
                self.must_be_gone(at, place).await;
            }
        }
    }

    async fn write(&mut self, place: usize) {
        self.written += 1;
        self.world.count(FURTHER_KEYS, 1);
        let key = Bytes::from(format!("dropped-{}", self.written));
        let request = PutRequest {
            keyspace: KEYSPACE.to_owned(),
            key: key.clone(),
            value: key.clone(),
            w: Some(2),
            ..PutRequest::default()
        };
        if self.kv.put(place, request).await.is_ok() {
            self.lasting.push(key);
        }
    }

    async fn switch(&mut self, place: usize) {
        let Some(admin) = Admin::at(&self.world, place).filter(|admin| !admin.has_catalog()) else {
            return;
        };
        let before = std::mem::replace(&mut self.has_switched, true);
        match admin.set(&self.world, "catalog", "on").await {
            Ok(_) => self.world.count("catalogs switched on", 1),
            Err(error) => self.has_switched = before || may_hold(&error),
        }
    }

    async fn order(&mut self, place: usize) {
        let Some(parts) = self.world.parts(place) else {
            return;
        };
        let request = ChangeSettingsRequest {
            changes: vec![SettingChange {
                name: KeyspaceSettings::name_of(KEYSPACE),
                value: Some(KeyspaceSettings::DROP.to_owned()),
            }],
            ..Default::default()
        };

        // The end of the workload may cancel the call, and the order may be carried out all the
        // same.
        let known = parts
            .gossip()
            .with(|gossip| gossip.newer_settings().unwrap_or_else(|| gossip.settings()));
        self.open = Some(known.version() + 1);
        self.is_ordering = true;
        let answer = parts.service().change_settings(request).await;
        self.is_ordering = false;

        match answer {
            Ok(settings) => self.open = Some(settings.version),
            // The order may be on the disk of a node that has stopped.
            Err(AdminError::Failed(_)) => {}
            Err(_) => self.open = None,
        }
    }

    /// Notes that the drop is finished, or that another change of the settings has replaced it.
    fn see_end(&mut self) {
        let Some(number) = self.open else {
            return;
        };
        let places = self.world.occupied().into_iter();
        let parts = places.map(|place| self.world.parts(place));
        // A node that is down may be the only one that knows of the drop.
        let Some(nodes) = parts.collect::<Option<Vec<_>>>() else {
            return;
        };
        let mut is_open = false;
        let mut is_purged = false;
        for parts in nodes {
            parts.gossip().with(|gossip| {
                is_open |= gossip.settings().drops().number(KEYSPACE) == Some(number);
                is_purged |= gossip.has_purged(gossip.id(), KEYSPACE, number);
            });
        }
        if is_open {
            return;
        }
        self.open = None;
        if is_purged {
            self.gone.append(&mut self.lasting);
            self.world.count("dropped keyspaces", 1);
        }
    }

    async fn must_be_gone(&self, at: usize, place: usize) {
        if let Ok(true) = self.exists(&self.gone[at], place).await {
            self.broken(&self.gone[at], "is back after its keyspace was dropped");
        }
    }

    async fn exists(&self, key: &Bytes, place: usize) -> Result<bool, Unanswered> {
        let request = GetRequest {
            keyspace: KEYSPACE.to_owned(),
            key: key.clone(),
            r: Some(self.world.plan().replicas as u32),
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        Ok(!self.kv.get(place, request).await?.values.is_empty())
    }

    /// Waits after the end of all faults until the last drop is finished, and reads everything.
    pub(crate) async fn end(&mut self) {
        if !self.world.plan().has(Fault::Upgrade) {
            return;
        }
        if self.is_ordering {
            sleep(CANCELLED_ORDER_MAX).await;
        }
        let deadline = self.world.now() + ENDING_MAX;
        while self.open.is_some() {
            if self.world.now() >= deadline {
                self.broken(&Bytes::from_static(b"the keyspace"), "is not dropped");
                return;
            }
            sleep(BETWEEN_LOOKS).await;
            self.see_end();
        }
        let place = self.world.occupied().first().copied().unwrap_or_default();
        for (keys, must_exist) in [(&self.gone, false), (&self.lasting, true)] {
            for key in keys {
                self.world.judges(NAME, None);
                match self.exists(key, place).await {
                    Ok(exists) if exists == must_exist => {}
                    Ok(true) => self.broken(key, "is back after its keyspace was dropped"),
                    Ok(false) => self.broken(key, "is lost, though its keyspace was not dropped"),
                    Err(reason) => self.broken(key, &format!("is not readable: {reason:?}")),
                }
            }
        }
    }

    fn broken(&self, key: &Bytes, story: &str) {
        let story = format!("{} {story}", String::from_utf8_lossy(key));
        self.world.violate(NAME, story);
    }
}

const NAME: &str = "dropped_keyspaces_stay_dropped";
const CLIENT: u32 = 996;
const KEYSPACE: &str = "dropped";
const THINK_MAX: Duration = Duration::from_millis(800);
const ENDING_MAX: Duration = Duration::from_secs(150);
/// A node carries out an order within this time if its caller has given up.
const CANCELLED_ORDER_MAX: Duration = Duration::from_secs(15);
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    #[tokio::test(start_paused = true)]
    async fn an_order_whose_caller_gives_up_does_not_wait_for_the_next_start() {
        let world = World::new(Plan::new(1, 1).with(&[Fault::Upgrade]), false);
        world.start(0).unwrap();
        sleep(CANCELLED_ORDER_MAX).await;
        let mut dropping = Dropping::new(&world);
        tokio::select! {
            biased;
            () = dropping.order(0) => panic!("answered before the sync"),
            () = std::future::ready(()) => {}
        }
        sleep(CANCELLED_ORDER_MAX).await;
        let parts = world.parts(0).unwrap();
        let drops = parts.gossip().with(|gossip| gossip.settings().drops());
        assert_eq!(drops.number(KEYSPACE), dropping.open);
        assert!(dropping.open.is_some());
        world.end();
    }
}
