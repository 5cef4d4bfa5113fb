//! `dynamokv backup restore`: shows the plan, asks for confirmation, and reports what was written.
//! `dynamokv_backup` does the work.

use dynamokv_backup::{Cluster, Mode, Outcome, Restore, RestoreOptions, Target};

use super::remote::{RETRY, Remote};
use super::{open_chosen, random};
use crate::args::RestoreBackupArgs;
use crate::bulk::{Nodes, Pace, Pages};
use crate::command::printed;
use crate::error::{Error, Result};
use crate::output::{Format, Screen, ask, note};
use crate::view::{Abandoned, Restoration, counted};

pub(super) async fn restore(args: &RestoreBackupArgs, screen: &Screen) -> Result<()> {
    let (repository, backup) = open_chosen(&args.chosen).await?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let pages = Pages::for_restore(&nodes);
    let mut remote = Remote::new(&nodes, screen, pages, Pace::new(args.rate)).await?;
    if args.abandon {
        return abandon(args, &remote, screen).await;
    }

    let restore = Restore::plan(&remote, repository, options(args, backup)).await?;
    let mut shown = Restoration::new(&restore, &nodes);
    if args.dry_run || screen.format == Format::Table {
        printed(screen.show(&shown))?;
    }
    if restore.manifest().cluster_id != nodes.status.cluster_id {
        warn_of_tokens(&restore, args);
    }
    if args.dry_run {
        return Ok(());
    } else if !args.yes {
        ask("restore it?", screen).await?;
    }

    let merges = restore.targets().values().any(merges_values);
    let outcome = restore
        .run(&mut remote)
        .await
        .map_err(|error| match error {
            Error::NotDone(_) => error.with_hint(RETRY),
            Error::Refused(_) => error.with_hint(super::DISTURBED),
            error => error,
        })?;
    remote.end_progress();

    // An overwrite keeps only keys with a lease, so `kept` counts those. They make the restore
    // incomplete, unless the operator has chosen what becomes of leases.
    let account = outcome.account;
    let skipped_leases = match args.overwrite {
        true if args.keep_leases || args.reset_leases => 0,
        true => account.kept,
        false => account.outdated,
    };

    shown.set_outcome(&outcome, skipped_leases == 0);
    printed(screen.show(&shown))?;
    if account.kept > account.outdated && !args.overwrite {
        note(
            "warning: some keys were not restored because clients have written or deleted them; \
             --overwrite restores them too, and undoes those changes",
        );
    } else if account.kept > 0 && args.keep_leases {
        note(
            "warning: some linearizable keys were not restored because they have a TTL, and may \
             be held locks; --reset-leases restores them too",
        );
    }
    if merges && outcome.account.written > 0 {
        note(
            "warning: if clients have written a key, it can now have both their value and the \
             backup's as siblings, unless its keyspace is last-writer-wins or linearizable",
        );
    }
    check_complete(outcome)?;
    check_leases(skipped_leases, args)
}

/// Fails if keys were skipped for their TTL, although the operator has not decided on leases.
fn check_leases(skipped: u64, args: &RestoreBackupArgs) -> Result<()> {
    if skipped == 0 {
        return Ok(());
    }

    let keys = counted(skipped, "linearizable key", "linearizable keys");
    let (state, flag) = match args.overwrite {
        true => ("", ""),
        false => (" with the value of an earlier backup", "--overwrite "),
    };
    let message = format!(
        "the restore is incomplete: it has skipped {keys}{state}, because a key with a TTL may be \
         a held lock"
    );
    Err(Error::Failed(message).with_hint(format!(
        "{flag}--reset-leases restores such keys too; {flag}--keep-leases skips them, and succeeds"
    )))
}

/// Warns if the restore does not bring the access tokens of another cluster.
fn warn_of_tokens(restore: &Restore, args: &RestoreBackupArgs) {
    let catalog = &restore.manifest().catalog;
    if args.keyspaces.is_empty() && catalog.tokens.is_none() && catalog.valid_tokens > 0 {
        note(
            "warning: the backup was made without --tokens, so clients of the other cluster need \
             new access tokens; issue them with `dynamokv token create`",
        );
    }
}

/// Returns whether the restore of a keyspace can leave siblings beside the values of clients.
fn merges_values(target: &Target) -> bool {
    let keeps_existing = matches!(target.mode, Mode::Merge | Mode::ContinuedFill);
    keeps_existing && !target.is_linearizable && !target.replaces
}

fn options(args: &RestoreBackupArgs, backup: Option<String>) -> RestoreOptions {
    let mut options = RestoreOptions::default();
    options.backup = backup;
    options.keyspaces.clone_from(&args.keyspaces);
    options.revive_deleted = args.revive_deleted;
    options.anew = args.anew;
    options.salvage = args.salvage;
    options.random = random();

    if args.merge {
        options.mode = Mode::Merge;
    } else if args.reset_leases {
        options.mode = Mode::Overwrite;
    } else if args.overwrite {
        options.mode = Mode::OverwriteKeepingLeases;
    }
    options
}

/// Prints all that a restore lacks, and fails. Of several causes, it returns one that a retry could
/// mend.
fn check_complete(mut outcome: Outcome<Error>) -> Result<()> {
    if outcome.is_complete() {
        return Ok(());
    }

    for gap in &outcome.gaps {
        note(&format!("lost: keys that cannot be named, since {gap}"));
    }
    for (keyspace, error) in &outcome.skipped {
        note(&format!(
            "warning: keyspace {keyspace:?} is not restored: {error}"
        ));
    }

    if let Some((_, error)) = outcome.skipped.pop_first() {
        return Err(error.with_hint(RETRY));
    }
    Err(match outcome.account.rejected {
        0 if outcome.lost == 0 => Error::Failed(
            "the backup is incomplete; all that could be read of it is restored".to_owned(),
        )
        .with_hint("do not retry; write what the gaps lack again from another source"),
        0 => Error::Failed("the records listed as lost could not be restored".to_owned())
            .with_hint("an earlier backup may have them: restore it with --backup NAME --keyspaces OLD=NEW, and copy them"),
        count => {
            let records = counted(count, "record", "records");
            Error::Refused(format!("the cluster has refused {records}"))
                .with_hint("remove the cause that the warnings name, and retry the command")
        }
    })
}

/// Ends unfinished restores without completing them.
async fn abandon(args: &RestoreBackupArgs, remote: &Remote<'_>, screen: &Screen) -> Result<()> {
    let mut abandoned = remote.describe().await?.restoring;
    if !args.keyspaces.is_empty() {
        abandoned.retain(|keyspace| args.keyspaces.iter().any(|(_, name)| name == keyspace));
    }

    dynamokv_backup::abandon(remote, &abandoned).await?;
    printed(screen.show(&Abandoned { abandoned }))
}
