//! Creates the `dynamokv_client::Client` for commands that read or write keys, with the nodes,
//! timeouts, keyspace and quorum of the command line.

use std::time::Duration;

use dynamokv::api::NodeNames;
use dynamokv_client::{Client, ClientConfig, Options, QuorumMode};

use super::failure::failure;
use crate::args::{Key, KeyBytes, Quorum};
use crate::error::{Error, Result};
use crate::log;
use crate::node::{Connect, refuse_exposure};
use crate::output::note;

/// Returns a client and the key to give to it. With `--sort`, the client is limited to the items of
/// the key, and the returned key is the sort key.
pub(super) async fn object<'a>(
    connect: &Connect,
    quorum: &Quorum,
    key: &'a Key,
) -> Result<(Client, &'a KeyBytes)> {
    let client = client(connect, quorum).await?;
    Ok(match &key.sort {
        Some(sort) => (client.items_of(key.key.clone()), sort),
        None => (client, &key.key),
    })
}

/// Returns a client with the options of the command line.
pub(super) async fn client(connect: &Connect, quorum: &Quorum) -> Result<Client> {
    Ok(with_quorum(&connected(connect).await?, quorum))
}

/// Applies `--ttl`, whose `never` is parsed as zero.
pub(super) fn with_ttl(client: Client, ttl: Option<Duration>) -> Client {
    match ttl {
        Some(ttl) => client
            .with_ttl(ttl)
            .unwrap_or_else(|_| client.never_expiring()),
        None => client,
    }
}

fn with_quorum(client: &Client, quorum: &Quorum) -> Client {
    let mut client = client.in_keyspace(&quorum.keyspace.name);
    if let Some(zone) = &quorum.zone {
        if !client.topology().has_zone(zone) {
            let advice = "name one that `dynamokv ring` lists";
            note(&format!(
                "warning: no known node is in the zone {zone:?}; {advice}"
            ));
        }
        client = client.with_zone(zone);
    }
    client.with(options(quorum))
}

pub(super) fn options(quorum: &Quorum) -> Options {
    Options {
        r: quorum.quorum,
        w: quorum.quorum,
        mode: if quorum.strict {
            QuorumMode::Strict
        } else {
            QuorumMode::Sloppy
        },
        ..Options::default()
    }
}

/// Returns a client with the default timeout of an attempt, as an application has it, for
/// measurements.
pub(super) async fn usual_client(connect: &Connect, quorum: &Quorum) -> Result<Client> {
    let client = connected_with(connect, Duration::ZERO).await?;
    Ok(with_quorum(&client, quorum))
}

/// Connects for a single command. An attempt gets half of the wait: far nodes need several round
/// trips, and a silent one still leaves time for another.
pub(crate) async fn connected(connect: &Connect) -> Result<Client> {
    connected_with(connect, connect.timeout() / 2).await
}

async fn connected_with(connect: &Connect, attempt_min: Duration) -> Result<Client> {
    let timeout = connect.timeout();
    let default = ClientConfig::default();
    let config = ClientConfig {
        timeout,
        attempt_timeout: default.attempt_timeout.max(attempt_min),
        connect_timeout: default.connect_timeout.max(timeout / 10),
        ..default
    };
    let security = connect.security()?;
    log::show_client_warnings();
    match Client::connect_secured(security.clone(), config, connect.nodes().cloned()).await {
        Ok(client) => {
            let topology = client.topology();
            connect.bind_to(&topology);
            let addresses = topology.nodes().iter().map(|node| node.address.as_str());
            refuse_exposure(&security, addresses.filter(|address| !address.is_empty()))?;
            Ok(client)
        }
        Err(error) => Err(connection_error(connect, &error).await),
    }
}

/// Explains why no node returned a topology: a node outside any cluster reports what it waits for.
async fn connection_error(connect: &Connect, error: &dynamokv_client::Error) -> Error {
    let mut is_reached = false;
    for address in connect.nodes() {
        let Ok(admin) = connect.admin_of(address).await else {
            continue;
        };
        is_reached = true;
        match admin.status().await {
            Ok(status) if !status.ready => {
                let problems = status.problems.into_iter();
                let problems: Vec<String> = problems.map(|problem| problem.what).collect();
                return Error::NotDone(format!("{address}: {}", problems.join("; ")))
                    .with_hint("run `dynamokv status` for advice");
            }
            Err(error @ Error::WithHint { .. }) => return error,
            _ => {}
        }
    }
    match failure("connecting", error) {
        error @ Error::NotDone(_) if !is_reached => error.with_hint(connect.no_node_hint()),
        error => error,
    }
}

pub(super) fn names(client: &Client) -> NodeNames {
    client.topology().names().clone()
}
