//! Serves counters, sets and maps by reads and writes of items. [`dynamokv_storage::crdt`] has the
//! rules of one element.
//!
//! Each write [reads](read) its elements first, and [replaces](write) what it has seen. No record
//! names the type of a key: the key has the [`kinds`] of which it has elements.

mod kinds;
mod read;
pub(super) mod witnesses;
mod write;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv_api::{Attempt, ErrorKind, Failure, Reason};
use dynamokv_coordinator::{Error, Options};
use dynamokv_gossip::{Feature, KeyspaceSettings};
use dynamokv_objects::crdt::{CrdtCall, sort_key};
use dynamokv_storage::{Keyspace, ObjectKey, State};

use super::data_path::DataPath;
use super::time_left::TimeLeft;
use crate::base::relayed::reported;
use crate::cluster::settings::added::CRDTS;
use crate::cluster::settings::first_use;

/// Elements that are read or written at the same time. They share messages and syncs.
const AT_ONCE: usize = 64;

/// Checks that the cluster, and a keyspace with these settings, can keep counters, sets and maps.
pub(super) fn admit(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    name: &Keyspace,
) -> Result<(), Error> {
    let obstacle = if keyspace.linearizable {
        Some("is linearizable")
    } else if keyspace.last_writer {
        Some("lets the last writer win")
    } else {
        first_use::is_due(&core.keyspaces, name)
            .then_some("is for a linearizable database of Redis")
    };

    let failure = if let Some(obstacle) = obstacle {
        let message = format!(
            "keyspace: {} {obstacle}; counters, sets and maps need one that keeps siblings, such \
             as `default`",
            name.as_str()
        );
        Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message)
    } else if !core.metadata.has_crdts() || !core.metadata.is_on(Feature::WriteOrder) {
        let message = format!(
            "counters, sets and maps are off until all members know them; upgrade all nodes, and \
             wait or run `dynamokv settings {CRDTS}=on`"
        );
        Failure::new(Error::ItemsOff.kind(), Reason::FeatureOff, message)
    } else if !core.metadata.is_on(Feature::Items) {
        return Err(Error::ItemsOff);
    } else {
        return Ok(());
    };
    Err(reported(core.me, failure))
}

/// The result of a call.
pub(super) struct Ran {
    pub(super) response: Elements,
    /// For a get of one element: its visible state.
    pub(super) only_state: Option<State>,
}

/// Runs a call in a keyspace that was [admitted](admit). `r` is the quorum that the request names.
pub(super) async fn run(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    call: CrdtCall,
    r: Option<usize>,
) -> Result<Ran, Error> {
    let of_keyspace = keyspace
        .value_bytes_max
        .map_or(usize::MAX, |limit| limit as usize);
    call.check_values(of_keyspace.min(core.config.value_bytes_max))?;

    let Crdt {
        kind,
        action,
        attempt,
        ..
    } = call.crdt;
    let mut run = Run {
        core,
        keyspace,
        key: call.key,
        attempt,
        time: TimeLeft::of(core, &call.options),
        options: call.options,
        r: r.or(keyspace.read_quorum.map(|r| r.get() as usize)),
        has_checked_kind: false,
        has_written: false,
        response: Elements::default(),
        only_state: None,
    };

    let ran = match (kind, action) {
        (_, Action::Kinds) => run.kinds().await,
        (Some(kind), Action::Get(names)) => run.get(kind, names).await,
        (Some(kind), Action::List { from, limit }) => run.list(kind, from, limit).await,
        (Some(kind), Action::Size { from }) => run.size(kind, from).await,
        (Some(kind), Action::Add { name, amount }) => run.add(kind, name, amount).await,
        (Some(kind), Action::Put { entries, .. }) => run.put(kind, entries).await,
        (Some(kind), Action::Remove(names)) => run.remove(kind, names).await,
        (Some(kind), Action::Delete { from }) => run.delete(kind, from).await,
        _ => Err(Error::Malformed {
            field: "action",
            rule: "unknown to this node",
        }),
    };

    match ran {
        Ok(()) => Ok(Ran {
            response: run.response,
            only_state: run.only_state,
        }),
        Err(error) if run.has_written => Err(reported(core.me, partly_applied(error.into()))),
        Err(error) => Err(error),
    }
}

/// Once an element is written, no failure may say that nothing was done.
fn partly_applied(mut failure: Failure) -> Failure {
    let cause = failure.message.replace("not applied: ", "");
    failure.message = format!("unknown: only some members or fields are changed: {cause}");
    failure.kind = ErrorKind::Unknown;
    failure
}

/// One request in progress.
struct Run<'a> {
    core: &'a DataPath,
    keyspace: &'a KeyspaceSettings,
    key: ObjectKey,
    attempt: Attempt,
    time: TimeLeft<'a>,
    /// Those of the request. For a write they have W and the ttl.
    options: Options,
    r: Option<usize>,
    has_checked_kind: bool,
    has_written: bool,
    response: Elements,
    only_state: Option<State>,
}

impl Run<'_> {
    fn key_of(&self, kind: Kind, name: &Bytes) -> Result<ObjectKey, Error> {
        Ok(self.key.with_sort(sort_key(kind, name))?)
    }

    /// Returns the options of a read that may take one of `shares` of the time that is left.
    fn read_options(&self, shares: u32) -> Result<Options, Error> {
        let options = self.time.limit(self.options)?;
        Ok(Options {
            quorum: self.r,
            timeout: options.timeout.map(|left| left / shares),
            ttl: None,
            ..options
        })
    }

    fn refusal(&self, kind: ErrorKind, reason: Reason, message: impl Into<String>) -> Error {
        reported(self.core.me, Failure::new(kind, reason, message))
    }
}
