//! The catalog in a backup: reads it, and restores what is not of single keyspaces.

use std::collections::BTreeMap;

use dynamokv::gossip::{ClusterSettings, KeyspaceSettings};
use dynamokv_backup::{Catalog, Keyspace, Manifest, Repository};
use dynamokv_rpc::pb::{ReadTokensRequest, RestoreTokensRequest};
use dynamokv_security::TokenRecord;

use crate::bulk::{Nodes, Services};
use crate::command::{now_ms, order};
use crate::error::Result;

const CERTIFICATE: &str = "certificate/";
/// A node confirms them one by one, within the time of one call.
const TOKENS_AT_ONCE: usize = 64;

/// Reads the keyspaces that are open, and the settings that are set.
pub(super) async fn read(nodes: &Nodes) -> Result<Catalog> {
    let mut catalog = Catalog::default();
    for setting in nodes
        .settings()
        .await?
        .settings
        .into_iter()
        .filter(|setting| setting.set)
    {
        let Some(name) = KeyspaceSettings::keyspace_of(&setting.name) else {
            catalog.settings.insert(setting.name, setting.value);
            continue;
        };
        let is_closed = |settings: KeyspaceSettings| settings.pending || settings.dropped.is_some();
        if !setting.value.parse().is_ok_and(is_closed) {
            let mut keyspace = Keyspace::default();
            keyspace.settings = setting.value;
            keyspace.incarnation = setting.incarnation;
            catalog.keyspaces.insert(name.to_owned(), keyspace);
        }
    }
    Ok(catalog)
}

pub(super) async fn read_tokens(nodes: &Nodes) -> Result<Vec<String>> {
    let mut tokens = Vec::new();
    let mut next = Some(0);
    while let Some(first) = next {
        let read = |node: Services, request| async { node.backups().read_tokens(request).await };
        let page = nodes.call(None, &ReadTokensRequest { first }, read).await?;
        tokens.extend(page.tokens);
        next = page.next;
    }
    Ok(tokens)
}

/// What the restore of a whole backup adds beside its keyspaces.
#[derive(Default)]
pub(super) struct Additions {
    pub(super) settings: BTreeMap<String, String>,
    pub(super) tokens: Vec<TokenRecord>,
}

impl Additions {
    /// What later backups of the cluster know to be revoked or denied stays so.
    pub(super) fn of(
        repository: &Repository,
        backup: &Manifest,
        present: &Catalog,
    ) -> Result<Self> {
        let all = repository.complete().map(|(_, other)| other.as_ref());
        let is_later = |other: &&Manifest| {
            other.cluster_id == backup.cluster_id && other.began_ms > backup.began_ms
        };
        let later: Vec<&Catalog> = all.filter(is_later).map(|other| &other.catalog).collect();

        let records = |catalog: &Catalog| {
            let lines = catalog.tokens.iter().flatten();
            let records = lines.filter_map(|line| line.parse::<TokenRecord>().ok());
            records
                .map(|record| (record.id, record))
                .collect::<BTreeMap<_, _>>()
        };
        let mut tokens = records(&backup.catalog);
        let now_s = now_ms()? / 1_000;
        for (id, record) in later.iter().flat_map(|catalog| records(catalog)) {
            if record.hash.is_none() && tokens.contains_key(&id) {
                tokens.insert(id, record);
            }
        }

        let denials = later
            .iter()
            .copied()
            .chain([&backup.catalog])
            .flat_map(|catalog| &catalog.settings);
        let denials = denials.filter(|(name, _)| name.starts_with(CERTIFICATE));
        // All other settings belong to the nodes of a cluster, not to its data.
        let required = backup
            .catalog
            .settings
            .get_key_value(ClusterSettings::REQUIRE_KEYSPACES);
        let settings = denials
            .chain(required)
            .filter(|(name, _)| !present.settings.contains_key(*name));

        Ok(Self {
            settings: settings
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            tokens: tokens
                .into_values()
                .filter(|token| token.expires_s > now_s)
                .collect(),
        })
    }

    pub(super) async fn restore(&self, nodes: &Nodes) -> Result<()> {
        for (name, value) in &self.settings {
            let admin = nodes.admin().await?;
            order::change_setting(
                &admin,
                name.clone(),
                Some(value.clone()),
                super::restore::REPEAT,
            )
            .await?;
        }
        for tokens in self.tokens.chunks(TOKENS_AT_ONCE) {
            let tokens = tokens.iter().map(ToString::to_string).collect();
            let add =
                |node: Services, request| async { node.backups().restore_tokens(request).await };
            nodes
                .call(None, &RestoreTokensRequest { tokens }, add)
                .await?;
        }
        Ok(())
    }
}
