//! Converts errors of the client to those of a command, with advice.

use dynamokv::ring::Placement;
use dynamokv_api::command;
use dynamokv_client::{Client, Reason};

use crate::args::{KeyBytes, Quorum};
use crate::error::{Error, KEYSPACE_NAMES};
use crate::view::counted;

/// The hint for a write that exceeds the quota of keys or bytes.
const OVER_QUOTA: &str =
    "delete keys, or raise --keys-max or --bytes-max with `dynamokv keyspace update`";

/// Converts an error of the client to one of the command.
pub(super) fn failure(what: &str, error: &dynamokv_client::Error) -> Error {
    use dynamokv_client::Error as Cause;
    let message = format!("{what}: {error}");
    match error {
        Cause::Config { .. } | Cause::Invalid(_) => Error::Usage(message),
        Cause::Precondition(details) if details.reason == Reason::NotFound => {
            Error::NotFound(message).with_hint("add --ttl to create a key that does not exist")
        }
        Cause::Precondition(details) if details.reason == Reason::Settled => Error::Refused(message)
            .with_hint("if you still need the write, send it with a new idempotency key"),
        Cause::Precondition(details) if matches!(details.reason, Reason::NotANumber | Reason::OutOfBounds) => {
            Error::Refused(message).with_hint("`dynamokv get` shows the value, and `dynamokv put --keep-ttl` replaces it")
        }
        Cause::Precondition(details)
            if matches!(details.reason, Reason::KeysQuota | Reason::BytesQuota) =>
        {
            Error::Refused(message).with_hint(OVER_QUOTA)
        }
        Cause::Precondition(details) if details.reason == Reason::KeyspaceUnknown => {
            Error::Refused(message).with_hint(KEYSPACE_NAMES)
        }
        Cause::Precondition(details) if details.reason == Reason::FeatureOff => {
            Error::Refused(message).with_hint(hint_for_refusal(details.reason))
        }
        Cause::Precondition(_) => Error::Refused(message).with_hint(
            "`dynamokv get` shows the values of the key, `dynamokv keyspace list` the limits of its keyspace",
        ),
        Cause::VersionDiffers { .. } => Error::Refused(message)
            .with_hint("`dynamokv get` shows the current value and its version"),
        Cause::Denied(_) => Error::denied(message),
        Cause::Damaged(_) => Error::Failed(message)
            .with_hint("`dynamokv status` counts the lost keys, and the node's log names them"),
        Cause::NoSeed { .. } | Cause::NotApplied(_) | Cause::Overloaded(_) => {
            Error::NotDone(message)
        }
        Cause::Unknown(_) => Error::Unknown(message),
        _ => Error::Failed(message),
    }
}

/// Like [`failure`], but explains a cluster with too few nodes.
pub(super) fn failed(
    client: &Client,
    quorum: &Quorum,
    key: &KeyBytes,
    error: &dynamokv_client::Error,
) -> Error {
    let error = failure(&key.to_string(), error);
    let topology = client.topology();
    let members = topology.nodes().len();
    let Some(ring) = topology.ring() else {
        return error;
    };
    let majority = ring.replication_factor() / 2 + 1;
    let needed = quorum.quorum.map_or(majority, |quorum| quorum as usize);
    match error {
        Error::NotDone(_) if members < needed => {
            let nodes = counted(members as u64, "node", "nodes");
            let message =
                format!("{key}: {needed} replicas must answer, but the cluster has {nodes}");
            Error::NotDone(message).with_hint("start another node with --seed, or use --quorum 1")
        }
        error => error,
    }
}

/// Adds `-k KEYSPACE` to the commands in a piece of advice that name a `KEY`. Without that, they
/// would read or delete the key of that name in `default`.
pub(super) fn in_keyspace(client: &Client, advice: &str) -> String {
    match client.keyspace() {
        "default" => advice.to_owned(),
        name => advice.replace(" KEY", &command!(" -k {} KEY", name)),
    }
}

/// Returns the advice for a request that has failed a precondition.
pub(super) fn hint_for_refusal(reason: Reason) -> &'static str {
    match reason {
        Reason::WrongType => {
            "use the command of that type: `dynamokv counter`, `set`, `map` or `get`"
        }
        Reason::NotANumber => {
            "`dynamokv get` shows a string; `dynamokv map get` shows a field, and \
             `dynamokv map set` replaces it"
        }
        Reason::OutOfBounds => "use an amount that keeps the number within 64 bits",
        Reason::FeatureOff => "`dynamokv status --all` shows the release of each node",
        Reason::KeysQuota | Reason::BytesQuota => OVER_QUOTA,
        _ => "`dynamokv keyspace list` shows the limits of the keyspace",
    }
}
