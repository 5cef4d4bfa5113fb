//! The operator who waits for a change, and enlarges the disks that the status names.

use std::time::Duration;

use dynamokv::rpc::pb::{Problem, StatusRequest};

use super::Ballast;
use crate::host::RESERVE_BYTES;
use crate::run::SETTLING_MAX;
use crate::world::World;

/// The operator looks at the status this often.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// The operator gives up on a disk that is named more often.
const ENLARGEMENTS_MAX: usize = 4;

pub(super) struct Operator {
    look_at: Duration,
    /// The change must end by then, unless a further disk is enlarged.
    deadline: Duration,
    /// The place of each enlargement.
    pub(super) enlarged: Vec<usize>,
}

impl Operator {
    pub(super) fn new(world: &World) -> Self {
        Self {
            look_at: world.now() + LOOK_EVERY,
            deadline: world.now() + SETTLING_MAX,
            enlarged: Vec::new(),
        }
    }

    /// Does what the status asks for, if it is time to look. Fails if the change does not end.
    pub(super) async fn attend(&mut self, ballast: &Ballast) -> Result<(), String> {
        let world = &ballast.world;
        if world.now() < self.look_at {
            return Ok(());
        }
        self.look_at += LOOK_EVERY;

        let node = ballast.admin()?.parts;
        let status = node.service().status(StatusRequest::default()).await;
        let problems = status.map_err(|error| error.to_string())?.problems;
        if world.now() >= self.deadline {
            return Err(format!("the change does not end: {problems:?}"));
        }

        for place in world.occupied() {
            let Some(id) = world.host(place, |host| host.id) else {
                continue;
            };
            let is_named = |of: &Problem| of.kind == "change-room" && of.subject == id.to_string();
            let earlier = self.enlarged.iter().filter(|at| **at == place).count();
            if !problems.iter().any(is_named) || earlier == ENLARGEMENTS_MAX {
                continue;
            }

            // The status shows whole MiB, which exceed a simulated disk and so would hide a wrong
            // estimate. Only a disk that is named again gets that much.
            let gossip = node.gossip();
            let told = gossip.with(|gossip| gossip.kv(id, "change-shortfall")?.parse().ok());
            let told: u64 = told.unwrap_or(RESERVE_BYTES);
            let bytes = match earlier {
                0 => told,
                _ => told.next_multiple_of(1 << 20),
            };

            world.host(place, |host| host.disk().enlarge(bytes));
            self.enlarged.push(place);
            self.deadline = world.now() + SETTLING_MAX;
        }
        Ok(())
    }
}
