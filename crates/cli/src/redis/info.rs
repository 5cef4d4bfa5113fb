//! Parses the reply of a Redis server to `INFO`, for what an import must know: its databases, and
//! whether it has all keys.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Info {
    /// The number of keys in each database that has any.
    pub(crate) keys: BTreeMap<u32, u64>,
    /// Whether a field of some hash has a TTL of its own.
    pub(crate) has_field_ttls: bool,
    pub(crate) is_cluster: bool,
    pub(super) is_replica: bool,
    /// Whether it is a replica without a link to its primary.
    pub(crate) is_stale: bool,
}

impl Info {
    pub(super) fn parse(text: &str) -> Self {
        let mut info = Self::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            match (name, name.strip_prefix("db").map(str::parse)) {
                ("cluster_enabled", _) => info.is_cluster = value == "1",
                ("role", _) => info.is_replica = value != "master",
                ("master_link_status", _) => info.is_stale = value != "up",
                (_, Some(Ok(database))) => info.add_database(database, value),
                _ => {}
            }
        }
        info
    }

    fn add_database(&mut self, database: u32, counts: &str) {
        for (name, count) in counts.split(',').filter_map(|pair| pair.split_once('=')) {
            match (name, count.parse()) {
                ("keys", Ok(keys @ 1..)) => {
                    self.keys.insert(database, keys);
                }
                // The first name is that of Redis, the second that of Valkey.
                ("subexpiry" | "keys_with_volatile_items", Ok(1..)) => self.has_field_ttls = true,
                _ => {}
            }
        }
    }
}
