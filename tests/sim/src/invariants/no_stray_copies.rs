//! "Data that has moved, or was copied in vain, takes no space."
//!
//! Soon after the cluster is at rest, no node has a record or register of a key that it does not
//! own, in any keyspace.

use std::ops::ControlFlow;

use dynamokv::ring::TokenRange;
use tokio::time::sleep;

use super::Violation;
use crate::admin::Admin;
use crate::rest::stored_keys;
use crate::run::{GAUGING, SETTLING_MAX};
use crate::world::World;

const NAME: &str = "no_stray_copies";

/// Waits until the last stray copy is gone.
pub(crate) async fn check(world: &World) -> Result<(), Violation> {
    let deadline = world.now() + SETTLING_MAX;
    while let Some(story) = Admin::all(world).iter().find_map(stray_copy) {
        if world.now() >= deadline {
            return Err(Violation::of_cluster(NAME, story));
        }
        sleep(GAUGING).await;
    }
    Ok(())
}

fn stray_copy(Admin { place, parts }: &Admin) -> Option<String> {
    let mut keys = stored_keys(parts);
    let walked = parts
        .store()
        .walk_registers([TokenRange::ALL], None, |key, _| {
            keys.push(key);
            ControlFlow::Continue(())
        });
    if let Err(error) = walked {
        return Some(format!("n{place} cannot list its registers: {error}"));
    }

    let view = parts.view();
    let stray = keys.iter().find(|key| !view.stores(view.me, key.token()))?;
    Some(format!("n{place} keeps {stray}, and does not own it"))
}
