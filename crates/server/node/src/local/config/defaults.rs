//! Defaults that come from the environment of a process: its machine, its systemd unit, and the
//! member that it replaces.
//!
//! The packaged systemd unit has two state directories: one for a member of a cluster, and one for
//! a single node. The *origin* of a setting is where its value came from: the default, a file, the
//! environment or a flag.

use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

use dynamokv_ring::Member;
use dynamokv_settings::{Loaded, Origin};
use dynamokv_storage::{DirectoryKind, Family, open_directory_read_only};

use crate::local::audience::Audience;
use crate::{ConfigError, EngineKind, NodeConfig};

/// A file that marks the store in a directory of the unit as outdated. The node must not return to
/// it when the disk of `data-dir` is missing.
const SUPERSEDED: &str = "superseded";

/// What the origins of the settings tell, beyond their values.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Derived {
    is_zone_unset: bool,
    is_weight_unset: bool,
    /// The details of the problem that the unit's directory has a store, and `data-dir` names
    /// another.
    pub(crate) misplaced: Option<String>,
    pub(crate) audience: Audience,
}

impl NodeConfig {
    /// Derives the defaults of a node that is a process of its own.
    ///
    /// # Errors
    /// The packaged single node is to become a member, which would start without its keys.
    #[doc(hidden)]
    pub fn derive_defaults(loaded: &mut Loaded<Self>) -> Result<(), ConfigError> {
        Self::grow_caches(loaded);
        loaded.settings.derived.is_zone_unset = *loaded.origin("zone") == Origin::Default;
        loaded.settings.derived.is_weight_unset = *loaded.origin("weight") == Origin::Default;

        if let Some(unit) = Unit::find() {
            unit.choose_data_dir(loaded);
            unit.refuse_to_leave_keys(&loaded.settings)?;
            if let Some(original) = original_certificate(&loaded.settings) {
                loaded.settings.tls_cert = Some(original);
            }
        }

        // Hard links need the same mount, which only a directory within the data directory is sure
        // of.
        let config = &mut loaded.settings;
        if config.snapshot_dir.is_none() && config.engine != EngineKind::Memory {
            config.snapshot_dir = Some(config.data_dir.join("snapshots"));
        }
        Ok(())
    }

    /// Returns whether a replacement takes anything from the member that it replaces.
    pub(crate) fn inherits(&self) -> bool {
        self.derived.is_zone_unset || self.derived.is_weight_unset
    }

    /// Returns `dead` with the zone and weight that this node has as its replacement.
    #[doc(hidden)]
    pub fn in_place_of(&self, mut dead: Member) -> Member {
        if !self.derived.is_zone_unset {
            dead = dead.with_zone(self.zone.as_str());
        }
        if !self.derived.is_weight_unset {
            dead = dead.with_weight(self.weight);
        }
        dead
    }
}

/// The state directories of `deploy/systemd/dynamokv.service`.
struct Unit {
    member: PathBuf,
    single: PathBuf,
}

impl Unit {
    /// Returns `None` under any other unit, whose directories may have other purposes.
    fn find() -> Option<Self> {
        let directories = env::var_os("STATE_DIRECTORY")?;
        let named =
            |name| env::split_paths(&directories).find(|directory| directory.ends_with(name));
        Some(Self {
            member: named("dynamokv")?,
            single: named("dynamokv-single")?,
        })
    }

    /// Makes the unit's directory the default, which `data-dir` in the settings file overrides. The
    /// node still stays in the unit's directory while that has the newer data, since it would
    /// otherwise start empty or outdated.
    fn choose_data_dir(&self, loaded: &mut Loaded<NodeConfig>) {
        let given = loaded.settings.data_dir.clone();
        let (found, configured) = match loaded.origin("data-dir") {
            Origin::Default => (self.member.clone(), None),
            Origin::File { .. } => (self.member.clone(), Some(given)),
            // The variable comes from `single.env`.
            Origin::Environment { .. } if given == self.single => {
                let in_file = loaded.overridden.remove("data-dir");
                (
                    self.single.clone(),
                    in_file.and_then(|path| path.try_into().ok()),
                )
            }
            _ => return,
        };
        let configured = configured.unwrap_or_else(|| found.clone());

        let config = &mut loaded.settings;
        config.data_dir.clone_from(&configured);

        // If the mark cannot be changed, the node cannot write to that directory anyway.
        let mark = found.join(SUPERSEDED);
        if DirectoryKind::of(&found).is_none() || is_same_directory(&found, &configured) {
            let _ = fs::remove_file(mark);
            return;
        }

        let old = found.display();
        let new = configured.display();
        let stays = !mark.exists() && last_write(&found) > last_write(&configured);
        config.derived.misplaced = Some(if stays {
            config.data_dir.clone_from(&found);
            format!("the node uses {old}, because {new} has older data or none")
        } else {
            let _ = fs::write(mark, "");
            format!("the node uses {new}, and {old} has an unused copy")
        });
    }

    /// Refuses the first start as a member while the single node has keys. The cluster would answer
    /// at the same address, and lack them.
    fn refuse_to_leave_keys(&self, config: &NodeConfig) -> Result<(), ConfigError> {
        let is_new_member =
            !config.seeds.is_empty() && DirectoryKind::of(&config.data_dir).is_none();
        if !is_new_member || !has_keys(&self.single) {
            return Ok(());
        }

        let directory = self.single.display();
        let reason = format!(
            "would start this node empty, but it has keys as a single node. To keep them, start it \
             with its earlier settings, run `systemctl start dynamokv-backup`, and restore that \
             backup into the cluster. In any case, then set its directory aside: `systemctl stop \
             dynamokv && mv {directory} {directory}.old`"
        );
        Err(ConfigError::new("seeds", reason))
    }
}

/// Returns whether `directory` has a store with keys. One that cannot be read may have some.
fn has_keys(directory: &Path) -> bool {
    let is_empty = || {
        let engine = open_directory_read_only(directory)?;
        // An engine that is opened read-only lists only the column families that have records.
        if !engine.families().contains(&Family::OBJECTS) {
            return Ok(true);
        }

        let snapshot = engine.snapshot();
        let mut records = snapshot.range(&Family::OBJECTS, (Unbounded, Unbounded))?;
        Ok::<_, dynamokv_storage::Error>(records.next().is_none())
    };
    DirectoryKind::of(directory).is_some() && !is_empty().unwrap_or(false)
}

/// Returns when a file of the store in `directory` last changed; `None` if there is no store.
fn last_write(directory: &Path) -> Option<SystemTime> {
    DirectoryKind::of(directory)?;
    let entries = fs::read_dir(directory).ok()?;
    let files = entries
        .filter_map(|entry| entry.ok()?.metadata().ok())
        .filter(fs::Metadata::is_file);
    let latest = files.filter_map(|file| file.modified().ok()).max();
    Some(latest.unwrap_or(SystemTime::UNIX_EPOCH))
}

/// Compares inodes, and so sees through symbolic links and bind mounts.
#[cfg(unix)]
fn is_same_directory(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let inode = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    inode(one) == inode(other)
}

#[cfg(not(unix))]
fn is_same_directory(one: &Path, other: &Path) -> bool {
    one == other
}

/// Returns the certificate of which `LoadCredential=` has passed a copy, if the node can read the
/// originals of all credentials. A copy never changes, so a renewal would need a restart.
fn original_certificate(config: &NodeConfig) -> Option<PathBuf> {
    let copies = PathBuf::from(env::var_os("CREDENTIALS_DIRECTORY")?);
    let originals = PathBuf::from(env::var_os("CONFIGURATION_DIRECTORY")?);
    let name = config.tls_cert.as_ref()?.strip_prefix(&copies).ok()?;

    for copy in fs::read_dir(&copies).ok()? {
        let copy = copy.ok()?;
        if fs::read(copy.path()).ok()? != fs::read(originals.join(copy.file_name())).ok()? {
            return None;
        }
    }

    // A key that is named by itself would stay a copy, and not match a renewed certificate.
    config.tls_key.is_none().then(|| originals.join(name))
}
