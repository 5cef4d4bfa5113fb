//! **Expired strings stay expired.** Strings expire, their tombstones are collected without a grace
//! time, and their keys are used again. A node then returns with a disk that still has the strings.
//! Each key must show what its second life has written, and nothing else.
//!
//! The scenario takes minutes, so it follows the other work, in a cluster that is at rest.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Expiry, Kind};
use dynamokv::api::{Failure, Reason, Request};
use dynamokv::coordinator::QuorumMode;
use dynamokv::gossip::Stage;
use dynamokv::rpc::pb;
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use super::message::outcome_of;
use super::{BETWEEN_LOOKS, ENDING_MAX, list_all};
use crate::admin::Admin;
use crate::dice::Dice;
use crate::host::Host;
use crate::invariants::outcomes_hold::Wish;
use crate::kv::Store;
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::registers::Machines;
use crate::run::{SETTLING_MAX, await_rest};
use crate::world::World;

const NAME: &str = "expired_strings_stay_expired";
const KEY_PREFIX: &str = "reused-";
const KEYS: usize = 24;
/// The strings outlast the calls of their first life.
const TTL_MIN: Duration = Duration::from_secs(5);
const TTL_MAX: Duration = Duration::from_secs(15);
/// Longer than any run.
const LONG_TTL: Duration = Duration::from_secs(86_400);
/// A joiner stays at a stage for longer than this.
const INSTANT: Duration = Duration::from_millis(1);

/// The disk that keeps the strings.
#[derive(Clone, Copy, Debug)]
enum OldDisk {
    /// A snapshot of a member, which the operator restores.
    Snapshot,
    /// The copy that a member has left at a clean stop.
    ColdCopy,
    /// That of a joiner that has died, so that its join was aborted.
    Joiner,
}

/// What a key is used for after its string.
#[derive(Debug)]
struct SecondLife {
    kind: Kind,
    /// Whether the counter is set to a string, and not added to.
    is_string: bool,
    expiries: &'static [Expiry],
}

/// Plays the scenario, if the run has counters or carts, and a fault that brings old disks.
pub(crate) async fn play(world: &Arc<World>) {
    let plan = world.plan();
    let has_clients = plan.has(Fault::Crdts) || plan.has(Fault::KeyExpiry);
    // A short grace time would end before the early collection, and refuse the old disk.
    if !has_clients || plan.grace.is_some() || plan.has(Fault::ManyPartitions) {
        return;
    }
    // The clients of these two move clocks themselves.
    let moves_clocks = plan.has(Fault::Expiry) || plan.has(Fault::Registers);
    if world.excuses(Limit::WrongClocks, moves_clocks || !plan.has_right_clocks()) {
        return;
    }

    let mut dice = Dice::new(plan.seed, "reused keys");
    let members = world.occupied();
    let member = dice.pick(&members).copied();
    let free = (0..world.places()).find(|place| !members.contains(place));
    let disks = [
        (Fault::RestoredSnapshot, OldDisk::Snapshot, member),
        (Fault::RolledBackDisk, OldDisk::ColdCopy, member),
        (Fault::LostJoiners, OldDisk::Joiner, free),
    ];
    let disks = disks.into_iter().filter(|(fault, ..)| plan.has(*fault));
    let disks = Vec::from_iter(disks.filter_map(|(_, disk, place)| Some((disk, place?))));
    let Some((disk, place)) = dice.pick(&disks).copied() else {
        return;
    };

    let mut scenario = Scenario {
        world,
        phone: Phone::new(Arc::clone(world), super::CLIENT),
        dice,
        members,
    };
    if let Err(story) = scenario.run(disk, place).await {
        world.violate(NAME, format!("{disk:?} at n{place}: {story}"));
    }
}

struct Scenario<'a> {
    world: &'a Arc<World>,
    phone: Phone,
    dice: Dice,
    members: Vec<usize>,
}

impl Scenario<'_> {
    async fn run(&mut self, disk: OldDisk, place: usize) -> Result<(), String> {
        for key in 0..KEYS {
            self.set_strings(key).await?;
        }
        self.put_aside(disk, place).await?;

        // The keys must stay right with their tombstones too.
        let is_reused = |key: &ObjectKey| key.key().starts_with(KEY_PREFIX.as_bytes());
        let is_collected = || !self.world.stored_keys().iter().any(is_reused);
        if self.wait(ENDING_MAX, BETWEEN_LOOKS, is_collected).await {
            let what = format!("keys reused beside an old disk: {disk:?}");
            self.world.count(&what, KEYS as u64);
        }

        let mut lives = Vec::new();
        for key in 0..KEYS {
            lives.push(self.use_again(key).await?);
        }
        self.bring_back(disk, place).await?;

        for (key, life) in lives.iter().enumerate() {
            let checked = self.check(key, life).await;
            checked.map_err(|wrong| format!("{life:?}: {wrong}"))?;
        }
        Ok(())
    }

    /// Sets a string that expires. Some are then overwritten, get another end, or are deleted.
    async fn set_strings(&mut self, key: usize) -> Result<(), String> {
        let mut expiry = || Expiry::After(self.dice.duration(TTL_MIN, TTL_MAX));
        let first = set("500", expiry());
        let further = [
            set("blocked", expiry()),
            Action::Expire(expiry()),
            Action::Delete { from: Bytes::new() },
        ];

        self.call(key, Kind::Counter, first).await?;
        for action in further {
            if self.dice.chance(250) {
                self.call(key, Kind::Counter, action).await?;
            }
        }
        Ok(())
    }

    async fn put_aside(&self, disk: OldDisk, place: usize) -> Result<(), String> {
        let world = self.world;
        match disk {
            OldDisk::Snapshot => {
                self.sync(place)?;
                world.host(place, Host::back_up);
                Ok(())
            }
            OldDisk::ColdCopy => {
                world.stop(place);
                let has_stopped = || world.parts(place).is_none();
                if !self.wait(SETTLING_MAX, BETWEEN_LOOKS, has_stopped).await {
                    return Err("the node does not stop".to_owned());
                }
                world.start(place)
            }
            OldDisk::Joiner => self.lose_joiner(place).await,
        }
    }

    /// Starts a further node, and kills it as soon as it has its copies.
    async fn lose_joiner(&self, place: usize) -> Result<(), String> {
        let world = self.world;
        let address_at = |place: &usize| world.host(*place, |host| host.address().to_owned());
        let seeds = self.members.iter().map(address_at).collect();
        world.host(place, |host| host.replace_disk(seeds, None));
        world.start(place)?;

        let joiner = world.parts(place).ok_or("the joiner does not run")?;
        world.allow(Wish::Join(joiner.id()));
        let has_copies = || {
            let mark = joiner.gossip().with(|gossip| gossip.local().stage_mark());
            mark.is_some_and(|mark| mark.stage >= Stage::Streamed)
        };
        if !self.wait(SETTLING_MAX, INSTANT, has_copies).await {
            return Err("the joiner gets no copies".to_owned());
        }

        self.sync(place)?;
        world.crash(place, 0);
        Ok(())
    }

    async fn use_again(&mut self, key: usize) -> Result<SecondLife, String> {
        const EXPIRIES: [&[Expiry]; 3] = [
            &[],
            &[Expiry::After(LONG_TTL)],
            &[Expiry::After(LONG_TTL), Expiry::Never],
        ];
        let life = SecondLife {
            kind: Kind::ALL[self.dice.index(Kind::ALL.len())],
            is_string: self.dice.chance(250),
            expiries: EXPIRIES[self.dice.index(EXPIRIES.len())],
        };

        let put = |entry| Action::Put {
            entries: vec![entry],
            ttl: None,
        };
        let write = match life.kind {
            Kind::Counter if life.is_string => set("1", Expiry::Never),
            Kind::Counter => Action::Add {
                name: Bytes::new(),
                amount: 1,
            },
            Kind::Set => put(Entry::member("tea")),
            _ => put(Entry::field("tea", "some")),
        };
        self.call(key, life.kind, write).await?;
        for expiry in life.expiries {
            self.call(key, life.kind, Action::Expire(*expiry)).await?;
        }
        Ok(life)
    }

    async fn bring_back(&self, disk: OldDisk, place: usize) -> Result<(), String> {
        let world = self.world;
        if !matches!(disk, OldDisk::Joiner) {
            // No write of the second life may be on this disk alone.
            self.rest().await?;
            world.crash(place, 0);
        }

        let now = world.now();
        world.host(place, |host| match disk {
            OldDisk::Snapshot => host.restore_snapshot(now, None),
            OldDisk::ColdCopy => host.roll_back(),
            OldDisk::Joiner => {}
        });
        world.start(place)?;
        self.rest().await
    }

    async fn check(&mut self, key: usize, life: &SecondLife) -> Result<(), String> {
        let kinds = self.call(key, life.kind, Action::Kinds).await?.kinds;
        let read = self.call(key, life.kind, list_all()).await?;
        let numbers = Vec::from_iter(read.elements.iter().map(|element| element.number));
        let expires = matches!(life.expiries.last(), Some(Expiry::After(_)));
        if kinds != [life.kind]
            || numbers != [(life.kind == Kind::Counter).then_some(1)]
            || read.expires_ms.is_some() != expires
        {
            return Err(format!(
                "{KEY_PREFIX}{key} is {kinds:?}, and reads {read:?}"
            ));
        }

        if life.kind == Kind::Counter {
            return Ok(());
        }
        match self.send(key, Kind::Counter, set("2", Expiry::Never)).await {
            Err(failure) if failure.reason == Reason::WrongType => Ok(()),
            reply => Err(format!("{KEY_PREFIX}{key} answers a string by {reply:?}")),
        }
    }

    /// Makes a call that must succeed.
    async fn call(&mut self, key: usize, kind: Kind, action: Action) -> Result<Elements, String> {
        let reply = self.send(key, kind, action.clone()).await;
        reply.map_err(|failure| format!("{action:?} of {KEY_PREFIX}{key} fails: {failure}"))
    }

    async fn send(&mut self, key: usize, kind: Kind, action: Action) -> Result<Elements, Failure> {
        let key = format!("{KEY_PREFIX}{key}");
        let mut request = Request::new("", key.clone(), Crdt::new(kind, action));
        request.mode = QuorumMode::Strict;

        let place = self.members[self.dice.index(self.members.len())];
        let call = pb::call::Operation::Crdt(request.try_into()?).into();
        outcome_of(self.phone.send(place, key, call).await)
    }

    fn sync(&self, place: usize) -> Result<(), String> {
        let node = Admin::at(self.world, place).ok_or("the node does not run")?;
        let synced = node.parts.store().engine().sync();
        synced.map(drop).map_err(|error| error.to_string())
    }

    async fn rest(&self) -> Result<(), String> {
        let rested = await_rest(self.world, SETTLING_MAX).await;
        rested.map_err(|reasons| format!("no rest: {}", reasons.join(", ")))
    }

    /// Returns whether a condition holds in time.
    async fn wait(&self, timeout: Duration, every: Duration, holds: impl Fn() -> bool) -> bool {
        let deadline = self.world.now() + timeout;
        while !holds() && self.world.now() < deadline {
            sleep(every).await;
        }
        holds()
    }
}

fn set(text: &'static str, expiry: Expiry) -> Action {
    Action::Set {
        bytes: text.into(),
        expiry: Some(expiry),
        must_exist: None,
    }
}
