//! The Redis command `INFO`: the figures of this process and port, and the sizes of the databases.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Caller;
use dynamokv_redis_core::Reply;
use dynamokv_serve::{Budget, system};
use tokio::time::timeout;

use crate::FrontEnd;
use crate::about::VERSION;
use crate::keyspace::Keyspace;

/// Libraries send `INFO` when they connect, so it does not wait long for the cluster.
const SIZES_WITHIN: Duration = Duration::from_secs(1);

/// Runs `INFO` with the names of sections.
pub(crate) async fn info(keyspace: Keyspace<'_>, asked: &[Bytes]) -> Reply {
    let is_named = |name: &&str| {
        asked
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all = asked.is_empty() || ["all", "default", "everything"].iter().any(is_named);
    let is_asked = |name: &str| wants_all || is_named(&name);

    let mut sections = of_process(keyspace.front);
    sections.retain(|(name, _)| is_asked(name));
    // Without an answer the section is left out: an empty one would say that there are no keys.
    if is_asked("Keyspace")
        && let Some(lines) = sizes(keyspace).await
    {
        sections.push(("Keyspace", lines));
    }

    let text = |(name, lines)| format!("# {name}\n{lines}");
    let sections: Vec<_> = sections.into_iter().map(text).collect();
    Reply::bulk(sections.join("\n").replace('\n', "\r\n"))
}

/// Returns the name and the lines of each section that needs no request to a node.
fn of_process(front: &FrontEnd) -> Vec<(&'static str, String)> {
    let uptime_s = front.started.elapsed().as_secs();
    let server = format!(
        "redis_version:{VERSION}\ndynamokv_version:{}\nredis_mode:standalone\nprocess_id:{}\n\
         uptime_in_seconds:{uptime_s}\nuptime_in_days:{}\n",
        env!("CARGO_PKG_VERSION"),
        std::process::id(),
        uptime_s / 86_400,
    );

    let totals = front.connections.totals();
    let mut clients = format!("connected_clients:{}\nblocked_clients:0\n", totals.open);
    let mut stats = format!(
        "total_connections_received:{}\ntotal_commands_processed:{}\nevicted_keys:0\n",
        totals.accepted, totals.commands,
    );
    if let Some(limit) = &front.connection_limit {
        let usage = limit.usage();
        clients += &format!("maxclients:{}\n", usage.max);
        stats += &format!("rejected_connections:{}\n", usage.refused);
    }

    let limit = Budget::of_process().memory_limit().unwrap_or(0);
    let mut memory = format!("maxmemory:{limit}\nmaxmemory_policy:noeviction\n");
    if let Some(bytes) = system::resident_set_bytes() {
        let mib = bytes as f64 / f64::from(1 << 20);
        memory +=
            &format!("used_memory:{bytes}\nused_memory_human:{mib:.2}M\nused_memory_rss:{bytes}\n");
    }

    vec![
        ("Server", server),
        ("Clients", clients),
        ("Memory", memory),
        ("Persistence", "loading:0\n".to_owned()),
        ("Stats", stats),
        (
            "Replication",
            "role:master\nconnected_slaves:0\n".to_owned(),
        ),
        ("Cluster", "cluster_enabled:0\n".to_owned()),
    ]
}

/// Returns a line for each database that has keys.
async fn sizes(keyspace: Keyspace<'_>) -> Option<String> {
    // Without a role, the request for the sizes would be refused, and recorded in the audit log.
    if !keyspace.access.can_read_in(keyspace.name) {
        return None;
    }

    let databases = timeout(SIZES_WITHIN, keyspace.databases(true)).await;
    let mut lines = String::new();
    for (database, size) in databases.ok()?.ok()? {
        let size = size?;
        if size.keys > 0 {
            lines += &format!(
                "db{}:keys={},expires={},avg_ttl={}\n",
                database.number?, size.keys, size.expiring, size.mean_ttl_ms
            );
        }
    }
    Some(lines)
}
