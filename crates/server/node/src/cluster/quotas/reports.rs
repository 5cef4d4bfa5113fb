//! Exchanges usage reports with the other members, once in each gossip interval. A *report* has a
//! node's part of the keys, bytes and requests of one keyspace with a quota.
//!
//! Gossip carries a node's reports while they fit into a value. Of longer ones it carries a hash, and
//! they are fetched when that changes.

use std::collections::BTreeMap;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::VALUE_BYTES_MAX;
use dynamokv_ring::NodeId;
use dynamokv_storage::Keyspace;
use futures_util::future::join_all;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::Quotas;
use crate::base::Base;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::base::workers::{Ended, Worker};
use crate::cluster::quotas::usage::{KEY_USAGE, UsageReport};

/// Begins a hash in place of reports.
const HASH: char = '#';

/// What a member gossips, and the reports that this stands for, by stored name.
type Known = BTreeMap<NodeId, (String, BTreeMap<String, UsageReport>)>;

peer_request! {
    /// Asks a member for its reports, in the form that they have in gossip.
    4: ReportUsage(() as message) -> String
}

/// Exchanges reports for as long as the node runs.
pub(crate) async fn run(base: &Base, quotas: &Quotas, worker: &Worker) -> Ended {
    let mut known = Known::new();
    loop {
        follow(base, &mut known).await;
        let text = UsageReport::format_all(&next_round(quotas, &known));
        let gossiped = match text.len() {
            ..=VALUE_BYTES_MAX => text.clone(),
            _ => format!("{HASH}{:016x}", xxh3_64(text.as_bytes())),
        };
        *quotas.reports.lock() = text;
        base.cluster
            .gossip()
            .with(|gossip| gossip.set_kv(KEY_USAGE, gossiped))?;
        quotas.next_round(base, &quotas.report_now, worker).await;
    }
}

/// Brings the reports of the other live members up to date.
async fn follow(base: &Base, known: &mut Known) {
    let live = base.cluster.view().live.clone();
    let mut gossiped: BTreeMap<NodeId, String> = base.cluster.gossip().with(|gossip| {
        let others = live.iter().filter(|node| **node != base.me);
        others
            .filter_map(|node| Some((*node, gossip.kv(*node, KEY_USAGE)?.to_owned())))
            .collect()
    });
    known.retain(|node, _| gossiped.contains_key(node));
    // Only values that have changed are parsed or fetched.
    gossiped.retain(|node, value| known.get(node).is_none_or(|(before, _)| before != value));
    let read = gossiped.into_iter().map(|(node, value)| async move {
        let text = if value.starts_with(HASH) {
            ReportUsage(())
                .ask(base, node, base.config.gossip_interval())
                .await
                .ok()?
        } else {
            value.clone()
        };
        let reports = UsageReport::parse_all(&text).map(|(name, report)| (name.to_owned(), report));
        Some((node, (value, reports.collect())))
    });
    known.extend(join_all(read).await.into_iter().flatten());
}

/// Gives this node's tallies and rate limits what the others report, and returns its own reports.
fn next_round(quotas: &Quotas, known: &Known) -> BTreeMap<String, UsageReport> {
    let others = |keyspace: &Keyspace| -> Vec<UsageReport> {
        let reports = known
            .values()
            .filter_map(|(_, reports)| reports.get(keyspace.stored_name()));
        reports.copied().collect()
    };
    let mut own = BTreeMap::new();
    for (keyspace, tally) in quotas.tallies.load().iter() {
        own.insert(
            keyspace.stored_name().to_owned(),
            tally.lock().next_round(others(keyspace)),
        );
    }
    for (keyspace, rate) in quotas.rates.load().iter() {
        let report: &mut UsageReport = own.entry(keyspace.stored_name().to_owned()).or_default();
        report.requests = rate.lock().next_round(&others(keyspace), Instant::now());
    }
    own
}
