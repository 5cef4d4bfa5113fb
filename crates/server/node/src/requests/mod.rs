//! The one way from a client's request to the data.
//!
//! Every front end calls [`Gate`] as a [`Store`]. It applies these rules to each operation, in this
//! order:
//!
//! | rule | refuses | checked by |
//! |---|---|---|
//! | role | a caller that may not use the key | [`Caller::authorize`] |
//! | form | a malformed field, or one beyond a fixed limit | [`parse`] |
//! | start | all, while the node is in quarantine, no member, or without a catalog | [`gate`] |
//! | keyspace | what its state, its kind or the cluster's features do not allow | [`gate`] |
//! | quorum | R or W above N | [`gate`] |
//! | deadline | a timeout of zero or above the limit; a write after its deadline | [`gate`] |
//! | ttl | a value that would outlive the limit of its keyspace | [`gate`] |
//! | quota | requests, keys or bytes above those of the keyspace | [`gate`], [`quota`] |
//! | admission | a request beyond `in-flight-max` | the coordinator's permit |
//! | metrics | nothing; counts each outcome | this file |
//!
//! Only the [`Admitted`](gate::Admitted) that the rules return reads or writes the data of a key.
//! [`records`] in bulk pass the same rules where they are new writes, and [`programs`] those of ttl
//! and quota once their result is known. A [`keyspace_query`] has no key, and passes those up to
//! the quota. A [`watch`] passes them for each of its reads, and counts once against the quota. A
//! [`creation`] is an admin command, and passes only the role and the start.
//!
//! # Terms
//!
//! - An *owner* of a key is one of its N replicas.
//! - A *register* is a key of a linearizable keyspace. Any other key is *ordinary*.
//! - An *item* is one of many values under one key, ordered by its sort key. An *element* is an
//!   item that holds a counter, a member of a set or a field of a map.
//! - A *program* is a list of Redis commands for one key.
//! - An *incarnation* is one life of a keyspace. Clearing the keyspace begins the next one.
//! - A *degraded* read has reached too few copies of its key, and so may miss values.
//!
//! [`parse`]: crate::objects::parse

mod amend;
mod batch;
pub(crate) mod crdt;
mod creation;
pub(crate) mod data_path;
mod data_types;
mod delete_key;
mod delete_range;
mod gate;
pub(crate) mod gateways;
mod group;
pub(crate) mod items;
pub(crate) mod keys;
mod keyspace_query;
mod ordinary;
pub(crate) mod other_data;
mod probe;
mod programs;
mod quota;
pub(crate) mod records;
pub(crate) mod refusals;
mod search;
mod sizes;
mod time_left;
mod typed_keys;
pub(crate) mod watch;
mod write;

use std::sync::Arc;

use dynamokv_api::{Caller, Failure, Method, Outcome, Outcomes, Request, Response, Store};
use dynamokv_coordinator::Membership;
use dynamokv_redis::keyspace_query::is_validation;
use dynamokv_storage::planted;
use tokio::time::Instant;

use crate::local::metrics::{Label, Requests};
use crate::requests::data_path::DataPath;

/// Checks and serves the requests of clients.
pub(crate) struct Gate {
    core: Arc<DataPath>,
    pub(crate) started: Instant,
    pub(crate) requests: Requests,
    pub(crate) watches: watch::Watches,
    pub(crate) gateways: gateways::Gateways,
    refusals: Arc<refusals::Refusals>,
    sizes: sizes::Sizes,
}

impl Gate {
    pub(crate) fn new(core: Arc<DataPath>, refusals: Arc<refusals::Refusals>) -> Self {
        Self {
            watches: watch::Watches::new(&core.base),
            core,
            started: Instant::now(),
            requests: Requests::default(),
            gateways: gateways::Gateways::default(),
            refusals,
            sizes: sizes::Sizes::default(),
        }
    }

    /// Counts the outcome of a request, and words a failure for its client.
    fn conclude(&self, arrival: Arrival, mut outcome: Outcome) -> Outcome {
        if let Err(failure) = &mut outcome {
            // A refusal with the clock only teaches the client the time for its deadlines. The
            // attempt that follows is counted instead.
            if failure.clock_ms.is_some() {
                return outcome;
            }
            self.name_nodes(failure);
        } else if arrival.is_validation {
            // A validation only checks an earlier read of a Redis pipeline, which was counted.
            return outcome;
        }

        self.requests.note(
            arrival.label,
            arrival.method,
            &outcome,
            arrival.at.elapsed(),
        );

        // The client takes this failure for that of all its attempts, and an earlier one may have
        // been applied.
        if arrival.asks_for_outcome {
            return outcome.map_err(Failure::of_retry);
        }
        outcome
    }

    /// Tells the clock, for the deadlines of later writes, and whether the last writer wins.
    fn tell_clock(&self, response: &mut Response, last_writer: bool) {
        if let Response::Values(values) = response {
            values.last_writer = last_writer;
            values.clock_ms = Some(self.core.clock.now_ms());
        }
    }

    /// Replaces the ids of nodes in a message by their names.
    fn name_nodes(&self, failure: &mut Failure) {
        failure.message = self.core.cluster.with_names(&failure.message);
    }
}

impl Store for Gate {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        batch::serve(self, caller, requests)
    }

    fn cluster_id(&self) -> Option<u64> {
        let id = self.core.cluster.view().fence.cluster;
        // The id is 0 until this node knows a cluster. `planted` switches on a deliberate bug in
        // tests.
        (id != 0 && !planted::is("cluster-ignored")).then_some(id)
    }

    fn predecessor(&self) -> Option<u64> {
        self.core.metadata.predecessor()
    }
}

/// What metrics and failures tell of a request.
#[derive(Clone, Copy)]
struct Arrival {
    method: Method,
    label: Label,
    at: Instant,
    /// Whether it is a retry whose sender takes the response for that of all its attempts.
    asks_for_outcome: bool,
    is_validation: bool,
}

impl Arrival {
    fn of(request: &Request, label: Label, at: Instant) -> Self {
        Self {
            method: request.method(),
            label,
            at,
            asks_for_outcome: request.asks_for_outcome(),
            is_validation: is_validation(request),
        }
    }
}
