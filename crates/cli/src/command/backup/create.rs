//! Makes a backup, or continues one.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use dynamokv::ring::Token;
use dynamokv_backup::{Backup, Draft, Found, Manifest, Repository, SHARDS, Shard};
use dynamokv_rpc::pb::{FinishBackupRequest, ReadRecordsRequest};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{active_since_ms, catalog, open_above};
use crate::args::CreateBackupArgs;
use crate::bulk::{Nodes, Pace, Pages, Progress, Services, check_empty_keyspace};
use crate::command::{now_ms, printed};
use crate::error::{Error, Result};
use crate::output::{Screen, note};
use crate::view::{Created, ShownBackup, span};

/// Shards that are read at the same time. Each holds a file in memory.
const AT_ONCE: usize = 3;
/// The metric is not worth a longer wait.
const REPORT_TIME: Duration = Duration::from_secs(5);
/// A command that runs saves its progress within this time.
const SILENCE: Duration = Duration::from_secs(8);
const AGAIN: &str = "the same command continues the backup";

pub(super) async fn create(args: &CreateBackupArgs, screen: &Screen) -> Result<()> {
    let repository = open_above(&args.to).await?;
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let request = ReadRecordsRequest {
        keyspaces: args.keyspaces.clone(),
        shards: SHARDS,
        states: true,
        r: args.owners.quorum,
        ..ReadRecordsRequest::default()
    };
    let at_once = if args.rate > 0.0 { 1 } else { AT_ONCE };
    let pages = Pages::new(&nodes, Pace::new(args.rate));
    // A caller without the role leaves no files.
    pages
        .read(&request, Default::default(), None)
        .await
        .map_err(|error| args.owners.advise(error, AGAIN))?;
    let draft = draft(args, &repository, plan(args, &nodes).await?).await?;

    let copying = Copying {
        draft: &draft,
        pages,
        request,
        progress: Progress::new("backing up", screen),
        shares: Default::default(),
    };
    let shards = stream::iter(0..SHARDS).map(|number| copying.shard(number));
    let shards: Vec<Shard> = shards
        .buffered(at_once)
        .try_collect()
        .await
        .map_err(|error| args.owners.advise(error, AGAIN))?;
    drop(copying);
    check_keyspaces(draft.plan(), &nodes).await?;
    let shards = shards
        .try_into()
        .map_err(|_| Error::Failed("a shard is missing".to_owned()))?;
    let manifest = draft.finish(shards, now_ms()?).await?;
    if manifest.selection.is_empty() {
        report(&nodes, &manifest).await?;
    }
    printed(screen.show(&Created(ShownBackup::of(&manifest))))?;
    // Only now, so that the other keyspaces have their backup.
    let is_created = |name| manifest.catalog.keyspaces.contains_key(name);
    let usage = manifest.usage();
    let mut empty = usage.iter().filter(|(_, usage)| usage.keys == 0);
    empty.try_for_each(|(name, _)| check_empty_keyspace(name, is_created(name)))
}

/// Describes a backup that begins now.
async fn plan(args: &CreateBackupArgs, nodes: &Nodes) -> Result<Manifest> {
    let mut plan = Manifest::default();
    plan.began_ms = now_ms()?;
    plan.cluster = nodes.status.cluster_name.clone();
    plan.cluster_id = nodes.status.cluster_id.clone();
    plan.selection = args.keyspaces.iter().cloned().collect();
    plan.catalog = catalog::read(nodes).await?;
    if !plan.selection.is_empty() {
        plan.catalog
            .keyspaces
            .retain(|name, _| plan.selection.contains(name));
        plan.catalog.settings.clear();
    }
    if args.tokens {
        plan.catalog.tokens = Some(catalog::read_tokens(nodes).await?);
    }
    Ok(plan)
}

/// Continues the last backup if it is unfinished and fits `plan`, and else begins one.
async fn draft(args: &CreateBackupArgs, repository: &Repository, plan: Manifest) -> Result<Draft> {
    let random = RandomState::new().hash_one(()) as u32;
    let since_ms = if args.resume { 0 } else { active_since_ms()? };
    let last = repository
        .all()
        .into_iter()
        .rev()
        .find(|(_, found)| match found {
            Found::Complete(other) | Found::Unfinished(other, _) => other.is_same_series(&plan),
            _ => false,
        });

    if let Some((name, Found::Unfinished(begun, saved_ms))) = last
        && !args.anew
        && *saved_ms >= since_ms
        && !(args.full && begun.base.is_some())
        && begun.catalog.tokens.is_some() == args.tokens
        && begun.catalog.keyspaces == plan.catalog.keyspaces
        && (args.resume || !is_running(&args.to, name, *saved_ms).await?)
    {
        let draft = repository.resume(name, random).await?;
        let age = span(plan.began_ms.saturating_sub(begun.began_ms));
        note(&format!(
            "continuing {name}, which began {age} ago and may lack later writes; --anew begins another backup"
        ));
        return Ok(draft);
    } else if args.resume {
        let message = format!(
            "{} has no unfinished backup with these options and keyspaces",
            args.to
        );
        return Err(Error::NotFound(message).with_hint("leave out --resume to begin one"));
    }

    let base = base(args, repository, &plan).await;
    Ok(repository.begin(plan, base, random).await?)
}

/// Returns whether another command still works on an unfinished backup, which began too early for this
/// one. A place has no locks, so this watches its progress.
async fn is_running(place: &str, name: &str, saved_ms: u64) -> Result<bool> {
    let silent = Duration::from_millis(now_ms()?.saturating_sub(saved_ms));
    let seconds = SILENCE.saturating_sub(silent).as_secs();
    if seconds > 0 {
        note(&format!(
            "waiting up to {seconds} s to see whether {name} is still being written"
        ));
    }
    for _ in 0..seconds {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let repository = open_above(place).await?;
        let is_same = |(other, found): &(&str, &Found)| {
            *other == name && matches!(found, Found::Unfinished(_, ms) if *ms == saved_ms)
        };
        if !repository.all().iter().any(is_same) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the full backup from which the new one may differ.
async fn base(args: &CreateBackupArgs, repository: &Repository, plan: &Manifest) -> Option<Backup> {
    let mut complete = repository.complete();
    let (name, full) =
        complete.rfind(|(_, other)| other.base.is_none() && other.is_same_series(plan))?;
    let age = Duration::from_millis(plan.began_ms.saturating_sub(full.began_ms));
    if args.full || !args.full_after.is_zero() && age > args.full_after {
        return None;
    }
    let base = repository.choose(Some(name)).ok()?;
    let checked = base.check_files().await;
    checked
        .inspect_err(|error| note(&format!("warning: {error}; this backup is a full one")))
        .ok()?;
    Some(base)
}

/// Fails if a keyspace has changed its kind meanwhile, since no keyspace could take its records.
async fn check_keyspaces(plan: &Manifest, nodes: &Nodes) -> Result<()> {
    let now = catalog::read(nodes).await?;
    let is_linearizable = |catalog: &dynamokv_backup::Catalog, name| {
        catalog
            .keyspaces
            .get(name)
            .map(|keyspace| super::plan::settings(keyspace).linearizable)
    };
    let wanted = now
        .keyspaces
        .keys()
        .filter(|name| plan.selection.is_empty() || plan.selection.contains(*name));
    for name in wanted {
        let before = is_linearizable(&plan.catalog, name);
        let after = is_linearizable(&now, name);
        if before.unwrap_or(false) != after.unwrap_or(false) {
            let message = format!("keyspace {name:?} has got another kind during the backup");
            return Err(Error::NotDone(message).with_hint("repeat the command"));
        }
    }
    Ok(())
}

/// Tells the cluster of a complete backup, for the metric of its age.
async fn report(nodes: &Nodes, manifest: &Manifest) -> Result<()> {
    let request = FinishBackupRequest {
        name: manifest.name.clone(),
        age_ms: now_ms()?.saturating_sub(manifest.began_ms),
    };
    let finish = |node: Services, request| async { node.backups().finish_backup(request).await };
    let reason = match tokio::time::timeout(REPORT_TIME, nodes.call(None, &request, finish)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no majority answers".to_owned(),
    };
    note(&format!(
        "warning: dynamokv_backup_age_seconds may not show this backup: {reason}"
    ));
    Ok(())
}

struct Copying<'a> {
    draft: &'a Draft,
    pages: Pages<'a>,
    request: ReadRecordsRequest,
    progress: Progress,
    /// The part of each shard that is done.
    shares: [Cell<f64>; SHARDS as usize],
}

impl Copying<'_> {
    async fn shard(&self, number: u32) -> Result<Shard> {
        let request = ReadRecordsRequest {
            shard: number,
            ..self.request.clone()
        };
        let width = u64::MAX / u64::from(SHARDS) + 1;
        let first = width * u64::from(number);
        let share = &self.shares[number as usize];
        let mut writer = self.draft.shard(number, now_ms()?).await?;
        let mut near = first;
        while let Some(cursor) = writer.cursor() {
            let page = self.pages.read(&request, cursor, Some(Token(near))).await?;
            near = page.next_token.max(first);
            share.set(share.get().max((near - first) as f64 / width as f64));
            let done = self.shares.iter().map(Cell::get).sum::<f64>() / f64::from(SHARDS);
            self.progress.advance(page.records.len(), Some(done));
            writer.add(page, now_ms()?).await?;
        }
        share.set(1.0);
        writer
            .finish()
            .ok_or_else(|| Error::Failed(format!("shard {number} is not complete")))
    }
}
