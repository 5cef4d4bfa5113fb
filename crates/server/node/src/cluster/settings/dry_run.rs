//! Tries a command without an effect, so that a refusal comes before its first change.
//!
//! The catalog decides each name by itself, and cannot take a change back. So the changes are first
//! applied to copies of this node's entries, each to the result of those before it.
//!
//! Invariant: a failed precondition refuses a command only after this node has caught up with the
//! catalog of the other members.

use std::collections::BTreeMap;

use dynamokv_security::serial_number;
use dynamokv_storage::Keyspace;

use super::error::{CommandError, invalid};
use super::keyspace_entry::settings_in;
use super::names::Name;
use super::rules::{self, Assumed, Change};
use super::tokens::unknown;
use super::{Metadata, majority_loss, token_commands};
use crate::base::Base;
use crate::cluster::catalog::{Entry, fetch};
use crate::local::admin_error::AdminError;

/// What a command does, if this node's copy of the catalog is current.
#[derive(Default)]
pub(super) struct DryRun<'a> {
    /// The changes in the order in which they are to be decided.
    pub(super) steps: Vec<Step<'a>>,
    /// What they make of the entries that they name.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The first precondition that fails.
    refusal: Option<AdminError>,
    /// The keyspaces whose creation is withdrawn if they have keys.
    must_be_empty: Vec<Keyspace>,
}

/// A change, with its name as the catalog has it.
pub(super) struct Step<'a> {
    pub(super) name: String,
    pub(super) value: Option<&'a str>,
}

impl<'a> DryRun<'a> {
    /// Fails if a change is invalid.
    pub(super) fn of(
        base: &Base,
        metadata: &Metadata,
        changes: &[Change<'a>],
    ) -> Result<Self, AdminError> {
        // Cluster settings come first, since they limit the quorums of the command's keyspaces.
        let mut changes = changes.to_vec();
        changes.sort_by_key(|change| !matches!(Name::of(change.name), Name::Setting(_)));

        let mut run = Self::default();
        let mut assumed = Assumed::default();
        let mut entries = BTreeMap::new();
        for change in changes {
            let name = canonical(change.name)?;
            let value = change.value;
            let entry = entries
                .entry(name.clone())
                .or_insert_with(|| metadata.catalog.entry(&name));
            let was_created = is_created(entry);

            match rules::next(base, &assumed, change, entry) {
                Ok(Some(next)) => {
                    entry.rank = next.rank;
                    entry.value = next.value;
                }
                Ok(None) => {}
                Err(error @ AdminError::InvalidArgument(_)) => return Err(error),
                Err(error) => run.refuse(error),
            }

            match Name::of(&name) {
                Name::Setting(_) => assumed.settings.push(change),
                Name::Keyspace(keyspace) => {
                    assumed.keyspaces += isize::from(is_created(entry)) - isize::from(was_created);
                    // A pending keyspace opens only if it is empty. The rank of its entry is its
                    // incarnation.
                    if settings_in(entry).is_some_and(|settings| settings.pending) {
                        let keyspace = Keyspace::new(keyspace).map_err(invalid)?;
                        run.must_be_empty.push(keyspace.in_incarnation(entry.rank));
                    }
                }
                Name::Token(id) if token_commands::find(metadata, id).is_none() => {
                    run.refuse(unknown(id));
                }
                // An operator can accept the loss of linearizable keys only if one is reported.
                Name::Loss => {
                    if let Err(error) = majority_loss::check_reported(metadata) {
                        run.refuse(error);
                    }
                }
                _ => {}
            }
            run.steps.push(Step { name, value });
        }
        Ok(Self { entries, ..run })
    }

    fn refuse(&mut self, error: AdminError) {
        self.refusal.get_or_insert(error);
    }
}

/// Returns why one of the changes will be refused; `None` also if this node cannot tell. `has_keys`
/// searches the cluster.
pub(crate) async fn refusal<F: Future<Output = bool>>(
    base: &Base,
    metadata: &Metadata,
    changes: &[Change<'_>],
    has_keys: impl Fn(Keyspace) -> F,
) -> Option<AdminError> {
    // Try this node's own copy first, so that most commands need no message to other members. An
    // invalid command is refused later, when it is carried out.
    let first = DryRun::of(base, metadata, changes).ok()?;
    let is_in_doubt = first.refusal.is_some() || !first.must_be_empty.is_empty();
    if !is_in_doubt || !fetch::catch_up(base, &metadata.catalog).await {
        return None;
    }

    let run = DryRun::of(base, metadata, changes).ok()?;
    if run.refusal.is_some() {
        return run.refusal;
    }
    for keyspace in run.must_be_empty {
        // An incarnation that the command itself begins has no keys.
        if base.keyspaces.present(&keyspace) == keyspace && has_keys(keyspace.clone()).await {
            let keyspace = keyspace.as_str().to_owned();
            return Some(CommandError::CreationWithdrawn { keyspace }.into());
        }
    }
    None
}

/// Returns a name as the catalog has it.
fn canonical(name: &str) -> Result<String, AdminError> {
    match Name::of(name) {
        Name::Certificate(text) => {
            Ok(Name::Certificate(&serial_number(text).map_err(invalid)?).to_string())
        }
        _ => Ok(name.to_owned()),
    }
}

fn is_created(keyspace: &Entry) -> bool {
    settings_in(keyspace).is_some_and(|settings| settings.dropped.is_none())
}
