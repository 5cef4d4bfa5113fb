//! Carries out the commands by which operators change the catalog: settings, keyspaces, access
//! tokens and denied certificates.
//!
//! 1. A [dry run](super::dry_run) checks all changes, so that a wrong one stops the command before
//!    any effect.
//! 2. One change after the other, a majority decides the new entry by the [`rules`], and confirms it.
//! 3. The command waits until its new keyspaces that must be empty are open. That may take all its
//!    time, and so comes last.
//!
//! Invariant: after a successful command, its entries are durable on a majority, and in force on
//! all members that can be reached. A command that a fault or a rival interrupts ends as unknown.
//!
//! A new keyspace is *pending* until the members have checked that it is empty, and then *open*. Of
//! two entries for a name, the one with the higher *rank* wins without a vote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::View;
use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;

use super::deletion::Deletion;
use super::dry_run::DryRun;
use super::error::CommandError;
use super::keyspace_command::KeyspaceCommand;
use super::keyspace_entry::settings_in;
use super::names::{DENIED, Name, ON};
use super::rules::{self, Assumed, Change};
use super::{Metadata, majority_loss, token_commands};
use crate::base::Base;
use crate::cluster::catalog::{Entry, Proposer, fetch, reachable};
use crate::local::admin_error::AdminError;

/// The result of confirmed changes.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// The values that they have replaced, by name.
    pub(crate) replaced: BTreeMap<String, String>,
    /// The members that have not acknowledged one of them.
    pub(crate) lacking: BTreeSet<NodeId>,
}

/// Changes settings, keyspaces, certificates or tokens.
pub(crate) fn change<'a>(
    base: &'a Base,
    metadata: &'a Metadata,
    changes: &'a [Change<'a>],
    within: Duration,
) -> BoxFuture<'a, Result<Changed, CommandError>> {
    // Boxed here, or each caller would compile a copy of all commands.
    Box::pin(carry_out_all(base, metadata, changes, within))
}

async fn carry_out_all(
    base: &Base,
    metadata: &Metadata,
    changes: &[Change<'_>],
    within: Duration,
) -> Result<Changed, CommandError> {
    let mut proposer = metadata.proposer(base, within).await?;

    let steps = DryRun::of(base, metadata, changes)?.steps;
    let mut replaced = BTreeMap::new();
    let mut pending = Vec::new();
    for (done, step) in steps.iter().enumerate() {
        let change = Change {
            name: &step.name,
            value: step.value,
        };
        let before = carry_out(base, metadata, change, &mut pending, &mut proposer)
            .await
            .map_err(|error| error.after(done, change.name))?;
        replaced.extend(before.map(|value| (step.name.clone(), value)));
    }

    for keyspace in pending {
        await_creation(base, metadata, &keyspace, &mut proposer)
            .await
            .map_err(|error| error.after(steps.len() - 1, &KeyspaceSettings::name_of(&keyspace)))?;
    }

    let lacking = std::mem::take(&mut proposer.lacking);
    Ok(Changed { replaced, lacking })
}

/// Decides and confirms one change. Returns the value that it has replaced. `pending` lists the
/// keyspaces of the command whose creation is still to be awaited.
async fn carry_out(
    base: &Base,
    metadata: &Metadata,
    change: Change<'_>,
    pending: &mut Vec<String>,
    proposer: &mut Proposer<'_>,
) -> Result<Option<String>, CommandError> {
    match Name::of(change.name) {
        Name::Keyspace(keyspace) => {
            change_keyspace(base, metadata, keyspace, change, pending, proposer).await
        }
        Name::Token(id) => {
            token_commands::revoke_by(base, metadata, id, proposer).await?;
            Ok(None)
        }
        // An operator accepts that most replicas of some linearizable keys have lost their disks.
        Name::Loss => {
            majority_loss::accept(base, metadata, proposer).await?;
            Ok(None)
        }
        Name::Certificate(_) if change.value.is_some() => {
            deny(metadata, change.name, proposer).await?;
            Ok(None)
        }
        _ => {
            let next = |entry: &Entry| rules::next(base, &Assumed::default(), change, entry);
            let before = proposer.decide(change.name, next).await?;
            proposer.confirm(change.name, |_, _| true).await?;

            // A setting such as `replicas` can begin a membership change.
            base.cluster.refresh();
            base.cluster.gossip().gossip_now();
            Ok(before.value)
        }
    }
}

/// As [`carry_out`], for a keyspace.
async fn change_keyspace(
    base: &Base,
    metadata: &Metadata,
    keyspace: &str,
    change: Change<'_>,
    pending: &mut Vec<String>,
    proposer: &mut Proposer<'_>,
) -> Result<Option<String>, CommandError> {
    // A second change of a keyspace applies to the outcome of its creation.
    if let Some(at) = pending.iter().position(|name| name == keyspace) {
        pending.remove(at);
        await_creation(base, metadata, keyspace, proposer).await?;
    }
    mark_database(base, metadata, keyspace, proposer).await?;

    let mut proposed = None;
    let next = |entry: &Entry| {
        rules::next(base, &Assumed::default(), change, entry)
            .inspect(|next| proposed.clone_from(next))
    };
    let before = proposer.decide(change.name, next).await?;
    let was = settings_in(&before);

    // An earlier drop of linearizable keys may never have been confirmed.
    let ends_keys = KeyspaceCommand::of(change.value).ends_incarnation()
        || was.is_some_and(|was| was.linearizable && was.dropped.is_some());
    let deletion = Deletion::of(base, keyspace, &before);
    // A drop or clear must reach so many members that the others cannot acknowledge a write.
    let suffice =
        |view: &View, reached: &_| !ends_keys || deletion.is_confirmed(base, view, reached);
    proposer.confirm(change.name, suffice).await?;

    let after = proposed.map_or(was, |next| {
        settings_in(&Entry {
            value: next.value,
            ..Entry::default()
        })
    });
    if after.is_some_and(|after| after.pending) {
        pending.push(keyspace.to_owned());
    }

    let replaced = was.filter(|was| was.dropped.is_none());
    Ok(replaced.map(|settings| settings.to_string()))
}

/// Marks a keyspace that has the name of a Redis database as one, by an entry of its own, unless it
/// exists already. The mark comes before the keyspace, so that no interrupted command leaves a
/// database without it.
async fn mark_database(
    base: &Base,
    metadata: &Metadata,
    keyspace: &str,
    proposer: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    let Some(mark) = Name::database(keyspace).map(|mark| mark.to_string()) else {
        return Ok(());
    };

    if metadata.catalog.entry(&mark).value.is_none() {
        // A stale copy could lack a keyspace of this name, which must not get the mark.
        while !fetch::catch_up(base, &metadata.catalog).await {
            proposer.wait_for(Vec::new()).await?;
        }
        if base.keyspaces.is_created(keyspace) {
            return Ok(());
        }
        proposer.declare_next(&mark, 1, Some(ON.to_owned()));
    }

    proposer.confirm(&mark, |_, _| true).await
}

/// Denies a certificate. Like a revocation it needs no vote, and so takes effect in a minority too:
/// it has an odd rank, above that of any command that allows the certificate at the same time.
async fn deny(
    metadata: &Metadata,
    name: &str,
    proposer: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    loop {
        let rank = (metadata.catalog.entry(name).rank + 1) | 1;
        proposer.declare_next(name, rank, Some(DENIED.to_owned()));
        proposer.confirm(name, |_, _| true).await.map_err(|error| {
            AdminError::Unknown(format!(
                "the certificate is denied on the members that this node reaches; {error}"
            ))
        })?;

        // A member may have answered with an entry of a higher rank, which allows the certificate.
        if metadata.catalog.entry(name).value.is_some() {
            return Ok(());
        }
        proposer.wait_for(Vec::new()).await?;
    }
}

/// Waits until a pending keyspace is open on all members that can be reached. It stays pending if
/// they all take part, and only need longer to search their data.
async fn await_creation(
    base: &Base,
    metadata: &Metadata,
    keyspace: &str,
    proposer: &mut Proposer<'_>,
) -> Result<(), CommandError> {
    let name = KeyspaceSettings::name_of(keyspace);
    let now = || settings_in(&metadata.catalog.entry(&name));

    while now().is_some_and(|now| now.pending) {
        let members = metadata.creation_waits_for(base, keyspace);
        let is_only_slow = reachable(base).is_superset(&members.iter().copied().collect());
        match proposer.wait_for(members).await {
            Err(_) if is_only_slow => return Ok(()),
            waited => waited?,
        }
    }

    proposer.confirm(&name, |_, _| true).await?;
    // Only a keyspace with one of these settings is ever pending. If it still has one, it has
    // opened. Otherwise its creation was withdrawn.
    if now()
        .is_some_and(|now| now.dropped.is_none() && (now.needs_new_keyspace() || now.last_writer))
    {
        return Ok(());
    }
    let keyspace = keyspace.to_owned();
    Err(CommandError::CreationWithdrawn { keyspace })
}
