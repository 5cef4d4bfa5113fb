//! Shows and changes cluster settings and keyspaces for operators. Keyspaces, late keys and denied
//! certificates all appear as settings with a name and a value. `cluster::settings` has the rules.
//!
//! A *switch* is a setting that turns a feature on. An *incarnation* is one life of a keyspace,
//! until it is cleared. *Late keys* were set aside when their keyspace was created or restored. The
//! *catalog* holds the keyspaces and settings that the members have agreed on.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_api::{ClusterSettings, KeyspaceSettings};
use dynamokv_gossip::Gossip;
use dynamokv_rpc::pb;
use dynamokv_storage::Keyspace;
use tokio::time::{Instant, timeout};

use super::admin_format::names;
use crate::base::gossiped_settings::GossipedSettings;
use crate::cluster::migration;
use crate::cluster::migration::switches::SWITCHES;
use crate::cluster::settings::definitions::{DEFINITIONS, Definition, Kind};
use crate::cluster::settings::names::{self, DENIED, Name, ON};
use crate::cluster::settings::rules::Change;
use crate::cluster::settings::{COMMAND_WAIT, commands, dry_run};
use crate::local::admin_error::AdminError;
use crate::requests::data_path::DataPath;
use crate::requests::keys;

const WAIT_MAX: Duration = Duration::from_secs(600);

/// Returns how long a command may wait for other members.
pub(super) fn wait(wait_ms: u32) -> Duration {
    match wait_ms {
        0 => COMMAND_WAIT,
        ms => WAIT_MAX.min(Duration::from_millis(ms.into())),
    }
}

pub(super) fn changes_in(request: &[pb::SettingChange]) -> Vec<Change<'_>> {
    let changes = request.iter().map(|change| Change {
        name: &change.name,
        value: change.value.as_deref(),
    });
    changes.collect()
}

pub(super) async fn change(
    core: &DataPath,
    request: pb::ChangeSettingsRequest,
) -> Result<pb::SettingsResponse, AdminError> {
    if request.changes.is_empty() {
        return Err(AdminError::InvalidArgument("changes: is empty".to_owned()));
    }

    let changes = changes_in(&request.changes);

    // Several changes get a dry run first, so that the refusal of one does not leave the others
    // applied.
    let mut within = wait(request.wait_ms);
    if changes.len() > 1 {
        let began = Instant::now();
        let has_keys = |keyspace| keys::finds_any(core, keyspace);
        let refusal = Box::pin(dry_run::refusal(core, &core.metadata, &changes, has_keys));
        if let Ok(Some(refusal)) = timeout(within / 2, refusal).await {
            return Err(refusal);
        }
        within = within.saturating_sub(began.elapsed());
    }
    let mut changed = commands::change(core, &core.metadata, &changes, within).await?;

    let named: BTreeSet<&str> = changes
        .iter()
        .filter_map(|change| KeyspaceSettings::keyspace_of(change.name))
        .collect();
    let mut response = show(core, |keyspace| {
        !request.without_other_keyspaces || named.contains(keyspace)
    });
    for setting in &mut response.settings {
        setting.replaced = changed.replaced.remove(&setting.name);
    }

    response.lacking = names(changed.lacking);
    Ok(response)
}

/// Returns the cluster settings that this node applies, with some of the keyspaces.
pub(super) fn show(core: &DataPath, is_wanted: impl Fn(&str) -> bool) -> pb::SettingsResponse {
    let metadata = &core.metadata;
    let gossip = core.cluster.gossip();
    let (record, mut settings) = gossip.with(|gossip| (gossip.settings(), of_cluster(gossip)));

    let table = core.keyspaces.table();
    for (keyspace, of) in table
        .created()
        .filter(|(keyspace, _)| is_wanted(keyspace.as_str()))
    {
        let name = keyspace.as_str();
        // The members that a creation or a drop in progress waits for.
        let mut waits_for = if of.pending {
            metadata.creation_waits_for(core, name)
        } else {
            Vec::new()
        };
        if of.pending || of.dropped.is_some() {
            waits_for.extend(migration::waits_for(core, metadata));
        }

        let meaning = "settings of a keyspace: see `dynamokv keyspace`";
        let setting = pb::ClusterSetting {
            unaware: names(waits_for),
            // Some settings are left out of this value, and get entries of their own below.
            ..set(Name::Keyspace(name), of.split().0, meaning)
        };
        settings.push(with_usage(core, keyspace, setting));

        for (listed, value) in of.listed_apart(name) {
            let meaning = "one setting of a keyspace: see `dynamokv keyspace`";
            settings.push(set(listed, value, meaning));
        }
    }

    for late in table.late().filter(|late| is_wanted(late.as_str())) {
        let name = format!("{}{late}", names::LATE_KEYS);
        let meaning = "keys written on members that missed the creation of the keyspace: see \
            `dynamokv keyspace discard`";
        settings.push(with_usage(core, &late, set(name, "kept", meaning)));
    }

    let denied = metadata.denied();
    settings.extend(denied.iter().map(|serial| {
        set(
            Name::Certificate(serial),
            DENIED,
            "a denied certificate, which no caller can authenticate with",
        )
    }));
    settings.sort_by(|one, other| one.name.cmp(&other.name));

    // Changes are counted both in the catalog, and in the record that gossip carries.
    let (commands, writer) = metadata.catalog.version();
    let writer = writer.or((record.version() > 0).then(|| record.writer()));
    pb::SettingsResponse {
        version: record.version() + commands,
        writer: writer.map(|writer| writer.to_string()).unwrap_or_default(),
        settings,
        lacking: Vec::new(),
        waits_for: names(metadata.catalog.waits_for()),
    }
}

/// Adds the number of an incarnation, and its size if that is counted.
fn with_usage(
    core: &DataPath,
    keyspace: &Keyspace,
    setting: pb::ClusterSetting,
) -> pb::ClusterSetting {
    let usage = core.metadata.quotas.usage(keyspace);
    pb::ClusterSetting {
        incarnation: keyspace.incarnation(),
        keys: usage.map(|usage| usage.keys.unsigned_abs()),
        bytes: usage.map(|usage| usage.bytes.unsigned_abs()),
        ..setting
    }
}

/// Returns the settings that are not those of keyspaces.
fn of_cluster(gossip: &Gossip) -> Vec<pb::ClusterSetting> {
    let record = gossip.settings();

    let defined = DEFINITIONS.iter().map(|definition| {
        let name = definition.name;
        let default = match (definition.kind, gossip.ring_state()) {
            (Kind::Replicas, Some(ring_state)) => ring_state.current.replicas.to_string(),
            _ => definition.default.to_owned(),
        };
        let mut setting = set(
            name,
            record.get(name).unwrap_or(&default),
            definition.meaning,
        );
        setting.set = record.get(name).is_some();
        if definition.kind == Kind::Switch {
            setting.unaware = names(gossip.unaware_of(name));
        }
        setting
    });

    let earlier =
        SWITCHES.map(|name| set(name, ON, "on: a switch of an earlier release; always on"));

    // Settings that this release does not know are shown too, without a meaning.
    let is_shown_elsewhere = |name: &str| {
        Definition::of(name).is_some()
            || SWITCHES.contains(&name)
            || KeyspaceSettings::keyspace_of(name).is_some()
            || name == ClusterSettings::HAS_LINEARIZABLE
    };
    let others = record.iter().filter(|(name, _)| !is_shown_elsewhere(name));
    let others = others.map(|(name, value)| set(name, value, ""));

    defined.chain(earlier).chain(others).collect()
}

/// Returns the entry of a setting that has a value.
fn set(name: impl ToString, value: impl ToString, meaning: &str) -> pb::ClusterSetting {
    pb::ClusterSetting {
        name: name.to_string(),
        value: value.to_string(),
        set: true,
        meaning: meaning.to_owned(),
        ..pb::ClusterSetting::default()
    }
}
