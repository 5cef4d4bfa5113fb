//! Restores a backup: shows the plan, checks every file, and only then writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv::gossip::KeyspaceSettings;
use dynamokv::ring::Token;
use dynamokv_backup::{Backup, SHARDS};
use dynamokv_rpc::RESTORE_HEADER;
use dynamokv_rpc::pb::{CheckpointRequest, RaiseVersionsRequest, RestoreMode};
use serde::{Deserialize, Serialize};
use tonic::Request;

use super::catalog::{self, Additions};
use super::plan::{self, Targets};
use super::{choose, verify};
use crate::args::RestoreBackupArgs;
use crate::bulk::{Loader, Method, Nodes, Pace, Progress, Services, key_of};
use crate::command::change::ask;
use crate::command::{order, printed};
use crate::error::{Error, Result};
use crate::output::{Format, Screen, note};
use crate::view::{Restoration, RestoredKeyspace, ShownBackup, Tally};

pub(super) const REPEAT: &str =
    "the same command continues the restore; `dynamokv status --all` shows what is wrong";
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
const REFUSALS_SHOWN: u64 = 20;

pub(super) async fn restore(args: &RestoreBackupArgs, screen: &Screen) -> Result<()> {
    let wanted = args.keyspaces.iter().map(|(old, _)| old.clone()).collect();
    let (repository, backup) = choose(&args.chosen, &wanted).await?;
    let manifest = backup.manifest();
    let nodes = Nodes::connect(&args.connect, screen).await?;
    let present = catalog::read(&nodes).await?;
    let mut targets = plan::targets(args, manifest, &present, nodes.status.replicas)?;
    let checkpoints = Checkpoints::of(&nodes, &manifest.name, &targets);
    let reached = checkpoints.load().await?;
    match &reached {
        Some(reached) => reached.apply(&mut targets),
        None => plan::check_empty(&nodes, &mut targets).await?,
    }
    let additions = match args.keyspaces.is_empty() {
        true => Additions::of(&repository, manifest, &present)?,
        false => Additions::default(),
    };
    drop(repository);

    let mut shown = Restoration {
        backup: ShownBackup::of(manifest),
        cluster: nodes.status.cluster_name.clone(),
        nodes: nodes.topology.nodes().len(),
        keyspaces: targets.iter().map(shown_keyspace).collect(),
        settings: additions.settings.clone(),
        tokens: additions.tokens.len(),
        continued: reached.is_some(),
        records: None,
    };
    if args.dry_run || screen.format == Format::Table {
        printed(screen.show(&shown))?;
    }
    let fills = |target: &plan::Target| target.mode == RestoreMode::Fill;
    if reached.is_none() {
        plan::warn_of_settings(&targets, manifest, &present);
    } else if targets.values().any(fills) {
        note(
            "warning: a key that clients have written since the interruption gets the backup's value as a sibling; --overwrite replaces it instead",
        );
    }
    if args.dry_run {
        return Ok(());
    } else if !args.yes {
        ask("restore it?", screen).await?;
    }
    verify(&backup, screen).await?;

    let restoring = async {
        prepare(&nodes, &backup, &targets).await?;
        let at = reached.unwrap_or_else(|| Checkpoint::start(&targets));
        checkpoints
            .start(&at, &describe(&manifest.name, &shown.keyspaces))
            .await?;

        let mut copying = Copying {
            at,
            targets: &targets,
            checkpoints: &checkpoints,
            loader: Loader::new(Arc::clone(&nodes), Pace::new(args.rate)),
            refused: 0,
        };
        copying
            .run(&backup, &Progress::new("restoring", screen))
            .await?;
        additions.restore(&nodes).await?;
        if copying.refused == 0 {
            checkpoints.save(None).await?;
        }
        Ok::<_, Error>(Tally::new(&copying.loader.loaded, copying.refused))
    };
    let tally = restoring.await.map_err(|error| match error.is_not_done() {
        true => error.with_hint(REPEAT),
        false => error,
    })?;
    shown.records = Some(tally);
    printed(screen.show(&shown))?;
    match tally.rejected {
        0 => Ok(()),
        count => Err(
            Error::Refused(format!("the cluster has refused {count} records"))
                .with_hint("raise the limit that the warnings name, and repeat the command"),
        ),
    }
}

/// Names the backup and the modes, in ASCII.
fn describe(backup: &str, keyspaces: &[RestoredKeyspace]) -> String {
    let modes: BTreeSet<_> = keyspaces.iter().map(|keyspace| keyspace.mode).collect();
    let modes = Vec::from_iter(modes).join(" and ");
    format!("{modes} from backup {}", backup.escape_default())
}

fn shown_keyspace((old, target): (&String, &plan::Target)) -> RestoredKeyspace {
    RestoredKeyspace {
        from: old.clone(),
        to: target.name.clone(),
        keys: target.usage.keys,
        bytes: target.usage.bytes,
        mode: match target.mode {
            RestoreMode::Merge => "merge",
            RestoreMode::Overwrite => "overwrite",
            RestoreMode::Fill | RestoreMode::Unspecified => "fill",
        },
        created_with: target.creation.map(|settings| settings.to_string()),
    }
}

/// Creates the keyspaces, and raises the versions of their registers.
async fn prepare(nodes: &Nodes, backup: &Backup, targets: &Targets) -> Result<()> {
    for target in targets.values() {
        if let Some(settings) = target.creation {
            let name = KeyspaceSettings::name_of(&target.name);
            // Unlike `create`, this can be repeated.
            let settings = Some(settings.to_string());
            order::change_setting(&nodes.admin().await?, name, settings, REPEAT).await?;
        }
    }

    let manifest = backup.manifest();
    let saved = targets
        .keys()
        .filter_map(|old| manifest.catalog.keyspaces.get(old));
    if saved
        .map(plan::settings)
        .any(|settings| settings.linearizable)
    {
        let floor = manifest
            .shards
            .iter()
            .map(|shard| shard.version_floor)
            .max()
            .unwrap_or(0);
        let raise =
            |node: Services, request| async { node.backups().raise_versions(request).await };
        nodes
            .call(None, &RaiseVersionsRequest { floor }, raise)
            .await?;
    }
    Ok(())
}

/// How far a restore has come.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Checkpoint {
    shard: u32,
    /// Number of records of that shard that are done.
    records: u64,
    /// The keyspaces that get new writes.
    overwritten: BTreeSet<String>,
}

impl Checkpoint {
    fn start(targets: &Targets) -> Self {
        let overwritten = targets
            .values()
            .filter(|target| target.mode == RestoreMode::Overwrite);
        Self {
            shard: 0,
            records: 0,
            overwritten: overwritten.map(|target| target.name.clone()).collect(),
        }
    }

    fn apply(&self, targets: &mut Targets) {
        for target in targets
            .values_mut()
            .filter(|target| self.overwritten.contains(&target.name))
        {
            target.mode = RestoreMode::Overwrite;
        }
    }
}

/// Keeps the checkpoint of a restore in the cluster, so that any machine can continue it.
struct Checkpoints<'a> {
    nodes: &'a Nodes,
    request: CheckpointRequest,
}

impl<'a> Checkpoints<'a> {
    fn of(nodes: &'a Nodes, backup: &str, targets: &Targets) -> Self {
        let order = targets
            .iter()
            .map(|(old, target)| format!("{old}={} {}\n", target.name, target.mode as i32));
        let request = CheckpointRequest {
            restore: Token::of(backup.as_bytes(), order.collect::<String>().as_bytes()).0,
            keyspaces: targets.values().map(|target| target.name.clone()).collect(),
            text: None,
        };
        Self { nodes, request }
    }

    async fn load(&self) -> Result<Option<Checkpoint>> {
        Ok(serde_json::from_str(&self.call(None, None).await?).ok())
    }

    /// Saves the first checkpoint of this run, which the cluster records as an event.
    async fn start(&self, checkpoint: &Checkpoint, description: &str) -> Result<()> {
        let text = serde_json::json!(checkpoint).to_string();
        self.call(Some(text), Some(description)).await.map(drop)
    }

    /// `None` ends the restore.
    async fn save(&self, checkpoint: Option<&Checkpoint>) -> Result<()> {
        let text = checkpoint.map(|checkpoint| serde_json::json!(checkpoint).to_string());
        self.call(Some(text.unwrap_or_default()), None)
            .await
            .map(drop)
    }

    async fn call(&self, text: Option<String>, description: Option<&str>) -> Result<String> {
        let request = CheckpointRequest {
            text,
            ..self.request.clone()
        };
        let call = |node: Services, mut request: Request<_>| {
            if let Some(Ok(description)) = description.map(str::parse) {
                request.metadata_mut().insert(RESTORE_HEADER, description);
            }
            async { node.backups().checkpoint(request).await }
        };
        Ok(self.nodes.call(None, &request, call).await?.text)
    }
}

struct Copying<'a> {
    at: Checkpoint,
    targets: &'a Targets,
    checkpoints: &'a Checkpoints<'a>,
    loader: Loader<()>,
    refused: u64,
}

impl Copying<'_> {
    async fn run(&mut self, backup: &Backup, progress: &Progress) -> Result<()> {
        let mut saved = Instant::now();
        while self.at.shard < SHARDS {
            let mut records = backup.records(self.at.shard);
            for _ in 0..self.at.records {
                records.next().await?;
            }
            while let Some(mut record) = records.next().await? {
                self.at.records += 1;
                if self.at.records.is_multiple_of(PROGRESS_STEP as u64) {
                    let token = Token::of(record.keyspace.as_bytes(), &record.key);
                    progress.advance(PROGRESS_STEP, Some(token.0 as f64 / u64::MAX as f64));
                }
                if let Some(target) = self.targets.get(&record.keyspace) {
                    record.keyspace.clone_from(&target.name);
                    self.loader
                        .add(Method::Restore(target.mode), record, ())
                        .await?;
                }
                if saved.elapsed() >= CHECKPOINT_EVERY {
                    self.checkpoint().await?;
                    saved = Instant::now();
                }
            }
            self.at.shard += 1;
            self.at.records = 0;
        }
        self.checkpoint().await
    }

    /// Waits for the records so far, and saves that they are done. After a refusal it saves no more,
    /// so that a repeat meets that record again.
    async fn checkpoint(&mut self) -> Result<()> {
        self.loader.flush().await?;
        for (record, (), reason) in self.loader.loaded.refused.drain(..) {
            self.refused += 1;
            if self.refused <= REFUSALS_SHOWN {
                note(&format!(
                    "warning: {} is not restored: {reason}",
                    key_of(&record)
                ));
            }
        }
        match self.refused {
            0 => self.checkpoints.save(Some(&self.at)).await,
            _ => Ok(()),
        }
    }
}

const PROGRESS_STEP: usize = 64;
