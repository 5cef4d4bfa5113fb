//! Searches the cluster for the data that a change of settings would *strand*: it would stay on
//! disk, but clients could not use it.
//!
//! The search has a time limit, so that a large cluster can change settings too. Keys are spread
//! evenly over the ring, so a search that ends early misses only rare data.
//!
//! An *obstacle* is a rule that would then keep clients from some kind of record;
//! `cluster::settings::stranding` foresees them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_rpc::pb;
use tokio::time::{Instant, timeout_at};

use super::admin_settings::changes_in;
use super::keyspace_count::{self, Count};
use crate::cluster::settings::stranding::{Forecast, Obstacle};
use crate::local::admin_error::AdminError;
use crate::requests::data_path::DataPath;

pub(super) async fn find(
    core: &DataPath,
    request: pb::FindStrandedRequest,
    within: Duration,
) -> Result<pb::FindStrandedResponse, AdminError> {
    let mut response = pb::FindStrandedResponse::default();
    let Some(forecast) = Forecast::of(core, &core.metadata, &changes_in(&request.changes))? else {
        return Ok(response);
    };

    let deadline = Instant::now() + within;
    let mut warnings = BTreeSet::new();
    let mut cursor = Some(Bytes::new());
    while let Some(from) = cursor.clone().filter(|_| Instant::now() < deadline) {
        // A failure ends the search like its deadline: the cursor stays, and marks it as
        // incomplete.
        let Ok(Ok(part)) = timeout_at(deadline, keyspace_count::part(core, from)).await else {
            break;
        };

        for count in &part.keyspaces {
            for obstacle in forecast.obstacles(&count.name) {
                match concerned(obstacle, count) {
                    None => response.incomplete = true,
                    Some(0) => {}
                    Some(_) => {
                        warnings.insert(format!("keyspace {:?} {}", count.name, obstacle.effect()));
                    }
                }
            }
        }
        cursor = Some(part.next).filter(|next| !next.is_empty());
    }

    response.incomplete |= cursor.is_some();
    response.warnings.extend(warnings);
    Ok(response)
}

/// Returns the number of records that an obstacle concerns; `None` if they were not counted.
fn concerned(obstacle: Obstacle, count: &Count) -> Option<u64> {
    Some(match obstacle {
        // Elements are counters, members and fields. `numbers` counts those that have a number.
        Obstacle::NoCrdtTtl | Obstacle::NoRedis => count.types?.elements,
        Obstacle::Ttl => count.types?.numbers,
    })
}
