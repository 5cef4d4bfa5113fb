//! Remembers the gateways that have announced themselves to this node lately, each with its
//! *mapping*: the keyspaces that its Redis database numbers stand for.
//!
//! `services::health::shared_settings` gossips this table, and reports mappings that differ.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Outcome;
use dynamokv_api::announcement::Announcement;
use dynamokv_redis::database_keyspace;
use parking_lot::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::Gate;
use crate::objects::ProgramReply;

/// A gateway announces itself to one of a few nodes, every 3 s.
const KEPT_FOR: Duration = Duration::from_secs(15);
/// These limits keep the table within one value of gossip.
const MAPPINGS_MAX: usize = 4;
const GATEWAYS_MAX: usize = 6;
const ADDRESS_BYTES_MAX: usize = 100;
/// A longer mapping of Redis databases is compared by its hash.
const MAPPING_BYTES_MAX: usize = 1_024;

/// The time of the last announcement, by the mapping of Redis databases and the gateway's address.
#[derive(Default)]
pub(crate) struct Gateways(Mutex<BTreeMap<String, BTreeMap<String, Instant>>>);

impl Gate {
    /// Serves an authorized announcement.
    pub(super) fn greet(&self, announcement: Announcement) -> Outcome {
        self.gateways.note(announcement);

        // An announcement has no result, so its answer is empty.
        let answer = Bytes::new();
        let by = self.core.me;
        Ok(ProgramReply { answer, by }.into())
    }
}

impl Gateways {
    fn note(&self, announcement: Announcement) {
        let address = announcement.redis_address;
        // The value for gossip is split at spaces and line breaks, so an address must have none.
        let is_word = (1..=ADDRESS_BYTES_MAX).contains(&address.len())
            && address.bytes().all(|byte| byte.is_ascii_graphic());
        let Some(mapping) = mapping(&announcement.redis_databases).filter(|_| is_word) else {
            return;
        };

        let mut known = self.0.lock();
        if known.len() < MAPPINGS_MAX || known.contains_key(&mapping) {
            let gateways = known.entry(mapping).or_default();
            if gateways.len() < GATEWAYS_MAX || gateways.contains_key(&address) {
                gateways.insert(address, Instant::now());
            }
        }
    }

    /// Returns the recent announcements as a value for gossip: a line for each mapping.
    pub(crate) fn encode(&self) -> String {
        let mut known = self.0.lock();
        known.retain(|_, gateways| {
            gateways.retain(|_, at| at.elapsed() < KEPT_FOR);
            !gateways.is_empty()
        });

        let line = |(mapping, gateways): (&String, &BTreeMap<String, Instant>)| {
            let words = [mapping].into_iter().chain(gateways.keys());
            Vec::from_iter(words.map(String::as_str)).join(" ")
        };
        Vec::from_iter(known.iter().map(line)).join("\n")
    }

    /// Returns the mapping and the address of each gateway in such a value.
    pub(crate) fn decode(text: &str) -> impl Iterator<Item = (&str, &str)> {
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        lines.flat_map(|(mapping, gateways)| gateways.split(' ').map(move |it| (mapping, it)))
    }
}

/// Returns the setting `redis-databases` as one word, which has the databases that do not have
/// their usual keyspace; `None` if it is invalid.
pub(crate) fn mapping(entries: &[String]) -> Option<String> {
    let databases = dynamokv_redis::Config::new(entries).ok()?.databases;
    let mapped: Vec<String> = databases
        .iter()
        .filter(|(number, keyspace)| database_keyspace(**number).as_ref() != Some(keyspace))
        .map(|(number, keyspace)| format!("{number}={keyspace}"))
        .collect();

    let mapping = mapped.join(",");
    Some(match mapping.len() {
        0 => "unset".to_owned(),
        1..=MAPPING_BYTES_MAX => mapping,
        _ => format!("hash:{:x}", xxh3_64(mapping.as_bytes())),
    })
}
