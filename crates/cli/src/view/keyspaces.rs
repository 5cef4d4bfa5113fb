//! The output of `dynamokv keyspace`: keyspaces and their settings.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use dynamokv::api::{KeyspaceSettings, ZoneQuorum};
use dynamokv_rpc::pb::{Member, SettingsResponse};
use serde::Serialize;

use super::{bytes, counted, exact_span, names_of};
use crate::escape;
use crate::output::{Ink, Tone, View, lines};

/// Keyspaces, ascending by name.
#[derive(Debug, Serialize)]
pub(crate) struct Keyspaces {
    keyspaces: Vec<Keyspace>,
    /// Whether the size of each one is known.
    #[serde(skip)]
    has_sizes: bool,
}

/// One keyspace. A setting that is `None` has the default of the nodes.
#[derive(Debug, Default, Serialize)]
struct Keyspace {
    name: String,
    /// Whether it was created; otherwise it only has data.
    created: bool,
    /// How often it was dropped or cleared; `None` if it was not created.
    incarnation: Option<u64>,
    ttl_s: Option<u64>,
    ttl_max_s: Option<u64>,
    crdt_ttl_s: Option<u64>,
    read_quorum: Option<u32>,
    write_quorum: Option<u32>,
    /// R, if it has a name instead of a number.
    read_quorum_name: Option<&'static str>,
    /// W, likewise.
    write_quorum_name: Option<&'static str>,
    strict: bool,
    last_writer: bool,
    linearizable: bool,
    non_atomic: bool,
    non_exclusive_nx: bool,
    redis_siblings: bool,
    /// Whether the keyspace is being created.
    pending: bool,
    value_bytes_max: Option<u64>,
    keys_max: Option<u64>,
    bytes_max: Option<u64>,
    requests_per_second: Option<u64>,
    /// Keys of one copy, if they were asked for or the nodes count them for a quota.
    keys: Option<u64>,
    /// Their bytes.
    bytes: Option<u64>,
    /// Whether both are estimates.
    estimated: bool,
    /// Number of the drop, if the keyspace is being dropped.
    dropped: Option<u64>,
    /// Members that the drop or the creation waits for.
    waits_for: Vec<String>,
    #[serde(skip)]
    waits_for_names: String,
}

impl Keyspaces {
    /// Takes the keyspaces from the cluster settings. One whose settings are of a later release,
    /// and cannot be parsed, is left out.
    pub(crate) fn new(answer: SettingsResponse, members: &[Member]) -> Self {
        let listed = answer.settings.iter().map(|of| (&*of.name, &*of.value));
        let listed = BTreeMap::from_iter(listed);
        let value_of = |name: &str| listed.get(name).copied();

        let shown = answer.settings.iter().filter_map(|setting| {
            let name = KeyspaceSettings::keyspace_of(&setting.name)?;
            let settings = KeyspaceSettings::from_listing(name, &setting.value, value_of).ok()?;

            Some(Keyspace {
                name: name.to_owned(),
                created: true,
                incarnation: Some(setting.incarnation),
                estimated: false,
                ttl_s: settings.ttl_s,
                ttl_max_s: settings.ttl_max_s.map(Into::into),
                crdt_ttl_s: settings.crdt_ttl_s,
                keys_max: settings.keys_max.map(Into::into),
                bytes_max: settings.bytes_max.map(Into::into),
                requests_per_second: settings.requests_per_second.map(Into::into),
                keys: setting.keys,
                bytes: setting.bytes,
                read_quorum: settings.read_copies().map(Into::into),
                write_quorum: settings.write_copies().map(Into::into),
                read_quorum_name: settings.read_zones().map(ZoneQuorum::as_str),
                write_quorum_name: settings.write_zones().map(ZoneQuorum::as_str),
                strict: settings.strict,
                last_writer: settings.last_writer,
                linearizable: settings.linearizable,
                non_atomic: settings.non_atomic,
                non_exclusive_nx: settings.non_exclusive_nx,
                redis_siblings: settings.redis_siblings,
                pending: settings.pending,
                value_bytes_max: settings.value_bytes_max,
                dropped: settings.dropped,
                waits_for_names: names_of(members, &setting.unaware),
                waits_for: setting.unaware.clone(),
            })
        });

        Self {
            keyspaces: shown.collect(),
            has_sizes: false,
        }
    }

    /// Adds the keys and bytes of the keyspaces that have any. Those that the nodes count for a quota
    /// are better than an estimate.
    pub(crate) fn add_sizes(&mut self, mut sizes: BTreeMap<String, (u64, u64)>, estimated: bool) {
        for keyspace in &mut self.keyspaces {
            let (keys, bytes) = sizes.remove(&keyspace.name).unwrap_or_default();
            if !estimated || keyspace.keys.is_none() {
                keyspace.keys = Some(keys);
                keyspace.bytes = Some(bytes);
                keyspace.estimated = estimated;
            }
        }
        self.keyspaces
            .extend(sizes.into_iter().map(|(name, (keys, bytes))| Keyspace {
                name,
                keys: Some(keys),
                bytes: Some(bytes),
                estimated,
                ..Keyspace::default()
            }));
        self.keyspaces
            .sort_by(|one, other| one.name.cmp(&other.name));
        self.has_sizes = true;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keyspaces.is_empty()
    }
}

impl Keyspace {
    /// Describes each limit, with what is used of it.
    fn limits(&self) -> Vec<String> {
        let quota = |used: Option<String>, limit: String| match used {
            Some(used) => format!("{used} of {limit}"),
            None => format!("at most {limit}"),
        };
        let limits = [
            self.keys_max.map(|limit| {
                let used = self.keys.map(|keys| keys.to_string());
                quota(used, counted(limit, "key", "keys"))
            }),
            self.bytes_max
                .map(|limit| quota(self.bytes.map(bytes), bytes(limit))),
            self.requests_per_second.map(|limit| {
                quota(
                    None,
                    counted(limit, "request per second", "requests per second"),
                )
            }),
            self.ttl_max_s
                .map(|ttl_s| format!("values expire within {}", exact_span(ttl_s))),
            self.crdt_ttl_s.map(|ttl_s| {
                let ttl = exact_span(ttl_s);
                format!("counters, sets and maps expire {ttl} after their last write")
            }),
            self.redis_siblings
                .then(|| "Redis clients may write".to_owned()),
            self.non_atomic
                .then(|| "Redis transactions may be non-atomic".to_owned()),
            self.non_exclusive_nx
                .then(|| "SET NX may succeed for several clients".to_owned()),
        ];
        limits.into_iter().flatten().collect()
    }
}

impl View for Keyspaces {
    fn human(&self, ink: Ink) -> String {
        let mut columns = vec![
            "KEYSPACE",
            "TTL",
            "R",
            "W",
            "FALLBACKS",
            "KIND",
            "MAX VALUE",
        ];
        if self.has_sizes {
            columns.extend(["KEYS", "SIZE", ""]);
        }
        let mut table = ink.table(&columns);

        let (waiting, others): (Vec<&Keyspace>, Vec<&Keyspace>) = self
            .keyspaces
            .iter()
            .partition(|keyspace| keyspace.dropped.is_some() || keyspace.pending);
        for keyspace in &others {
            let set = |value: Option<String>| match value {
                Some(value) => ink.cell(Tone::Plain, value),
                None => ink.cell(Tone::Dim, "default"),
            };
            let quorum = |number: Option<u32>, name: Option<&str>| {
                let name = name.or(keyspace.linearizable.then_some("majority"));
                let number = number.map(|number| number.to_string());
                set(number.or(name.map(str::to_owned)))
            };
            let fallbacks = if keyspace.strict || keyspace.linearizable {
                "no"
            } else {
                "yes"
            };
            let kind = if keyspace.linearizable {
                "linearizable"
            } else if keyspace.last_writer {
                "last-writer"
            } else {
                "siblings"
            };

            let mut row = vec![
                ink.cell(Tone::Plain, &keyspace.name),
                match keyspace.ttl_s.or(keyspace.ttl_max_s) {
                    Some(ttl_s) => ink.cell(Tone::Plain, exact_span(ttl_s)),
                    None => ink.cell(Tone::Dim, "never"),
                },
                quorum(keyspace.read_quorum, keyspace.read_quorum_name),
                quorum(keyspace.write_quorum, keyspace.write_quorum_name),
                ink.cell(Tone::Plain, fallbacks),
                ink.cell(Tone::Plain, kind),
                set(keyspace.value_bytes_max.map(bytes)),
            ];
            if self.has_sizes {
                let about = if keyspace.estimated { "about " } else { "" };
                row.extend([
                    set(keyspace.keys.map(|keys| format!("{about}{keys}"))),
                    set(keyspace.bytes.map(bytes)),
                    ink.cell(Tone::Dim, if keyspace.created { "" } else { "not created" }),
                ]);
            }
            table.add_row(row);
        }

        let mut text = if others.is_empty() && !waiting.is_empty() {
            String::new()
        } else {
            lines(table)
        };
        for keyspace in others {
            let limits = keyspace.limits();
            if !limits.is_empty() {
                let _ = writeln!(text, "{}: {}", keyspace.name, limits.join(", "));
            }
        }

        for Keyspace {
            name,
            waits_for_names,
            pending,
            ..
        } in waiting
        {
            let what = if *pending { "created" } else { "dropped" };
            let _ = writeln!(
                text,
                "{name} is being {what}: waiting for {}",
                escape::line(waits_for_names)
            );
        }
        text
    }
}
