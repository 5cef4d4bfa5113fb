//! Marks keyspaces as being restored, so that a restore can be continued or notice interference.
//!
//! A *claim* names the backup, the options and the run of a restore. The cluster stores one for
//! each keyspace until the restore has ended, or the keyspace is dropped or cleared. So a restore
//! can be continued from any machine, but not after another restore, a drop or a clear.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use super::RestoreOptions;
use crate::{Cluster, Error, Mode, Repository};

/// Number of claims that are read or written at the same time.
const AT_ONCE: usize = 16;

/// Claims, by the names of their keyspaces in the cluster.
pub(super) type Claims = BTreeMap<String, Claim>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) backup: String,
    /// A hash of the keyspaces and the mode that were asked for.
    request: u64,
    /// The mode in which this keyspace is written.
    pub(super) mode: Mode,
    /// A random number that tells this start of the command from others.
    run: u32,
}

impl Claim {
    pub(super) fn new(options: &RestoreOptions, backup: &str, mode: Mode) -> Self {
        Self {
            backup: backup.to_owned(),
            request: request(options),
            mode,
            run: options.random,
        }
    }

    /// Names the backup and the mode, in ASCII.
    fn describe(&self) -> String {
        format!(
            "{} from backup {}",
            self.mode.name(),
            self.backup.escape_default()
        )
    }
}

fn request(options: &RestoreOptions) -> u64 {
    let keyspaces = BTreeSet::from_iter(&options.keyspaces);
    xxh3_64(json!([keyspaces, options.mode]).to_string().as_bytes())
}

/// Returns the claims of the restore that these options continue, and warns of the others.
pub(super) async fn continued<C: Cluster>(
    cluster: &C,
    repository: &Repository,
    options: &RestoreOptions,
) -> Result<Claims, C::Error> {
    let mut names: BTreeSet<String> = options
        .keyspaces
        .iter()
        .map(|(_, name)| name.clone())
        .collect();
    if names.is_empty() {
        names.extend(
            repository
                .complete()
                .flat_map(|(_, manifest)| manifest.usage().into_keys()),
        );
    }

    let request = request(options);
    let mut backup = options.backup.clone();
    let mut claims = read(cluster, &names).await?;
    claims.retain(|keyspace, claim| {
        // Unless a backup is named, the first claim with these options decides which it is.
        let is_own = !options.anew
            && claim.request == request
            && *backup.get_or_insert_with(|| claim.backup.clone()) == claim.backup;
        if !is_own {
            cluster.tell(&format!(
                "warning: keyspace {keyspace:?} has an unfinished restore ({}), which this one does not continue",
                claim.describe()
            ));
        }
        is_own
    });
    Ok(claims)
}

/// Stores these claims in the cluster, in place of any others.
pub(super) async fn take<C: Cluster>(cluster: &C, claims: &Claims) -> Result<(), C::Error> {
    let calls = stream::iter(claims).map(|(keyspace, claim)| async move {
        cluster
            .set_claim(keyspace, &json!(claim).to_string(), &claim.describe())
            .await
    });
    calls.buffered(AT_ONCE).try_collect().await
}

/// Fails unless the cluster still has these claims.
pub(super) async fn check<C: Cluster>(cluster: &C, own: &Claims) -> Result<(), C::Error> {
    let found = read(cluster, own.keys()).await?;
    let Some(keyspace) = own
        .keys()
        .find(|keyspace| found.get(*keyspace) != own.get(*keyspace))
    else {
        return Ok(());
    };

    let cause = match found.get(keyspace) {
        Some(other) => format!("another restore has taken it over ({})", other.describe()),
        None => "it was dropped or cleared, or another command has ended the restore".to_owned(),
    };
    Err(Error::Disturbed(format!("keyspace {keyspace:?} is not restored: {cause}")).into())
}

/// Removes the claims on these keyspaces, and records `event`.
pub(super) async fn end<'a, C: Cluster>(
    cluster: &C,
    keyspaces: impl IntoIterator<Item = &'a String>,
    event: &str,
) -> Result<(), C::Error> {
    let calls = stream::iter(keyspaces).map(|keyspace| cluster.set_claim(keyspace, "", event));
    calls.buffered(AT_ONCE).try_collect().await
}

/// Ends the unfinished restores of these keyspaces, which keep what they have.
///
/// # Errors
/// Those of the cluster.
pub async fn abandon<C: Cluster>(
    cluster: &C,
    keyspaces: &BTreeSet<String>,
) -> Result<(), C::Error> {
    end(cluster, keyspaces, "abandoned").await
}

async fn read<'a, C: Cluster>(
    cluster: &C,
    keyspaces: impl IntoIterator<Item = &'a String>,
) -> Result<Claims, C::Error> {
    let calls = stream::iter(keyspaces)
        .map(|keyspace| async move { (keyspace, cluster.claim(keyspace).await) });
    let mut answers = calls.buffered(AT_ONCE);

    let mut claims = Claims::new();
    while let Some((keyspace, text)) = answers.next().await {
        // A keyspace without a claim has the empty text, which does not parse.
        if let Ok(claim) = serde_json::from_str(&text?) {
            claims.insert(keyspace.clone(), claim);
        }
    }
    Ok(claims)
}
