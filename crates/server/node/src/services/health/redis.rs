//! A health check: reports the commands that the Redis ports of the cluster have refused, since
//! many client libraries hide such errors. Each node gossips the refusals that it knows.
//!
//! A refusal is a keyspace and the name of a command. Three names stand for any command:
//!
//! - `FIRST_WRITE`: a write that could not create the keyspace of its Redis database.
//! - `NEEDS_AGREEMENT`: a command that a keyspace with siblings does not serve.
//! - `SIBLING_WRITE`: a write to a keyspace with siblings that lacks the setting `redis-siblings`.

use std::collections::BTreeMap;

use dynamokv_redis::keyspace_query::{
    FIRST_WRITE, NEED_NON_ATOMIC, NEEDS_AGREEMENT, SIBLING_WRITE, explain,
};

use super::HealthChecks;
use crate::cluster::settings::first_use;
use crate::local::problems::Kind;
use crate::requests::refusals::Refusals;

/// Gossip key for the refusals that a node knows. A gateway tells any node, so each reports all.
const KEY_REFUSALS: &str = "redis-refusals";

pub(super) fn check(health: &HealthChecks) {
    let own = health.refusals.encode();
    let mut all = health.cluster.gossip().with(|gossip| {
        // The value is short, so this cannot fail.
        let _ = gossip.set_kv(KEY_REFUSALS, own.as_str());
        let live = gossip.members().filter(|member| gossip.is_live(member.id));
        let values = live.filter_map(|member| gossip.kv(member.id, KEY_REFUSALS));
        values.map(str::to_owned).collect::<Vec<_>>()
    });
    all.push(own);

    let keyspaces = &health.keyspaces;
    let mut found = BTreeMap::new();
    for (keyspace, command) in all.iter().flat_map(|text| Refusals::decode(text)) {
        let settings = keyspaces.by_name(keyspace.as_str());
        // The problem ends as soon as its cause is mended, though the refusal is still remembered.
        let is_allowed_now = NEED_NON_ATOMIC.contains(&command) && settings.non_atomic
            || command == SIBLING_WRITE && settings.allows_redis_siblings()
            || command == FIRST_WRITE && keyspaces.is_created(keyspace.as_str());
        if !is_allowed_now {
            let name = keyspace.as_str();
            // The advice differs for the keyspace of a database that no write has created yet.
            let reason = explain(command, name, first_use::is_due(keyspaces, &keyspace));
            let subject = match command {
                NEEDS_AGREEMENT => format!("a command in {name}"),
                SIBLING_WRITE => format!("a write in {name}"),
                _ => format!("{} in {name}", command.to_uppercase()),
            };
            found.insert(subject, reason);
        }
    }
    health.problems.replace(Kind::RedisRefused, found);
}
