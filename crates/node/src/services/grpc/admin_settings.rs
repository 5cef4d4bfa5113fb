//! Shows and changes cluster settings and keyspaces for operators.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dynamokv_gossip::{
    ClusterSettings, Definition, Feature, Gossip, KEY_PURGED, KEY_SETTINGS, KeyspaceDrops,
    KeyspaceSettings,
};
use dynamokv_rpc::{AdminError, pb};
use parking_lot::Mutex;

use super::admin_format::names;
use crate::cluster::settings::names::{DENIED, Name};
use crate::cluster::settings::{ORDER_WAIT, orders};
use crate::requests::data_path::DataPath;

const WAIT_MAX: Duration = Duration::from_secs(600);
/// So many fit into a record.
const PENDING_SHOWN_MAX: usize = 40;
const RECENT_DROPS_MAX: usize = 32;

/// The last drops that this node has confirmed, each with the version in its response.
#[derive(Default)]
pub(crate) struct RecentDrops(Mutex<VecDeque<(String, u64)>>);

impl RecentDrops {
    fn add(&self, keyspace: &str, version: u64) {
        let mut drops = self.0.lock();
        drops.push_back((keyspace.to_owned(), version));
        if drops.len() > RECENT_DROPS_MAX {
            drops.pop_front();
        }
    }
}

/// Returns what a node without the catalog would gossip about its drops and creations. The command
/// line follows these, also that of earlier releases.
pub(super) fn progress(core: &DataPath, drops: &RecentDrops) -> Vec<(String, String)> {
    if !core.metadata.catalog.is_on() {
        return Vec::new();
    }
    let table = core.keyspaces.table();
    let record = core.cluster.gossip().with(|gossip| gossip.settings());
    let pending = table
        .created()
        .filter(|(_, settings)| settings.pending)
        .take(PENDING_SHOWN_MAX);
    let pending = pending.map(|(keyspace, _)| {
        (
            KeyspaceSettings::name_of(keyspace.as_str()),
            "pending".to_owned(),
        )
    });
    let values = record
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let record = ClusterSettings::new(
        record.version(),
        record.writer(),
        values.chain(pending).collect(),
    );
    let drops: KeyspaceDrops = drops.0.lock().iter().cloned().collect();
    vec![
        (KEY_SETTINGS.to_owned(), record.to_string()),
        (KEY_PURGED.to_owned(), drops.to_string()),
    ]
}

/// Returns how long an order may wait for other members.
pub(super) fn wait(wait_ms: u32) -> Duration {
    match wait_ms {
        0 => ORDER_WAIT,
        ms => WAIT_MAX.min(Duration::from_millis(ms.into())),
    }
}

pub(super) async fn change(
    core: &DataPath,
    drops: &RecentDrops,
    request: pb::ChangeSettingsRequest,
) -> Result<pb::SettingsResponse, AdminError> {
    if request.changes.is_empty() {
        return Err(AdminError::InvalidArgument("changes: is empty".to_owned()));
    }
    let changes = request.changes.iter();
    let changes: Vec<_> = changes
        .map(|change| (change.name.as_str(), change.value.as_deref()))
        .collect();
    let mut changed = orders::change(core, &core.metadata, &changes, wait(request.wait_ms)).await?;
    let named = changes
        .iter()
        .filter_map(|(name, value)| Some((KeyspaceSettings::keyspace_of(name)?, *value)));
    let named: BTreeMap<_, _> = named.collect();
    let mut response = show(core, |keyspace| {
        !request.without_other_keyspaces || named.contains_key(keyspace)
    });
    for setting in &mut response.settings {
        setting.replaced = changed.replaced.remove(&setting.name);
    }
    for (keyspace, value) in named {
        if value == Some(KeyspaceSettings::DROP) && core.metadata.catalog.is_on() {
            drops.add(keyspace, response.version);
        }
    }
    response.lacking = names(changed.lacking);
    Ok(response)
}

/// Returns the cluster settings that this node applies, with some of the keyspaces.
pub(super) fn show(core: &DataPath, is_wanted: impl Fn(&str) -> bool) -> pb::SettingsResponse {
    let metadata = &core.metadata;
    let gossip = core.cluster.gossip();
    let (record, mut settings) = gossip.with(|gossip| (gossip.settings(), of_cluster(gossip)));
    let has_catalog = record.is_on(Feature::Catalog);
    let table = core.keyspaces.table();
    for (keyspace, of) in table
        .created()
        .filter(|(keyspace, _)| is_wanted(keyspace.as_str()))
    {
        let name = keyspace.as_str();
        let waits_for = match of.dropped {
            Some(number) => gossip.with(|gossip| gossip.drop_waits_for(name, number)),
            None if of.pending && has_catalog => metadata.creation_waits_for(name),
            None if of.pending => gossip.with(|gossip| gossip.creation_waits_for()),
            None => Vec::new(),
        };
        let usage = metadata.quotas.usage(keyspace);
        settings.push(pb::ClusterSetting {
            unaware: names(waits_for),
            incarnation: keyspace.incarnation(),
            keys: usage.map(|usage| usage.keys.unsigned_abs()),
            bytes: usage.map(|usage| usage.bytes.unsigned_abs()),
            ..set(
                Name::Keyspace(name),
                of,
                "settings of a keyspace: see `dynamokv keyspace`",
            )
        });
    }
    let denied = metadata.denied();
    settings.extend(denied.iter().map(|serial| {
        set(
            Name::Certificate(serial),
            DENIED,
            "a certificate that identifies no caller",
        )
    }));
    settings.sort_by(|one, other| one.name.cmp(&other.name));
    let (orders, writer) = metadata.catalog.version();
    let writer = writer.or((record.version() > 0).then(|| record.writer()));
    pb::SettingsResponse {
        version: record.version() + orders,
        writer: writer.map(|writer| writer.to_string()).unwrap_or_default(),
        settings,
        lacking: Vec::new(),
        waits_for: names(metadata.catalog.waits_for()),
    }
}

/// Returns the settings that are not those of keyspaces.
fn of_cluster(gossip: &Gossip) -> Vec<pb::ClusterSetting> {
    let record = gossip.settings();
    let known = Definition::KNOWN.iter().map(
        |&Definition {
             name,
             feature,
             default,
             meaning,
         }| {
            let default = match (feature, gossip.facts()) {
                (Some(Feature::Replicas), Some(facts)) => facts.current.replicas.to_string(),
                _ => default.to_owned(),
            };
            // The catalog admits only members that support everything before it.
            let is_proven = |feature| feature <= Feature::Catalog && record.is_on(Feature::Catalog);
            let off = feature.filter(|feature| !record.is_on(*feature) && !is_proven(*feature));
            pb::ClusterSetting {
                set: record.get(name).is_some(),
                unaware: off.map_or_else(Vec::new, |feature| names(gossip.unaware_of(feature))),
                ..set(name, record.get(name).unwrap_or(&default), meaning)
            }
        },
    );
    let others = record.iter().filter_map(|(name, value)| match name {
        ClusterSettings::LAST_DROP => Some(set(
            name,
            value,
            "version that ordered the last finished drop of a keyspace",
        )),
        ClusterSettings::HAS_LINEARIZABLE => None,
        _ if Definition::KNOWN.iter().any(|known| known.name == name) => None,
        // Those of a later release.
        _ if KeyspaceSettings::keyspace_of(name).is_some()
            && value.parse::<KeyspaceSettings>().is_ok() =>
        {
            None
        }
        _ => Some(set(name, value, "")),
    });
    known.chain(others).collect()
}

fn set(name: impl ToString, value: impl ToString, meaning: &str) -> pb::ClusterSetting {
    pb::ClusterSetting {
        name: name.to_string(),
        value: value.to_string(),
        set: true,
        meaning: meaning.to_owned(),
        ..pb::ClusterSetting::default()
    }
}
