//! Restores what is not data: denied certificates, and the id of the cluster that this one
//! replaces. The restore of a whole backup also adds access tokens and cluster settings.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_api::ClusterSettings;

use super::RestoreOptions;
use crate::manifest::CERTIFICATE;
use crate::{Catalog, Cluster, Description, Manifest, Repository};

/// Takes the place of the hash in the record of an access token that is revoked.
const REVOKED: &str = "revoked";

/// What a restore adds to the cluster besides the records.
#[derive(Debug, Default)]
pub(super) struct Additions {
    pub(super) settings: BTreeMap<String, String>,
    pub(super) tokens: Vec<String>,
    /// The id of the backup's cluster, if this one takes its place.
    predecessor: Option<String>,
}

impl Additions {
    /// Works out the additions. `present` describes the cluster that is restored into.
    pub(super) fn of(
        cluster: &impl Cluster,
        repository: &Repository,
        options: &RestoreOptions,
        backup: &Manifest,
        present: &Description,
    ) -> Self {
        let is_whole = options.keyspaces.is_empty();
        let is_move = backup.cluster_id != present.id;

        // Other backups may record that a token was revoked or a certificate denied.
        let mut readable = Vec::new();
        for (name, found) in repository.all() {
            readable.extend(found.manifest());
            if is_whole && found.manifest().is_none() && backup.catalog.tokens.is_some() {
                cluster.tell(&format!(
                    "warning: backup {name} cannot be read; access tokens whose revocation is \
                     recorded only there are valid again"
                ));
            }
        }

        let mut settings = settings(&readable, backup);
        settings.retain(|name, _| {
            let is_wanted = is_whole || is_move && name.starts_with(CERTIFICATE);
            is_wanted && !present.catalog.settings.contains_key(name)
        });
        let tokens = match is_whole {
            true => tokens(&readable, backup, cluster.now_ms() / 1_000),
            false => Vec::new(),
        };

        // A copy under another name serves no client of the old cluster.
        let keeps_names = options.keyspaces.iter().all(|(old, new)| old == new);
        let replaces = is_move && keeps_names && present.catalog.has_format_11();
        Self {
            settings,
            tokens,
            predecessor: replaces.then(|| backup.cluster_id.clone()),
        }
    }

    /// Denies the certificates. This must precede the first record, which a denied certificate
    /// could otherwise read.
    pub(super) async fn deny_certificates<C: Cluster>(&self, cluster: &C) -> Result<(), C::Error> {
        self.set(cluster, |name| name.starts_with(CERTIFICATE))
            .await
    }

    /// Adds the other settings, and the tokens.
    pub(super) async fn restore<C: Cluster>(&self, cluster: &C) -> Result<(), C::Error> {
        self.set(cluster, |name| !name.starts_with(CERTIFICATE))
            .await?;
        cluster.add_tokens(&self.tokens).await
    }

    /// Lets the running clients of the backup's cluster change to this one.
    pub(super) async fn name_predecessor<C: Cluster>(&self, cluster: &C) -> Result<(), C::Error> {
        match &self.predecessor {
            Some(id) => cluster.set(ClusterSettings::PREDECESSOR, id).await,
            None => Ok(()),
        }
    }

    async fn set<C: Cluster>(&self, cluster: &C, is_due: fn(&str) -> bool) -> Result<(), C::Error> {
        for (name, value) in self.settings.iter().filter(|(name, _)| is_due(name)) {
            cluster.set(name, value).await?;
        }
        Ok(())
    }
}

/// Returns the settings to restore: the feature delay, and the certificates that this backup or a
/// later one denies. The feature switches and N are left out, since they depend on the nodes. A
/// certificate can be allowed again, so the denials of earlier backups do not count.
fn settings(all: &[&Manifest], backup: &Manifest) -> BTreeMap<String, String> {
    let since = all.iter().skip_while(|other| other.name != backup.name);
    let denials = since
        .flat_map(|other| &other.catalog.settings)
        .filter(|(name, _)| name.starts_with(CERTIFICATE));
    let delay = backup
        .catalog
        .settings
        .get_key_value(ClusterSettings::FEATURE_DELAY);

    denials
        .chain(delay)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Returns the tokens that have not expired, as revoked if any backup knows them so. That may be one
/// of another cluster, into which they were restored.
fn tokens(all: &[&Manifest], backup: &Manifest, now_s: u64) -> Vec<String> {
    let mut revoked = BTreeSet::new();
    for Manifest { catalog, .. } in all {
        revoked.extend(catalog.revoked_tokens.iter().map(String::as_str));
        revoked.extend(
            records(catalog).filter_map(|[id, _, hash, _]| (hash == REVOKED).then_some(id)),
        );
    }

    let mut tokens = Vec::new();
    for [id, expires_s, hash, identity] in records(&backup.catalog) {
        if expires_s.parse().is_ok_and(|end_s: u64| end_s > now_s) {
            let hash = if revoked.contains(id) { REVOKED } else { hash };
            tokens.push([id, expires_s, hash, identity].join(" "));
        }
    }
    tokens
}

/// Returns the id, expiry, hash and identity of each token.
fn records(catalog: &Catalog) -> impl Iterator<Item = [&str; 4]> {
    let lines = catalog.tokens.iter().flatten();
    lines.filter_map(|line| Vec::from_iter(line.splitn(4, ' ')).try_into().ok())
}
