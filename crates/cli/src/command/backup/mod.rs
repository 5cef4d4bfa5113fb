//! The `dynamokv backup` commands. This file has `list`, `verify` and `prune`, and the advice for
//! the errors of all of them. The crate `dynamokv_backup` has the rules and the files of backups,
//! and [`remote`] the calls to the cluster.
//!
//! A *location* is a directory, or a path in an S3 bucket, with a subdirectory for each backup.

mod create;
mod remote;
mod restore;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use dynamokv::storage::DirectoryKind;
use dynamokv_api::command;
use dynamokv_backup::{ACTIVE_FOR, Found, Location, Repository};

use super::{now_ms, printed};
use crate::args::{BackupCommand, BackupLocation, ChosenBackup, PruneArgs};
use crate::bulk::Progress;
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{BackupList, Intact, Pruned, ShownBackup};

const DISTURBED: &str = "`dynamokv events` shows what has happened; retry if you still need to";
const GAPS: &str = "`dynamokv backup restore --salvage` restores what it has; make another backup \
    when the missing nodes are back or removed";

pub(super) async fn backup(command: &BackupCommand, screen: &Screen) -> Result<()> {
    match command {
        BackupCommand::Create(args) => create::create(args, screen).await,
        BackupCommand::Restore(args) => restore::restore(args, screen).await,
        BackupCommand::List(location) => list(location, screen).await,
        BackupCommand::Verify(chosen) => verify(chosen, screen).await,
        BackupCommand::Prune(args) => prune(args, screen).await,
    }
}

async fn list(location: &BackupLocation, screen: &Screen) -> Result<()> {
    let repository = open(location).await?;
    let mut problems = BTreeMap::new();
    for (name, _) in repository.all() {
        let checked = async { repository.choose(Some(name))?.check_files().await };
        problems.extend(checked.await.err().map(|error| (name, error.to_string())));
    }
    printed(screen.show(&BackupList::new(&repository, problems)))
}

async fn prune(args: &PruneArgs, screen: &Screen) -> Result<()> {
    let repository = open(&args.location).await?;
    let deleted = repository.obsolete(args.keep, active_since_ms()?)?;
    if !args.dry_run {
        let pruned = repository.prune(&deleted).await;
        pruned.map_err(|error| match error {
            dynamokv_backup::Error::Damaged { .. } => Error::Failed(error.to_string()).with_hint(
                "nothing is deleted; make an intact backup with `dynamokv backup create --full`, and prune again",
            ),
            error => error.into(),
        })?;
    }
    printed(screen.show(&Pruned {
        kept: repository.all().len() - deleted.len(),
        deleted,
        keep: args.keep.get(),
        dry_run: args.dry_run,
    }))
}

/// Opens a location that has backups, and is not one itself.
async fn open(BackupLocation { from }: &BackupLocation) -> Result<Repository> {
    let repository = open_above(from).await?;
    if repository.all().is_empty() {
        return Err(no_backup(from));
    }
    Ok(repository)
}

fn no_backup(location: &str) -> Error {
    if DirectoryKind::of(location).is_none() {
        return dynamokv_backup::Error::NotFound(format!("{location} has no backup")).into();
    }

    Error::NotFound(format!(
        "{location} has no backup: it is a snapshot or a data directory"
    ))
    .with_hint(format!(
        "use `{}`, or `{}`",
        command!("dynamokv verify {}", location),
        command!("dynamokv restore --from {} --to DIRECTORY", location)
    ))
}

fn open_location(text: &str) -> Result<Location> {
    Ok(Location::open(text)?.on_wait(|wait| note(&format!("warning: {wait}"))))
}

/// Opens a location, which may be empty. Fails if it is the directory of a single backup.
async fn open_above(location: &str) -> Result<Repository> {
    match Repository::open(open_location(location)?).await? {
        (repository, None) => Ok(repository),
        (_, Some(_)) => Err(
            Error::Usage(format!("{location} is the directory of one backup"))
                .with_hint("use its parent directory"),
        ),
    }
}

/// Opens a location. Also returns the backup that the option or the path names.
async fn open_chosen(chosen: &ChosenBackup) -> Result<(Repository, Option<String>)> {
    let from = &chosen.location.from;
    let (repository, directory) = Repository::open(open_location(from)?).await?;
    if repository.all().is_empty() && DirectoryKind::of(from).is_some() {
        return Err(no_backup(from));
    }

    let name = chosen.backup.as_ref().or(directory.as_ref());
    let name = name.map(|name| name.trim_end_matches('/').to_owned());
    if let Some(directory) = directory.filter(|directory| Some(directory) != name.as_ref()) {
        note(&format!(
            "warning: --from names the backup {directory}, but that of --backup is used"
        ));
    }

    if name.is_none()
        && let Some((last, Found::Unreadable(_))) = repository.all().last()
        && let Some((readable, _)) = repository.complete().next_back()
    {
        note(&format!(
            "warning: the latest backup {last} cannot be read; {} takes the one before",
            command!("--backup {}", readable)
        ));
    }
    Ok((repository, name))
}

async fn verify(chosen: &ChosenBackup, screen: &Screen) -> Result<()> {
    let (repository, name) = open_chosen(chosen).await?;
    let backup = repository.choose(name.as_deref())?;
    if let (None, Some((last, Found::Unfinished(..)))) = (name, repository.all().last()) {
        note(&format!("warning: the later backup {last} is unfinished"));
    }

    let progress = Progress::new("verifying", screen);
    backup
        .verify(move |share| progress.advance(0, Some(share)))
        .await?;

    let manifest = backup.manifest();
    printed(screen.show(&Intact(ShownBackup::of(manifest))))?;
    if manifest.gaps().is_empty() {
        return Ok(());
    }
    let message = format!("backup {} was made with too few replicas", manifest.name);
    Err(Error::Failed(message).with_hint(GAPS))
}

fn random() -> u32 {
    RandomState::new().hash_one(()) as u32
}

/// Returns the time since which an unfinished backup must have made progress to survive a prune.
fn active_since_ms() -> Result<u64> {
    Ok(now_ms()?.saturating_sub(ACTIVE_FOR.as_millis() as u64))
}

impl From<dynamokv_backup::Error> for Error {
    fn from(error: dynamokv_backup::Error) -> Self {
        use dynamokv_backup::Error as Cause;
        let message = error.to_string();
        match error {
            Cause::Location { .. } | Cause::Options(_) => Self::Usage(message),
            Cause::Lacking { advice, .. } => Self::NotFound(message).with_hint(advice),
            Cause::Refused { advice, .. } => Self::Refused(message).with_hint(advice),
            Cause::Disturbed(_) => Self::NotDone(message).with_hint(DISTURBED),
            Cause::Access { .. } => Self::Failed(message).with_hint(
                "check the path, free space and permissions, and for S3 the AWS_ variables; then \
                 retry",
            ),
            Cause::NotFound(_) => Self::NotFound(message).with_hint(
                "use the location that you gave to `backup create --to`, and a name from `backup \
                 list`; to restore a snapshot, use `dynamokv restore`",
            ),
            Cause::Ambiguous(_) => Self::Usage(message)
                .with_hint("name one with --backup; `dynamokv backup list` shows all"),
            Cause::Unfinished(_) => Self::Failed(message).with_hint(
                "continue it with `dynamokv backup create --resume`, or name another backup with --backup",
            ),
            Cause::Damaged { .. } => Self::Failed(message).with_hint(
                "copy the file again, or name another backup with --backup; `dynamokv backup restore --salvage` restores the rest, and `dynamokv backup create --full --anew` makes a new backup",
            ),
            Cause::LaterFormat { .. } => Self::Refused(message).with_hint("use a later release"),
            _ => Self::Failed(message),
        }
    }
}
