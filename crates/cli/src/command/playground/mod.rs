//! `dynamokv playground`: runs five nodes in this process, and a web console with buttons that kill
//! nodes and cut the network.
//!
//! The *cart* is a sample key, a map of counters, that shows how concurrent writes merge.

mod load;
mod nodes;
mod ports;
mod running;

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use dynamokv_client::{Client, ClientSecurity};
use dynamokv_console::Cluster;
use serde_json::{Value, json};

use self::nodes::{CART, Nodes};
use super::connected;
use super::console::{failed, listen, of_client, open, stop_signal};
use super::keyspace::create_linearizable;
use crate::args::PageArgs;
use crate::error::{Error, Result};
use crate::node::Connect;
use crate::output::{note, print_line};

/// The linearizable keyspace of the examples on the front pages of the clients.
const EXACT: &str = "exact";
/// Timeout of the playground's own requests. It is long, since a killed node refuses connections at
/// once, so a silent one is only short of CPU time.
const WAIT_MS: u32 = 30_000;
/// Retries of the setup. A node that a busy machine has paused closes its connections, which fails
/// the calls on them.
const RETRIES: usize = 10;

pub(super) async fn playground(args: &PageArgs) -> Result<()> {
    let mut stop = stop_signal()?;
    dynamokv::raise_open_files_limit();
    let directory = tempfile::Builder::new()
        .prefix("dynamokv-playground-")
        .tempdir();
    let directory = directory.map_err(Error::io("a temporary directory"))?;
    // With `--port 0`, the nodes take any free ports too.
    let nodes = Arc::new(Nodes::new(directory.path(), args.port != Some(0)));
    let ended = tokio::select! {
        asked = stop.received() => asked.map_err(failed),
        ended = play(args, &nodes) => ended,
    };
    // No node may write while the directory is deleted.
    nodes.stop().await;
    ended.and(
        directory
            .close()
            .map_err(Error::io("the temporary directory")),
    )
}

/// Runs until it is dropped.
async fn play(args: &PageArgs, nodes: &Arc<Nodes>) -> Result<()> {
    let listener = listen(args).await?;
    let started = nodes.found().await?;
    for node in &started {
        print_line(&format!(
            "node {} listens on {} (zone {}), for Redis clients on {}, for HTTP on {}",
            node.name, node.address, node.zone, node.redis, node.http
        ));
    }
    if let [first, .., last] = &started[..] {
        print_line("cut the network in the console, and change the cart on each side:");
        print_line(&format!("  {} HINCRBY {CART} milk 1", first.redis_cli()));
        print_line(&format!("  {} HINCRBY {CART} milk 2", last.redis_cli()));
        print_line("heal it, and read the cart at any node:");
        print_line(&format!("  {} HGETALL {CART}", first.redis_cli()));
    }

    let addresses: Vec<String> = started.into_iter().map(|node| node.address).collect();
    print_line(&format!(
        "for other terminals: export DYNAMOKV_NODES={}",
        addresses.join(",")
    ));

    let connect = Connect::to(addresses.clone(), ClientSecurity::default()).with_wait_ms(WAIT_MS);
    let mut prepared = prepare(&connect).await;
    for _ in 0..RETRIES {
        let Err(error) = &prepared else { break };
        note(&format!("warning: {error}; trying again"));
        prepared = prepare(&connect).await;
    }
    let client = prepared?;
    print_line(&format!("the keyspace {EXACT} is linearizable, for locks"));

    let routes = Router::new()
        .route("/playground", get(state))
        .route("/playground/{*action}", post(act))
        .with_state(Arc::clone(nodes));
    let console = of_client(
        Cluster::new(addresses, ClientSecurity::default()).with_timeout(connect.timeout()),
        client.clone(),
    );
    let _server = open(console.with_playground(routes), listener, args, "")?;
    load::run(&client).await;
    Ok(())
}

/// Creates the keyspaces and the keys that the playground begins with.
async fn prepare(connect: &Connect) -> Result<Client> {
    create_linearizable(connect, EXACT).await?;

    let client = connected(connect).await?;
    load::fill(&client).await?;
    Ok(client)
}

async fn state(State(nodes): State<Arc<Nodes>>) -> Json<Value> {
    Json(json!({ "nodes": nodes.all() }))
}

/// Performs the action of a button. Answers with a sentence that tells the user what to look at.
async fn act(
    State(nodes): State<Arc<Nodes>>,
    Path(action): Path<String>,
) -> (StatusCode, Json<Value>) {
    // A task, so that a page that is closed leaves no action half done.
    let acting = tokio::spawn(async move {
        match action.split_once('/').unwrap_or((&action, "")) {
            ("kill", name) => nodes.kill(name).await,
            ("start", name) => nodes.restart(name).await,
            ("add", _) => nodes.add().await,
            ("cut", _) => nodes.cut(),
            ("heal", _) => Ok(nodes.heal()),
            ("write", _) => load::write_on_both_sides(&nodes).await,
            _ => Err(Error::Usage(format!("there is no action {action:?}"))),
        }
    });
    match acting.await.unwrap_or_else(|error| Err(failed(error))) {
        Ok(said) => (StatusCode::OK, Json(json!({ "said": said }))),
        Err(error) => (
            StatusCode::CONFLICT,
            Json(json!({ "detail": error.to_string() })),
        ),
    }
}
