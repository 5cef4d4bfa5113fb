//! The output of `dynamokv workers`: the progress and errors of background workers.
//!
//! A worker, such as hint delivery, repeats its task in *rounds*.

use dynamokv_rpc::operator::worker_title;
use dynamokv_rpc::pb::{Member, WorkerStatus};
use serde::Serialize;

use super::{Unreachable, span, split_answers, unreachable_lines};
use crate::escape;
use crate::output::{Ink, Tone, View, lines};

/// The background workers of nodes.
#[derive(Debug, Serialize)]
pub(crate) struct Workers {
    nodes: Vec<Node>,
    unreachable: Vec<Unreachable>,
}

#[derive(Debug, Serialize)]
struct Node {
    node: String,
    name: String,
    workers: Vec<Worker>,
}

#[derive(Debug, Serialize)]
struct Worker {
    name: String,
    state: String,
    rounds: u64,
    done: u64,
    total: Option<u64>,
    unit: String,
    errors: u64,
    restarts: u64,
    last_error: Option<String>,
    last_error_ms_ago: Option<u64>,
}

impl Workers {
    pub(crate) fn new(answers: Vec<(Member, Result<Vec<WorkerStatus>, String>)>) -> Self {
        let worker = |worker: WorkerStatus| Worker {
            name: worker.name,
            state: worker.state,
            rounds: worker.rounds,
            done: worker.done,
            total: worker.total,
            unit: worker.unit,
            errors: worker.errors,
            restarts: worker.restarts,
            last_error: worker.last_error,
            last_error_ms_ago: worker.last_error_ms_ago,
        };
        let (nodes, unreachable) = split_answers(answers, |member, workers| Node {
            node: member.node.clone(),
            name: member.name.clone(),
            workers: workers.into_iter().map(worker).collect(),
        });
        Self { nodes, unreachable }
    }
}

impl View for Workers {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&["NAME", "WORKER", "STATE", "ROUNDS", "PROGRESS", "ERRORS"]);
        let mut errors = String::new();
        for Node { name, workers, .. } in &self.nodes {
            for worker in workers {
                let title = worker_title(&worker.name);
                let progress = match worker.total {
                    _ if worker.unit.is_empty() => "-".to_owned(),
                    Some(total) => format!("{}/{total} {}", worker.done, worker.unit),
                    None => format!("{} {}", worker.done, worker.unit),
                };
                table.add_row([
                    ink.cell(Tone::Plain, name),
                    ink.cell(Tone::Plain, title),
                    ink.cell(Tone::warn_if(worker.state == "backoff"), &worker.state),
                    ink.cell(Tone::Plain, worker.rounds),
                    ink.cell(Tone::Plain, progress),
                    ink.cell(Tone::warn_if(worker.errors > 0), worker.errors),
                ]);
                if let (Some(error), Some(ms)) = (&worker.last_error, worker.last_error_ms_ago) {
                    let ago = span(ms);
                    let line = format!("last error of {title} on {name}, {ago} ago: {error}");
                    errors += &(escape::line(&line) + "\n");
                }
            }
        }
        lines(table) + &errors + &unreachable_lines(&self.unreachable, ink)
    }
}
