//! Tells which keyspaces and keys cause the load and the data of a cluster.

use std::collections::BTreeMap;

use dynamokv_api::KeyspaceSettings;
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::monitor_client::MonitorClient;
use dynamokv_rpc::pb::{self, ClusterSetting, RankedKey, ReadUsageResponse, Traffic};
use serde::Serialize;

use crate::cluster::{method, split};
use crate::traffic::{self, Rates};
use crate::{Cluster, Error, Silent};

/// What causes the load and the data of a cluster. Rates are those of about the last half minute.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Top {
    /// The busiest first, then the largest.
    pub keyspaces: Vec<KeyspaceUse>,
    /// Keys with their requests a second, the hottest first.
    pub hottest: Vec<RankedKey>,
    /// Keys and items with their bytes, the largest first.
    pub largest: Vec<RankedKey>,
    /// Whether keys and bytes are estimates, since not all copies are counted.
    pub is_estimate: bool,
    /// Milliseconds since the oldest of these counts began.
    pub counted_ms_ago: u64,
    /// The nodes whose load is missing.
    pub unreachable: Vec<Silent>,
}

/// The load and the data of a keyspace.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct KeyspaceUse {
    /// Its name; `*` has the requests that nodes count under no name.
    pub name: String,
    /// Its requests.
    #[serde(flatten)]
    pub rates: Rates,
    /// Its keys and items, as last counted; `None` before the first count.
    pub keys: Option<u64>,
    /// Bytes of their keys and values, in one copy.
    pub bytes: Option<u64>,
    /// Its settings, if it was created.
    pub settings: Option<String>,
}

impl Cluster {
    /// Asks all nodes. It has the keys that the client may read. The nodes begin to count their data at
    /// the first call, and go on for a minute after each.
    ///
    /// # Errors
    /// No node answers, or accepts the client.
    pub async fn top(&self) -> Result<Top, Error> {
        let members = self.members().await?;
        let request = |_: &_| pb::ReadUsageRequest {};
        let (answers, settings) = tokio::join!(
            self.ask_each(&members, request, method!(MonitorClient::read_usage)),
            self.ask_any(
                pb::SettingsRequest::default(),
                method!(AdminClient::settings)
            ),
        );
        let (answers, unreachable) = split(&members, answers);
        let answers = answers.into_iter().map(|(_, answer)| answer).collect();
        let mut top = Top::of(answers, settings?.settings);
        top.is_estimate |= !unreachable.is_empty();
        Ok(Top { unreachable, ..top })
    }
}

#[derive(Default)]
struct Sum {
    traffic: Traffic,
    keys: u64,
    bytes: u64,
    settings: Option<String>,
}

impl Top {
    fn of(answers: Vec<ReadUsageResponse>, settings: Vec<ClusterSetting>) -> Self {
        let mut sums = BTreeMap::from([("default".to_owned(), Sum::default())]);
        let listed = settings.iter().map(|of| (&*of.name, &*of.value));
        let listed = BTreeMap::from_iter(listed);
        let value_of = |name: &str| listed.get(name).copied();

        for setting in settings.iter().filter(|setting| setting.set) {
            if let Some(name) = KeyspaceSettings::keyspace_of(&setting.name) {
                // Some settings of a keyspace are listed under names of their own. This adds them.
                let all = KeyspaceSettings::from_listing(name, &setting.value, value_of);
                let words = all.map_or_else(|_| setting.value.clone(), |all| all.to_string());
                sums.entry(name.to_owned()).or_default().settings = Some(words);
            }
        }

        for usage in answers.iter().flat_map(|answer| &answer.keyspaces) {
            let sum = sums.entry(usage.name.clone()).or_default();
            sum.keys += usage.keys;
            sum.bytes += usage.bytes;
            traffic::add(&mut sum.traffic, &usage.traffic.clone().unwrap_or_default());
        }

        // How many copies of the data were counted: N, if all nodes have counted all their
        // partitions. The sums are divided by it to get the size of one copy.
        let copies: f64 = answers.iter().map(|answer| answer.counted_share).sum();
        let of_one = |sum: u64| (copies > 0.0).then(|| (sum as f64 / copies).round() as u64);
        let keyspaces = sums.into_iter().map(|(name, sum)| KeyspaceUse {
            name,
            rates: Rates::of(&sum.traffic),
            keys: of_one(sum.keys),
            bytes: of_one(sum.bytes),
            settings: sum.settings,
        });

        let requests = |of: &KeyspaceUse| ((of.rates.reads + of.rates.writes) * 100.0) as u64;
        let mut keyspaces = Vec::from_iter(keyspaces.filter(|of| {
            of.name == "default" || of.settings.is_some() || of.keys > Some(0) || requests(of) > 0
        }));
        keyspaces.sort_by_key(|of| std::cmp::Reverse((requests(of), of.bytes)));

        Self {
            keyspaces,
            hottest: rank(answers.iter().flat_map(|of| &of.hottest), |one, other| {
                one + other
            }),
            largest: rank(answers.iter().flat_map(|of| &of.largest), f64::max),
            counted_ms_ago: answers
                .iter()
                .map(|of| of.counted_ms_ago)
                .max()
                .unwrap_or(0),
            // With a fraction of a copy, some partitions were counted more often than others.
            is_estimate: copies.fract() > 0.0,
            unreachable: Vec::new(),
        }
    }
}

/// Merges the keys that the nodes report, the greatest amount first. `join` makes one amount of
/// those that two nodes have for a key.
fn rank<'a>(
    keys: impl Iterator<Item = &'a RankedKey>,
    join: fn(f64, f64) -> f64,
) -> Vec<RankedKey> {
    let mut joined = BTreeMap::<_, RankedKey>::new();
    for of in keys {
        let known = joined.entry((&of.keyspace, &of.key, &of.sort));
        known
            .and_modify(|known| known.amount = join(known.amount, of.amount))
            .or_insert_with(|| of.clone());
    }
    let mut ranked: Vec<_> = joined.into_values().collect();
    ranked.sort_by(|one, other| other.amount.total_cmp(&one.amount));
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_add_up_and_copies_count_once() {
        let node = |keys, counted_share, amount| {
            let key = RankedKey {
                amount,
                ..RankedKey::default()
            };
            let usage = pb::KeyspaceUsage {
                name: "carts".to_owned(),
                keys,
                bytes: keys,
                traffic: None,
            };
            ReadUsageResponse {
                keyspaces: vec![usage],
                counted_share,
                counted_ms_ago: 0,
                hottest: vec![key.clone()],
                largest: vec![key],
            }
        };
        let top = Top::of(
            vec![node(75, 0.75, 1.0), node(50, 0.5, 4.0), node(0, 0.0, 2.0)],
            vec![],
        );
        assert_eq!(
            (&*top.keyspaces[0].name, top.keyspaces[0].keys),
            ("carts", Some(100))
        );
        assert_eq!((top.hottest[0].amount, top.largest[0].amount), (7.0, 4.0));
        assert_eq!(
            Top::of(vec![node(0, 0.0, 0.0)], vec![]).keyspaces[0].keys,
            None
        );
    }
}
