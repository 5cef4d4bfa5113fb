//! Compares the copies that the nodes have of one key, for the console's page on that key. A copy
//! is *behind* another one if its causal context lacks a write that the other has seen.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::{self, Member, ReadCopyRequest, ReadCopyResponse};
use dynamokv_vclock::CausalContext;
use serde_json::{Value, json};

use crate::cluster::method;
use crate::{Cluster, Error};

/// Returns the location of a key on the ring, and the copy of each replica and of each fallback
/// that has one. Unlike a read, this repairs none.
pub(crate) async fn copies(cluster: &Cluster, request: ReadCopyRequest) -> Result<Value, Error> {
    let locate = Some(pb::KeyLocator {
        keyspace: request.keyspace.clone(),
        key: request.key.clone(),
    });
    let (ring, members) = tokio::join!(
        cluster.ask_any(pb::RingRequest { locate }, method!(AdminClient::ring)),
        cluster.members(),
    );
    let location = ring?.location.unwrap_or_default();
    let members = members?;

    let roles = [
        ("owner", &location.owners[..]),
        ("next owner", &location.next_owners),
        (
            "fallback",
            &location.fallbacks[..location.fallbacks.len().min(2 * location.owners.len())],
        ),
    ];
    // Each node is asked once, in the first of its roles.
    let mut asked = Vec::<Member>::new();
    let mut named = Vec::new();
    for (role, ids) in roles {
        for member in ids
            .iter()
            .filter_map(|id| members.iter().find(|of| of.node == *id))
        {
            if !asked.contains(member) {
                asked.push(member.clone());
                named.push(role);
            }
        }
    }

    let message = |_: &_| request.clone();
    let answers = cluster
        .ask_each(&asked, message, method!(MonitorClient::read_copy))
        .await;
    let seen = |answer: &Result<ReadCopyResponse, Error>| {
        CausalContext::decode(&answer.as_ref().ok()?.seen).ok()
    };
    let seen: Vec<Option<CausalContext>> = answers.iter().map(seen).collect();

    let mut copies = Vec::new();
    for (at, answer) in answers.into_iter().enumerate() {
        // A refusal fails the whole request. A fallback is shown only if it has the key.
        if let Err(error @ (Error::Denied(_) | Error::Refused(_))) = answer {
            return Err(error);
        } else if named[at] == "fallback" && seen[at].as_ref().is_none_or(CausalContext::is_empty) {
            continue;
        }
        let ahead = asked
            .iter()
            .zip(&seen)
            .filter(|(_, other)| lacks(&seen[at], other));
        copies.push(json!({
            "node": asked[at].node,
            "role": named[at],
            "behind": Vec::from_iter(ahead.map(|(other, _)| &other.node)),
            "clock": seen[at].as_ref().map(ToString::to_string),
            "failure": answer.as_ref().err().map(Error::to_string),
            "values": Vec::from_iter(answer.iter().flat_map(|copy| &copy.values).map(value)),
        }));
    }

    Ok(json!({"token": location.token, "partition": location.partition, "copies": copies}))
}

/// Returns whether the other copy has seen a write that this one has not.
fn lacks(own: &Option<CausalContext>, other: &Option<CausalContext>) -> bool {
    let both = own.as_ref().zip(other.as_ref());
    both.is_some_and(|(own, other)| own.partial_cmp(other).is_none_or(|order| order.is_lt()))
}

fn value(value: &pb::ValueStart) -> Value {
    json!({"start": BASE64_STANDARD.encode(&value.start), "bytes": value.bytes})
}
