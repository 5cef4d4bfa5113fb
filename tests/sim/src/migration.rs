//! **The migration keeps what was decided.** A cluster stops while its members have differing
//! records of settings and no catalog, as formats 1 to 4 leave them, and starts again under faults.
//!
//! One member alone has the newest record, and starts last. That record has taken a TTL away, and
//! has begun a drop and a creation. A membership change may be open, too. One name has keys, but is
//! in no record: it must stay readable while the cluster begins to refuse unknown names.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::{GetRequest, PutRequest, QuorumMode, SetPlaceRequest};
use tokio::time::sleep;

use crate::admin::{self, Admin, CREATION_MAX};
use crate::dice::Dice;
use crate::earlier_release::without_catalog;
use crate::kv::Kv;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::{FURTHER_KEYS, SETTLING_MAX, await_rest};
use crate::world::World;

pub(crate) const NAME: &str = "migration_keeps_what_was_decided";

const CLIENT: u32 = 996;
const KEPT: &str = "kept";
const DROPPED: &str = "dropped";
const CREATED: &str = "created";
const UNCREATED: &str = "uncreated";
const KEYS: usize = 4;

const OLDER: &str = "5 0000000000000001\nkeyspace/dropped=strict\nkeyspace/kept=ttl-s=60";
const NEWEST: &str = "8 0000000000000002\nkeyspace/created=pending ttl-max-s=600\n\
                      keyspace/dropped=dropped=7\nkeyspace/kept=strict";

/// After this time, no message of a stopped node is under way.
const SILENCE: Duration = Duration::from_secs(5);
/// The time within which the steps of a membership change or of the migration follow each other.
const MOMENT: Duration = Duration::from_millis(600);

/// Takes a cluster at rest through the migration, and checks the result.
pub(crate) async fn play(world: &Arc<World>) -> Result<(), String> {
    let mut dice = Dice::new(world.plan().seed, "migration");
    let kv = Phone::new(Arc::clone(world), CLIENT);
    let mut places = world.occupied();

    for keyspace in [KEPT, DROPPED, UNCREATED] {
        // The records of the earlier release take the place of these creations.
        if !admin::create(world, keyspace, "").await {
            return Err(format!("{keyspace} is not created"));
        }
        fill(world, &kv, keyspace).await?;
    }
    if world.plan().sites.is_none() && !world.plan().has(Fault::SmallDisks) && dice.chance(500) {
        begin_change(world, places[dice.index(places.len())]).await?;
        sleep(dice.duration(Duration::ZERO, MOMENT)).await;
    }

    let last = places.swap_remove(dice.index(places.len()));
    stop_without_catalog(world, last, NEWEST)?;
    for place in &places {
        stop_without_catalog(world, *place, OLDER)?;
    }
    sleep(SILENCE).await;

    // The others serve, but must not decide without the last member.
    for place in &places {
        world.start(*place)?;
        sleep(dice.duration(Duration::ZERO, MOMENT)).await;
    }
    sleep(dice.duration(SILENCE, 4 * SILENCE)).await;
    world.start(last)?;

    // A member crashes or is cut off while the catalog begins.
    sleep(dice.duration(Duration::ZERO, 2 * MOMENT)).await;
    places.push(last);
    let victim = places[dice.index(places.len())];
    if dice.chance(500) {
        world.crash(victim, 0);
        sleep(dice.duration(Duration::ZERO, SILENCE)).await;
        world.start(victim)?;
    } else {
        world.network(|network| network.isolate(&[victim]));
        sleep(dice.duration(Duration::ZERO, SILENCE)).await;
        world.network(|network| network.isolate(&[]));
    }

    let rested = await_rest(world, SETTLING_MAX).await;
    rested.map_err(|reasons| format!("no rest after the migration: {}", reasons.join(", ")))?;
    sleep(SILENCE).await;
    world.count("migrations", 1);
    check(world, &kv).await?;

    // Otherwise the rest of the run has a cluster in which any name can be used.
    if dice.chance(500) {
        adopt(world, &kv).await?;
    }
    Ok(())
}

/// Turns `format-11` on, and reads until an unknown name is refused.
async fn adopt(world: &World, kv: &Phone) -> Result<(), String> {
    let admin = Admin::at(world, 0).ok_or("no node runs")?;
    let switched = admin.set(world, "format-11", "on").await;
    switched.map_err(|error| format!("format-11 stays off: {error}"))?;

    let deadline = world.now() + CREATION_MAX;
    let misspelt = GetRequest {
        keyspace: "misspelt".to_owned(),
        key: "key".into(),
        ..GetRequest::default()
    };
    while world.now() < deadline {
        let is_refused = kv.get(0, misspelt.clone()).await.is_err();
        check_keys(world, kv, UNCREATED, true).await?;
        if is_refused {
            world.count("adoptions", 1);
            return Ok(());
        }
        sleep(MOMENT).await;
    }
    Err("an unknown keyspace is still served".to_owned())
}

/// Ends the node at a place, and leaves its disk with this record of settings and no catalog.
///
/// # Errors
/// No node runs there, or its disk fails.
pub fn stop_without_catalog(world: &World, place: usize, record: &str) -> Result<(), String> {
    let parts = world.parts(place).ok_or("no node runs")?;
    without_catalog(parts.store().engine().as_ref(), record).map_err(|error| error.to_string())?;
    world.crash(place, 0);
    Ok(())
}

async fn fill(world: &World, kv: &Phone, keyspace: &str) -> Result<(), String> {
    world.count(FURTHER_KEYS, KEYS as u64);
    for key in keys() {
        let request = PutRequest {
            keyspace: keyspace.to_owned(),
            key: key.clone(),
            value: key,
            w: Some(world.plan().replicas as u32),
            ..PutRequest::default()
        };
        let written = kv.put(0, request).await;
        written.map_err(|reason| format!("{keyspace} is not writable: {reason:?}"))?;
    }
    Ok(())
}

async fn begin_change(world: &World, place: usize) -> Result<(), String> {
    let parts = world.parts(place).ok_or("no node runs")?;
    let request = SetPlaceRequest {
        weight: Some(130),
        zone: None,
    };
    let asked = parts.service().set_place(request).await;
    asked.map(drop).map_err(|error| error.to_string())
}

async fn check(world: &World, kv: &Phone) -> Result<(), String> {
    let expected = [
        (KEPT, Some("strict")),
        (DROPPED, None),
        (CREATED, Some("ttl-max-s=600")),
    ];
    for admin in Admin::all(world) {
        for (keyspace, settings) in expected {
            let found = admin.keyspace(keyspace).await.map(|found| found.value);
            if found.as_deref() != settings {
                return Err(format!("{keyspace} has {found:?} on n{}", admin.place));
            }
        }
    }

    for (keyspace, must_exist) in [(KEPT, true), (DROPPED, false), (UNCREATED, true)] {
        check_keys(world, kv, keyspace, must_exist).await?;
    }
    Ok(())
}

async fn check_keys(
    world: &World,
    kv: &Phone,
    keyspace: &str,
    must_exist: bool,
) -> Result<(), String> {
    for key in keys() {
        let request = GetRequest {
            keyspace: keyspace.to_owned(),
            key: key.clone(),
            r: Some(world.plan().replicas as u32),
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        match kv.get(0, request).await {
            Ok(found) if found.values.is_empty() != must_exist => {}
            found => return Err(format!("{key:?} of {keyspace} reads as {found:?}")),
        }
    }
    Ok(())
}

fn keys() -> impl Iterator<Item = Bytes> {
    (0..KEYS).map(|number| format!("migrated-{number}").into())
}
