//! Simulates the clients of a small shop, so that the console of `dynamokv playground` has data and
//! traffic to show.
//!
//! The *cart* is a map of counters, whose concurrent changes merge. The *note* is a plain value,
//! which gets siblings. A *cut* is a network partition that the user has made.

use std::time::Duration;

use dynamokv::api::crdt::{self, Crdt, Elements, Kind};
use dynamokv::api::{Action, Failure, Get, Operation, Put, Request, Store, Values};
use dynamokv_client::Client;
use dynamokv_security::Access;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, interval};

use super::nodes::{CART, Nodes};
use crate::command::console::failed;
use crate::command::failure::failure;
use crate::error::Result;
use dynamokv::api::KeyspaceSettings;

const EVERY: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const IN_FLIGHT_MAX: usize = 16;
const PRODUCTS: [&str; 6] = ["tea", "milk", "eggs", "bread", "honey", "rice"];
/// Number of keys in `visitors`. With so many, the hints for a killed node pile up for minutes.
const VISITORS: usize = 5_000;
/// The key of the note, in the keyspace `default`.
const NOTE: &str = "note";
const JSON: &str = "application/json";

async fn send(
    client: &Client,
    keyspace: &str,
    key: &str,
    operation: impl Into<Operation>,
) -> Result<Values, Failure> {
    let request = Request::new(keyspace, key.to_owned(), operation);
    Store::send(client, &Access::default(), request).await
}

fn replacing(value: String, content_type: &str) -> Action {
    let mut put = Put::new(value);
    put.replace = true;
    put.content_type = Some(content_type.to_owned());
    Action::Put(put)
}

/// Writes what there is to look at from the start.
pub(super) async fn fill(client: &Client) -> Result<()> {
    // The cart in `default` is also for Redis clients.
    let mut of_cart = KeyspaceSettings::default();
    of_cart.redis_siblings = true;
    let plain = KeyspaceSettings::default();
    for (keyspace, settings) in [
        ("default", of_cart),
        ("products", plain),
        ("visitors", plain),
    ] {
        let created = client.create_keyspace(keyspace, settings).await;
        created.map_err(|error| failure(keyspace, &error))?;
    }

    let price = |(cents, name)| format!(r#"{{"name":"{name}","cents":{}}}"#, 90 + 45 * cents);
    let products: Vec<String> = PRODUCTS.iter().enumerate().map(price).collect();
    let catalogue = format!("[{}]", vec![products.join(","); 1_000].join(","));
    let others = [
        ("products", "catalogue", catalogue),
        ("default", NOTE, r#""ring twice""#.to_owned()),
    ];
    let products = PRODUCTS
        .into_iter()
        .zip(products)
        .map(|(name, value)| ("products", name, value));
    for (keyspace, key, value) in products.chain(others) {
        send(client, keyspace, key, replacing(value, JSON))
            .await
            .map_err(failed)?;
    }
    add_to_cart(client, PRODUCTS[0]).await.map_err(failed)
}

async fn add_to_cart(store: &impl Store, product: &'static str) -> Result<(), Failure> {
    let add = crdt::Action::Add {
        name: product.into(),
        amount: 1,
    };
    let request = Request::new("default", CART, Crdt::new(Kind::Map, add));
    store.send::<Elements>(&Access::default(), request).await?;
    Ok(())
}

/// Sends 50 requests a second, or fewer on a busy machine, until it is dropped. The first product
/// gets most reads, so that there is a hot key.
pub(super) async fn run(client: &Client) {
    let mut ticks = interval(EVERY);
    let mut sent = FuturesUnordered::new();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    for number in 0_usize.. {
        loop {
            tokio::select! {
                due = ticks.tick() => {
                    // A late tick shows a lack of CPU time, which the nodes and the console need.
                    let late = due.elapsed();
                    if late > EVERY {
                        ticks.reset_after((late * 10).min(PAUSE_MAX));
                    }
                    if sent.len() < IN_FLIGHT_MAX {
                        break;
                    }
                }
                // The nodes count the failures.
                Some(_) = sent.next() => {}
            }
        }
        sent.push(async move {
            match number % 5 {
                0 | 1 => send(client, "products", PRODUCTS[0], Get::default()).await,
                2 => {
                    send(
                        client,
                        "products",
                        PRODUCTS[number / 5 % PRODUCTS.len()],
                        Get::default(),
                    )
                    .await
                }
                _ => {
                    let visit = replacing(format!("visit {number}"), "text/plain");
                    send(
                        client,
                        "visitors",
                        &format!("user-{}", number % VISITORS),
                        visit,
                    )
                    .await
                }
            }
        });
    }
}

/// Has two clients add to the cart, and replace the note: one on each side if there is a cut.
pub(super) async fn write_on_both_sides(nodes: &Nodes) -> Result<String> {
    let mut serving = nodes.serving();
    serving.sort_by_key(|(node, _)| node.is_cut_off);
    let sides = serving.first().into_iter().chain(serving.last());

    let mut read = Vec::new();
    for (shown, node) in sides {
        let request = Request::new("default", NOTE, Get::default());
        // A side may have no copy of the note. Its write then becomes a sibling of all others.
        let note: Option<Values> = node.send(&Access::default(), request).await.ok();
        read.push((shown, node, note));
    }

    let product = PRODUCTS[1];
    let mut names = Vec::new();
    for ((shown, node, note), text) in read.into_iter().zip([r#""knock""#, r#""call first""#]) {
        let refused = |failure| failed(format!("{}: {failure}", shown.name));
        add_to_cart(node.as_ref(), product).await.map_err(refused)?;

        let mut put = Put::new(text);
        put.context = note.map(|note| note.context).unwrap_or_default();
        put.content_type = Some(JSON.to_owned());
        let request = Request::new("default", NOTE, Action::Put(put));
        let written: Result<Values, _> = node.send(&Access::default(), request).await;
        written.map_err(refused)?;
        names.push(shown.name.as_str());
    }

    Ok(format!(
        "{} have each added 1 {product} to the cart. Each has also replaced the note, and neither \
         write has seen the other.",
        names.join(" and ")
    ))
}
