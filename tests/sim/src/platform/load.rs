//! The clients of the copies: they write a new key again and again, through any copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv::rpc::pb::{GetRequest, PutRequest};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::copies::WAIT_MAX;
use super::{Kept, Settings, broken};
use crate::admin::Admin;
use crate::dice::Dice;
use crate::kv::Kv;
use crate::phone::Phone;
use crate::world::World;

const ORDINARY: &str = "default";
const LINEARIZABLE: &str = "exact";
const PAUSE: Duration = Duration::from_millis(400);
/// So many puts in a row show that all calls work.
const PROBES: usize = 24;

pub(super) struct Load {
    world: Arc<World>,
    keyspaces: &'static [&'static str],
    phone: Phone,
    dice: Mutex<Dice>,
    is_on: AtomicBool,
    /// The keyspace and the key of each acknowledged put.
    acknowledged: Mutex<Vec<(&'static str, String)>>,
}

impl Load {
    pub(super) fn new(world: &Arc<World>, settings: Settings) -> Self {
        Self {
            world: Arc::clone(world),
            keyspaces: match settings.has_linearizable {
                true => &[ORDINARY, LINEARIZABLE],
                false => &[ORDINARY],
            },
            phone: Phone::new(Arc::clone(world), 0),
            dice: Mutex::new(Dice::new(world.plan().seed, "load")),
            is_on: AtomicBool::new(false),
            acknowledged: Mutex::default(),
        }
    }

    /// Creates the keyspaces, and begins to write.
    pub(super) async fn begin(&self) -> Kept {
        let admin = Admin::all(&self.world).into_iter().next();
        if let Some(admin) = admin.filter(|_| self.keyspaces.contains(&LINEARIZABLE)) {
            // If this has failed, so do the puts.
            let created = admin.order(&self.world, LINEARIZABLE, "create linearizable");
            drop(created.await);
        }

        self.check_writes().await?;
        self.set_on(true);
        Ok(())
    }

    pub(super) fn set_on(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    pub(super) async fn run(&self) -> ! {
        loop {
            sleep(PAUSE).await;
            if self.is_on.load(Ordering::Relaxed) {
                self.put().await;
            }
        }
    }

    fn any_place(&self) -> usize {
        let places = self.world.running();
        self.dice.lock().pick(&places).copied().unwrap_or_default()
    }

    /// Returns whether the put was acknowledged.
    async fn put(&self) -> bool {
        let keyspace = self.keyspaces[self.dice.lock().index(self.keyspaces.len())];
        let key = self.dice.lock().number().to_string();
        let request = PutRequest {
            keyspace: keyspace.to_owned(),
            key: key.clone().into(),
            value: "value".into(),
            ..PutRequest::default()
        };

        let is_acknowledged = self.phone.put(self.any_place(), request).await.is_ok();
        if is_acknowledged {
            self.world.count("writes acknowledged", 1);
            self.acknowledged.lock().push((keyspace, key));
        }
        is_acknowledged
    }

    /// Forgets the linearizable writes so far, whose loss the settings have accepted.
    pub(super) fn forget_linearizable(&self) {
        let mut acknowledged = self.acknowledged.lock();
        acknowledged.retain(|(keyspace, _)| *keyspace != LINEARIZABLE);
    }

    /// Checks that writes work, and that each acknowledged one can be read.
    pub(super) async fn check(&self) -> Kept {
        self.check_writes().await?;

        // A copy that has rejoined may still be handing its writes over.
        let deadline = self.world.now() + WAIT_MAX;
        let acknowledged = self.acknowledged.lock().clone();
        for (keyspace, key) in acknowledged {
            while !self.finds(keyspace, &key).await {
                if self.world.now() >= deadline {
                    let story = format!("{key} of {keyspace} cannot be read");
                    return broken("no_acknowledged_write_lost", story);
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn finds(&self, keyspace: &str, key: &str) -> bool {
        let request = GetRequest {
            keyspace: keyspace.to_owned(),
            key: key.to_owned().into(),
            ..GetRequest::default()
        };
        let read = self.phone.get(self.any_place(), request).await;
        read.is_ok_and(|read| !read.values.is_empty())
    }

    async fn check_writes(&self) -> Kept {
        let deadline = self.world.now() + Duration::from_secs(60);
        let mut in_a_row = 0;
        while in_a_row < PROBES {
            if self.put().await {
                in_a_row += 1;
            } else if self.world.now() < deadline {
                in_a_row = 0;
                sleep(PAUSE).await;
            } else {
                return broken("all_calls_work", "puts fail for a minute".to_owned());
            }
        }
        Ok(())
    }
}
