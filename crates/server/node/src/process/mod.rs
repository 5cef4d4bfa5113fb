//! Starts and stops a node.
//!
//! A [`builder`] makes a [`node`], the handle of the program. Behind it is one [`running`] node,
//! which [`launch`] has started, and which the [`supervisor`] replaces when the node rejoins.
//! [`embedded`] and [`members`] have what a program does with its node, and [`listeners`] opens the
//! further ports.
//!
//! [`parts`] holds all but the ports: [`startup`] opens the store, loads the state that was saved
//! before and starts gossip, [`assembly`] hands each part what it uses, and [`tasks`] lists the
//! background workers. [`serve`] runs a node until a signal stops it, and [`standalone`] a raw store
//! without a cluster.

mod address;
mod assembly;
pub(crate) mod builder;
mod embedded;
mod launch;
mod listeners;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod parts;
mod running;
pub(crate) mod serve;
pub(crate) mod service;
pub(crate) mod standalone;
pub(crate) mod startup;
pub(crate) mod stop_signal;
mod supervisor;
mod tasks;

use dynamokv_serve::ports::{Port, Ports};
use tokio::task::JoinSet;

use crate::Error;

/// Runs work of the node in a task of its own, which ends if the future is dropped. The work may have
/// to block its thread, and tokio forbids that in a `LocalSet` of the caller.
async fn in_own_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let mut task = JoinSet::new();
    task.spawn(work);
    match task.join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime shuts down, and drops the caller too.
        _ => std::future::pending().await,
    }
}

/// Listens on `address`.
async fn open<P: Ports>(ports: &P, address: &str) -> Result<Port<P::Listener>, Error> {
    let opened = ports.open(address).await;
    opened.map_err(|reason| Error::listen(address, reason))
}
