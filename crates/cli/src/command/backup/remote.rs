//! Implements [`Cluster`] for backups and restores: calls go to the nodes over gRPC, and messages
//! and progress go to the terminal.
//!
//! A *claim* marks a keyspace as being restored. The cluster stores it in the keyspace's
//! *checkpoint*, a text, after the *fence*, a random number of this command. Nodes refuse restored
//! records with another fence, which stops a restore that another one has replaced.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv::api::KeyspaceSettings;
use dynamokv::ring::Token;
use dynamokv_backup::{Account, Cluster, Description, Keyspace, Mode};
use dynamokv_rpc::operator::RESTORE_HEADER;
use dynamokv_rpc::pb::{self, RestoreMode};
use tonic::Request;

use crate::bulk::{CHECKPOINT, Loader, Method, Nodes, Pace, Pages, Progress, Services, key_of};
use crate::command::admin_command;
use crate::command::transfers::POLL;
use crate::error::{Error, Result};
use crate::output::{Screen, note};

pub(super) const RETRY: &str = "run the same command again to resume the restore; `dynamokv status --all` shows what is \
     wrong";
const WITHOUT_TOKENS: &str =
    "start the nodes that are down, or make a backup with --quorum 1 and without --tokens";

/// Access tokens in one call. A node confirms them one by one, within the time of that call.
const TOKENS_AT_ONCE: usize = 64;
const REFUSALS_SHOWN: u64 = 20;

pub(super) struct Remote<'a> {
    nodes: &'a Nodes,
    screen: &'a Screen,
    pages: Pages<'a>,
    loader: Loader<()>,
    /// A random number, by which the nodes refuse the writes of this command once its claims are gone.
    fence: u32,
    rejected: u64,
    progress: RefCell<Option<Progress>>,
    connected: Instant,
    /// The time of the cluster at `connected`.
    connected_ms: u64,
}

impl<'a> Remote<'a> {
    pub(super) async fn new(
        nodes: &'a Arc<Nodes>,
        screen: &'a Screen,
        pages: Pages<'a>,
        writes: Pace,
    ) -> Result<Self> {
        let state = cluster_state(nodes).await?;

        Ok(Self {
            nodes,
            screen,
            pages,
            loader: Loader::new(Arc::clone(nodes), writes),
            fence: super::random(),
            rejected: 0,
            progress: RefCell::default(),
            connected: Instant::now(),
            connected_ms: state.now_ms,
        })
    }

    /// Removes the progress bar.
    pub(super) fn end_progress(&self) {
        self.progress.take();
    }

    /// Counts the records that the cluster has refused, and names the first ones.
    fn take_refusals(&mut self) {
        for (record, (), reason) in self.loader.loaded.refused.drain(..) {
            self.rejected += 1;
            if self.rejected <= REFUSALS_SHOWN {
                note(&format!(
                    "warning: {} is not restored: {reason}",
                    key_of(&record)
                ));
            }
        }
    }

    /// Returns the checkpoint of a keyspace. With a `text`, it replaces the checkpoint.
    async fn checkpoint(
        &self,
        keyspace: &str,
        text: Option<String>,
        event: &str,
    ) -> Result<String> {
        let request = pb::CheckpointRequest {
            restore: CHECKPOINT,
            text,
            keyspaces: vec![keyspace.to_owned()],
        };
        let call = |node: Services, mut request: Request<_>| {
            if let Ok(event) = event.parse() {
                request.metadata_mut().insert(RESTORE_HEADER, event);
            }
            async { node.backups().checkpoint(request).await }
        };
        Ok(self.nodes.call(None, &request, call).await?.text)
    }
}

async fn cluster_state(nodes: &Nodes) -> Result<pb::ClusterState> {
    let read =
        |node: Services, request| async { node.recovery().read_cluster_state(request).await };
    nodes
        .call(None, &pb::ReadClusterStateRequest::default(), read)
        .await
}

/// Returns whether the keyspace of this setting is neither still being created nor dropped.
fn is_open(setting: &pb::ClusterSetting) -> bool {
    let is_closed = |settings: KeyspaceSettings| settings.pending || settings.dropped.is_some();
    !setting.value.parse().is_ok_and(is_closed)
}

impl Cluster for Remote<'_> {
    type Error = Error;

    async fn describe(&self) -> Result<Description> {
        let status = &self.nodes.status;
        let state = cluster_state(self.nodes).await?;

        let mut described = Description::default();
        described.name.clone_from(&status.cluster_name);
        described.id.clone_from(&status.cluster_id);
        described.replicas = status.replicas;
        described.tombstone_grace = Duration::from_secs(state.tombstone_grace_s);
        described.restoring.extend(state.restoring);

        let catalog = &mut described.catalog;
        catalog.incarnations.extend(state.incarnations);
        catalog.revoked_tokens.extend(state.revoked_tokens);
        catalog.valid_tokens = state.tokens;

        let settings = self.nodes.settings().await?.settings;
        for setting in settings.into_iter().filter(|setting| setting.set) {
            let Some(name) = KeyspaceSettings::keyspace_of(&setting.name) else {
                catalog.settings.insert(setting.name, setting.value);
                continue;
            };
            if is_open(&setting) {
                let mut keyspace = Keyspace::default();
                keyspace.settings = setting.value;
                keyspace.incarnation = setting.incarnation;
                catalog.keyspaces.insert(name.to_owned(), keyspace);
            }
        }
        Ok(described)
    }

    async fn tokens(&self) -> Result<Vec<String>> {
        let mut tokens = Vec::new();
        let mut next = Some(0);
        while let Some(first) = next {
            let read =
                |node: Services, request| async { node.backups().read_tokens(request).await };
            let page = self
                .nodes
                .call(None, &pb::ReadTokensRequest { first }, read)
                .await
                .map_err(|error| match error {
                    Error::NotDone(_) => error.with_hint(WITHOUT_TOKENS),
                    error => error,
                })?;
            tokens.extend(page.tokens);
            next = page.next;
        }
        Ok(tokens)
    }

    async fn read(
        &self,
        request: &pb::ReadRecordsRequest,
        near: u64,
    ) -> Result<pb::ReadRecordsResponse> {
        self.pages
            .read(request, request.cursor.clone(), Some(Token(near)))
            .await
    }

    async fn create_keyspace(&self, name: &str, settings: &str, replaces: bool) -> Result<()> {
        let name = KeyspaceSettings::name_of(name);
        let mut command = if replaces {
            format!("replace {settings}")
        } else {
            settings.to_owned()
        };

        // The call can return while the members still search their data. It is then repeated with
        // only the settings, which is safe, and fails if the creation cannot go on.
        loop {
            let answer = admin_command::change_setting(
                &self.nodes.admin().await?,
                name.clone(),
                Some(command),
                RETRY,
            )
            .await?;
            if answer
                .settings
                .iter()
                .any(|setting| setting.name == name && is_open(setting))
            {
                return Ok(());
            }

            command = settings.to_owned();
            tokio::time::sleep(POLL).await;
        }
    }

    async fn set(&self, name: &str, value: &str) -> Result<()> {
        let admin = self.nodes.admin().await?;
        admin_command::change_setting(&admin, name.to_owned(), Some(value.to_owned()), RETRY)
            .await
            .map(drop)
    }

    async fn add_tokens(&self, tokens: &[String]) -> Result<()> {
        for tokens in tokens.chunks(TOKENS_AT_ONCE).map(Vec::from) {
            let add =
                |node: Services, request| async { node.backups().restore_tokens(request).await };
            self.nodes
                .call(None, &pb::RestoreTokensRequest { tokens }, add)
                .await?;
        }
        Ok(())
    }

    async fn raise_versions(&self, floor: u64) -> Result<()> {
        let raise =
            |node: Services, request| async { node.backups().raise_versions(request).await };
        self.nodes
            .call(None, &pb::RaiseVersionsRequest { floor }, raise)
            .await
            .map(drop)
    }

    async fn claim(&self, keyspace: &str) -> Result<String> {
        let text = self.checkpoint(keyspace, None, "").await?;
        let (_fence, claim) = text.split_once(' ').unwrap_or_default();
        Ok(claim.to_owned())
    }

    async fn set_claim(&self, keyspace: &str, text: &str, event: &str) -> Result<()> {
        let text = match text {
            "" => String::new(),
            claim => format!("{} {claim}", self.fence),
        };
        self.checkpoint(keyspace, Some(text), event).await.map(drop)
    }

    async fn write(&mut self, mode: Mode, record: pb::Record) -> Result<()> {
        let method = Method::Restore {
            mode: match mode {
                Mode::Overwrite | Mode::OverwriteKeepingLeases => RestoreMode::Overwrite,
                Mode::Merge => RestoreMode::Merge,
                _ => RestoreMode::Fill,
            },
            // Nodes that cannot keep leases can still take the keys that are not linearizable.
            keeps_leases: mode == Mode::OverwriteKeepingLeases && record.version > 0,
            is_continued: mode == Mode::ContinuedFill,
            fence: self.fence,
        };
        self.take_refusals();
        self.loader.add(method, record, ()).await
    }

    async fn flush(&mut self) -> Result<Account> {
        self.loader.flush().await?;
        self.take_refusals();

        let loaded = &self.loader.loaded;
        let mut account = Account::default();
        account.written = loaded.written;
        account.replaced = loaded.replaced;
        account.present = loaded.unchanged.saturating_sub(loaded.kept);
        account.kept = loaded.kept;
        account.outdated = loaded.outdated;
        account.expired = loaded.expired;
        account.rejected = self.rejected;
        Ok(account)
    }

    fn now_ms(&self) -> u64 {
        self.connected_ms + self.connected.elapsed().as_millis() as u64
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn tell(&self, line: &str) {
        note(line);
    }

    fn tell_lost(&self, record: &pb::Record) {
        note(&format!("lost: {}", key_of(record)));
    }

    fn advance(&self, doing: &'static str, records: usize, share: f64) {
        let mut progress = self.progress.borrow_mut();
        progress.take_if(|progress| progress.doing != doing);
        progress
            .get_or_insert_with(|| Progress::new(doing, self.screen))
            .advance(records, Some(share));
    }
}
