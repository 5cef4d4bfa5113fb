//! Each suite fails an implementation that breaks one of its rules, and names that rule.

mod membership;
mod merge;
mod store;
mod transport;

/// Runs a suite in paused time, on a runtime of its own that ends with a panic.
fn run(suite: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(suite);
}
