//! Runs a node as a process, until a signal asks it to stop.

use std::pin::pin;
use std::sync::Arc;

use dynamokv_api::NodeNames;

use crate::recovery::engine_restart;
use crate::{Error, Node, NodeConfig, Standalone, StopSignal, raise_open_files_limit};

/// Runs a cluster member or a standalone node, as the settings say. Returns after a clean stop,
/// which a signal asks for ([`StopSignal`]), or when the node must stop by itself. `say` receives
/// messages for the operator: the address, and that the node has left as requested.
///
/// # Errors
/// The reason why the node cannot start or continue.
pub async fn serve(config: NodeConfig, say: impl Fn(&str)) -> Result<(), Arc<Error>> {
    serve_with_names(config, say, |_| {}).await
}

/// Like [`serve`], and passes the names of the nodes to `named` whenever they may have changed. Log
/// events have ids, which a log for people can replace.
///
/// # Errors
/// The reason why the node cannot start or continue.
pub async fn serve_with_names(
    config: NodeConfig,
    say: impl Fn(&str),
    named: impl Fn(NodeNames),
) -> Result<(), Arc<Error>> {
    let stop = StopSignal::new()?;
    raise_open_files_limit();
    // The data directory may belong to another user, and then only its files can be private.
    #[cfg(unix)]
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));

    if config.standalone {
        standalone(config, stop, say).await
    } else {
        member(config, stop, say, named).await
    }
}

/// Runs a standalone node, and starts it again whenever its engine must be reopened.
async fn standalone(
    config: NodeConfig,
    mut stop: StopSignal,
    say: impl Fn(&str),
) -> Result<(), Arc<Error>> {
    let mut node = Standalone::start(config.clone()).await?;
    let mut asked = pin!(stop.received());
    loop {
        let address = node.address();
        let engine = node.engine();
        say(&format!("standalone node listens on {address} ({engine})"));
        let failure = tokio::select! {
            biased;
            asked = &mut asked => { asked?; None }
            failure = node.must_reopen() => Some(failure),
        };
        node.shutdown().await;
        let Some(failure) = failure else {
            return Ok(());
        };
        tracing::error!(%failure, "node restarts");
        node = tokio::select! {
            biased;
            asked = &mut asked => return Ok(asked?),
            node = engine_restart::retry(|| Standalone::start(config.clone())) => node?,
        };
    }
}

/// Runs a member of a cluster, and starts it again whenever its store has failed.
async fn member(
    config: NodeConfig,
    mut stop: StopSignal,
    say: impl Fn(&str),
    named: impl Fn(NodeNames),
) -> Result<(), Arc<Error>> {
    let mut node = Node::builder(config.clone()).start().await?;
    let mut asked = pin!(stop.received());
    loop {
        let admin = node.admin_address();
        let admin = admin.map_or(String::new(), |address| {
            format!(", for operators' tools on {address}")
        });
        let mut names = node.parts().node_names();
        let name = names.borrow().of(node.id());
        let address = node.address();
        let cluster = &config.cluster;
        let engine = node.engine();
        say(&format!(
            "node {name} listens on {address}{admin} (cluster {cluster}, {engine})"
        ));
        if let Some(address) = node.console_address() {
            let scheme = if config.security().has_tls() {
                "https"
            } else {
                "http"
            };
            say(&format!("its console is at {scheme}://{address}"));
        }
        if let Some(address) = node.http_address() {
            say(&format!("HTTP clients connect to {address}"));
        }
        if let Some(address) = node.redis_address() {
            say(&format!("Redis clients connect to {address}"));
        }
        let knows_none = node
            .parts()
            .gossip()
            .with(|gossip| gossip.ring_state().is_none());
        if knows_none && config.seeds.is_empty() {
            say(NO_CLUSTER);
        }
        let pass_names = async {
            names.mark_changed();
            while names.changed().await.is_ok() {
                named(names.borrow().clone());
            }
            std::future::pending().await
        };
        let ended = tokio::select! {
            biased;
            asked = &mut asked => { asked?; None }
            reason = node.ended() => Some(reason),
            never = pass_names => never,
        };
        // Only a failure of the store leads to a restart. A requested leave is a clean end.
        let reason = match ended {
            Some(reason) if matches!(*reason, Error::Storage(_)) => reason,
            Some(reason) => {
                node.shutdown().await?;
                if !matches!(*reason, Error::Left) {
                    return Err(reason);
                }
                say(&reason.to_string());
                return Ok(());
            }
            None => return Ok(node.shutdown().await?),
        };
        node = tokio::select! {
            biased;
            asked = &mut asked => return Ok(asked?),
            node = node.recover(reason) => node?,
        };
    }
}

const NO_CLUSTER: &str = "it waits, since it knows no cluster: stop it, and start it with `--single` to try a cluster \
 of one node, with `--bootstrap` to create one of several, or with `--seed HOST:PORT` to \
 join one";
