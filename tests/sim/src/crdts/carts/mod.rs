//! Clients whose maps expire as a whole, by their calls or by the keyspace. Each keeps one cart in
//! use for a while, may let it expire in between, and then leaves it. The [`oracle`] judges the
//! reads.

mod oracle;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::Failure;
use dynamokv::api::crdt::{Action, Entry, Expiry, Kind};
use dynamokv::storage::ObjectKey;
use dynamokv::storage::crdt::siblings;
use futures_util::future::join_all;
use tokio::time::sleep;

use self::oracle::Cart;
use super::call::{Call, Life, Object};
use super::{Crdts, ENDING_MAX, list_all};
use crate::admin::Admin;
use crate::deadline::TIMEOUT_MAX;
use crate::dice::Dice;
use crate::expiry::late_max;
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::registers::Machines;
use crate::rest::stored_keys;
use crate::run::FURTHER_KEYS;
use crate::world::World;

const NAME: &str = "keys_expire";
pub(crate) const CLIENTS: usize = 4;
/// The keyspace in which each write extends its key.
pub(super) const KEYSPACE: &str = "carts";
pub(super) const KEY_PREFIX: &str = "cart-";
/// The field that takes the additions. Each put has a field of its own.
const TOTAL: &str = "total";
/// Longer than the deadline of an attempt, and shorter than many faults.
const TTL: Duration = Duration::from_secs(3);
/// Longer than any run.
const LONG_TTL: Duration = Duration::from_secs(86_400);
/// Limits the data of a long run.
const CARTS_MAX: usize = 40;
const BETWEEN_LOOKS: Duration = Duration::from_secs(3);

/// The clients, and their calls.
pub(crate) struct Carts {
    world: Arc<World>,
    phone: Phone,
    crdts: Crdts,
    /// 0 if the run has none.
    clients: usize,
}

impl Carts {
    /// Creates the keyspace, if the plan has carts.
    pub(crate) async fn new(world: &Arc<World>) -> Self {
        let has_carts = world.plan().has(Fault::KeyExpiry);
        let carts = Self {
            world: Arc::clone(world),
            phone: Phone::new(Arc::clone(world), super::CLIENT),
            crdts: Crdts::new(world.record(), Arc::clone(world) as _),
            clients: if has_carts { CLIENTS } else { 0 },
        };

        if let Some(admin) = Admin::at(world, 0).filter(|_| has_carts) {
            let settings = format!("create crdt-ttl-s={}", TTL.as_secs());
            if let Err(error) = admin.order(world, KEYSPACE, &settings).await {
                carts.broken(format!("{KEYSPACE} is not created: {error}"));
            }
        }
        carts
    }

    /// Works for as long as the others do.
    pub(crate) async fn work(&self) {
        join_all((0..self.clients).map(|number| self.client(number))).await;
        std::future::pending().await
    }

    async fn client(&self, number: usize) {
        let mut dice = Dice::new(self.world.plan().seed, &format!("carts {number}"));

        for round in (number..CARTS_MAX).step_by(CLIENTS) {
            let life = [Life::ByCalls, Life::ByKeyspace][dice.index(2)];
            let cart = Object {
                round,
                kind: Kind::Map,
                life,
                is_local: false,
            };
            self.use_cart(cart, &mut dice).await;
        }
    }

    async fn use_cart(&self, cart: Object, dice: &mut Dice) {
        let is_strict = dice.chance(500);
        let calls = dice.within(4, 16);
        // Half of the carts outlast the run. No call shortens that again.
        let kept_from = dice.within(2, 2 * calls);
        self.world.count(FURTHER_KEYS, calls);

        for nth in 0..calls {
            let idle = if dice.chance(80) { TTL } else { Duration::ZERO };
            sleep(idle + dice.duration(Duration::ZERO, TTL / 5)).await;

            let action = match dice.below(100) {
                0..50 if nth == kept_from && cart.life == Life::ByCalls => {
                    Action::Expire(Expiry::Never)
                }
                _ if nth == kept_from => Action::Expire(Expiry::After(LONG_TTL)),
                0..30 if nth < kept_from => Action::Expire(Expiry::After(TTL)),
                0..55 => list_all(),
                55..80 => self.crdts.draw_addition(cart, TOTAL.into(), dice),
                _ => Action::Put {
                    entries: vec![Entry::field(format!("field {nth}"), "tea")],
                    ttl: None,
                },
            };

            let quorum = self.crdts.draw_quorum(is_strict || dice.chance(300), dice);
            let places = self.world.occupied();
            let call = Call::new(action, quorum);
            self.crdts
                .make(&self.phone, &places, cart, call, dice)
                .await;
        }
    }

    /// Reads all carts of a cluster that is at rest, judges the run, and lets them all end.
    pub(crate) async fn end(&self) {
        if self.clients == 0 {
            return;
        }

        // A proxy may still hold the last attempt of a client.
        sleep(TIMEOUT_MAX).await;

        let crdts = &self.crdts;
        let places = &self.world.occupied();
        let read = async |cart, place| {
            let call = crdts.call_at_rest(list_all());
            crdts.make_once(&self.phone, place, cart, call).await
        };
        let checked = async {
            crdts.for_each_object(places, read).await?;
            self.judge()?;

            // Wrong clocks may have given a write any time.
            let world = &self.world;
            if world.excuses(Limit::WrongClocks, late_max(world.plan()).is_none())
                || world.excuses(Limit::CollectionWaits, world.have_leaver())
            {
                return Ok(());
            }
            crdts
                .for_each_object(places, async |cart, place| self.give_up(cart, place).await)
                .await?;
            self.await_removal().await
        };
        checked.await.unwrap_or_else(|story| self.broken(story));
    }

    fn judge(&self) -> Result<(), String> {
        self.crdts.with_oracle(|oracle| {
            let calls = self.crdts.calls.lock();
            calls.iter().try_for_each(|(cart, calls)| {
                let checked = Cart::new(&self.world, oracle, cart.life, calls).check();
                checked.map_err(|wrong| format!("{cart}: {wrong}"))
            })
        })
    }

    /// Deletes a cart or lets it expire, unless it must go by itself.
    async fn give_up(&self, cart: Object, place: usize) -> Result<(), Failure> {
        let calls = self.crdts.calls.lock()[&cart].clone();
        let last_read = calls
            .iter()
            .rfind(|call| call.is_read())
            .and_then(Call::response);
        let exists = last_read.is_some_and(|read| !read.elements.is_empty());
        let may_stay = calls.iter().any(keeps) || exists && cart.life == Life::ByCalls;
        if !may_stay {
            return Ok(());
        }

        let call = if exists && cart.round.is_multiple_of(2) {
            self.crdts.call_at_rest(Action::Expire(Expiry::After(TTL)))
        } else {
            Call {
                deletes_key: true,
                ..self
                    .crdts
                    .call_at_rest(Action::Delete { from: Bytes::new() })
            }
        };
        self.crdts.make_once(&self.phone, place, cart, call).await
    }

    async fn await_removal(&self) -> Result<(), String> {
        let deadline = self.world.now() + ENDING_MAX;
        while let Some(leftover) = self.leftover() {
            if self.world.now() >= deadline {
                return Err(leftover);
            }
            sleep(BETWEEN_LOOKS).await;
        }

        self.world
            .count("carts freed", self.crdts.calls.lock().len() as u64);
        Ok(())
    }

    /// Describes an element or lifetime that is still stored. Tombstones count if the grace time is
    /// short.
    fn leftover(&self) -> Option<String> {
        let is_of_cart = |key: &ObjectKey| key.key().starts_with(KEY_PREFIX.as_bytes());
        let collects = self.world.plan().grace.is_some();

        Admin::all(&self.world)
            .iter()
            .find_map(|Admin { place, parts }| {
                stored_keys(parts)
                    .into_iter()
                    .filter(is_of_cart)
                    .find_map(|key| {
                        let state = parts.store().get(&key).ok()??;
                        let is_left =
                            collects || siblings(&state).any(|sibling| !sibling.is_tombstone());
                        is_left.then(|| format!("n{place} still has {key}: {state:?}"))
                    })
            })
    }

    fn broken(&self, story: String) {
        self.world.violate(NAME, story);
    }
}

/// Returns whether a call lets its cart outlast the run.
fn keeps(call: &Call) -> bool {
    matches!(call.action, Action::Expire(expiry) if expiry != Expiry::After(TTL))
}
