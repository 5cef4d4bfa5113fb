//! Measures the CPU time that the servers and the load generator use in a benchmark run, without
//! its warm-up. An *action* is one operation of the workload.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::plan::Plan;
use crate::record::Progress;

/// Reads the CPU time of processes.
pub trait Meter: fmt::Debug + Send + Sync + 'static {
    /// Returns `None` if a process has ended.
    fn read(&self) -> Option<Reading>;
}

/// CPU time of each process since its start, over all threads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The measured servers, always in the same order.
    pub servers: Vec<Duration>,
    /// The load generator.
    pub load_tool: Duration,
}

/// CPU time from the end of the warm-up to the start of the last action.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CpuUse {
    /// Seconds between the two readings.
    pub elapsed_s: f64,
    /// Successful actions between the readings. Some started before the first one, and others end
    /// after the second.
    pub operations: u64,
    /// CPU seconds of each server.
    pub servers_s: Vec<f64>,
    /// CPU seconds of the load generator.
    pub load_tool_s: f64,
    /// CPU milliseconds of all servers per operation; `None` without operations.
    pub servers_ms_per_operation: Option<f64>,
    /// CPU milliseconds of the load generator per operation; `None` without operations.
    pub load_tool_ms_per_operation: Option<f64>,
}

/// The start or end of the measured part.
struct Edge {
    at: Instant,
    done: u64,
    reading: Reading,
}

impl CpuUse {
    fn between(from: &Edge, to: &Edge) -> Self {
        let seconds =
            |before: Duration, after: Duration| after.saturating_sub(before).as_secs_f64();
        let operations = to.done.saturating_sub(from.done);
        let per_operation =
            |seconds: f64| (operations > 0).then(|| seconds * 1_000.0 / operations as f64);
        let pairs = from.reading.servers.iter().zip(&to.reading.servers);
        let servers_s: Vec<f64> = pairs
            .map(|(before, after)| seconds(*before, *after))
            .collect();
        let load_tool_s = seconds(from.reading.load_tool, to.reading.load_tool);
        Self {
            elapsed_s: to.at.duration_since(from.at).as_secs_f64(),
            operations,
            servers_ms_per_operation: per_operation(servers_s.iter().sum()),
            servers_s,
            load_tool_s,
            load_tool_ms_per_operation: per_operation(load_tool_s),
        }
    }
}

/// Runs a load that starts now, and reads the meter at the start and end of its measured part.
/// Returns no CPU time if the load ends during the warm-up or a process has ended.
pub(crate) async fn metered<R>(
    meter: &dyn Meter,
    progress: &Progress,
    plan: &Plan,
    load: impl Future<Output = R>,
) -> (R, Option<CpuUse>) {
    let edge = || {
        let reading = meter.read()?;
        Some(Edge {
            at: Instant::now(),
            done: progress.done(),
            reading,
        })
    };
    let start = Instant::now();
    let mut load = pin!(load);
    if let Ok(ended) = timeout_at(start + plan.warm_up, &mut load).await {
        return (ended, None);
    }
    let from = edge();
    let ended = timeout_at(start + plan.end(), &mut load).await;
    let to = edge();
    let used = from.zip(to).map(|(from, to)| CpuUse::between(&from, &to));
    // The actions that are still in progress at the second reading are awaited only now.
    let result = match ended {
        Ok(result) => result,
        Err(_) => load.await,
    };
    (result, used)
}
