//! The state and the counters of one background worker since the start of the node, as operators
//! see them. A *round* is one turn of the worker's loop.

use dynamokv_rpc::pb;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, Default)]
pub(super) enum State {
    #[default]
    Running,
    Idle,
    Backoff,
}

#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) state: State,
    pub(super) rounds: u64,
    /// The work done, in `unit`s: of a pass with `total` units, or else since the start.
    pub(super) done: u64,
    pub(super) total: Option<u64>,
    pub(super) unit: &'static str,
    pub(super) restarts: u64,
    /// The last failure of the current round.
    pub(super) failure: Option<String>,
    /// Rounds in a row with a failure.
    pub(super) failed_rounds: u32,
    /// Rounds in a row that have ended in a back-off.
    pub(super) backoffs: u32,
    errors: u64,
    last_error: Option<(String, Instant)>,
}

impl Status {
    pub(super) fn add_error(&mut self, error: String) {
        self.errors += 1;
        self.last_error = Some((error, Instant::now()));
    }

    pub(super) fn report(&self, name: &str, is_suspended: bool) -> pb::WorkerStatus {
        let state = match self.state {
            _ if is_suspended => "suspended",
            State::Running => "running",
            State::Idle => "idle",
            State::Backoff => "backoff",
        };
        let (last_error, at) = self.last_error.clone().unzip();
        pb::WorkerStatus {
            name: name.to_owned(),
            state: state.to_owned(),
            rounds: self.rounds,
            done: self.done,
            total: self.total,
            unit: self.unit.to_owned(),
            errors: self.errors,
            restarts: self.restarts,
            last_error,
            last_error_ms_ago: at.map(|at| at.elapsed().as_millis() as u64),
        }
    }
}
