//! The clients of the playground: a small shop.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{Action, Failure, Get, Operation, Put, Request, Store, Values};
use dynamokv_client::Client;
use dynamokv_security::Access;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, interval};

use super::nodes::Nodes;
use crate::command::console::failed;
use crate::error::Result;

const EVERY: Duration = Duration::from_millis(20);
const IN_FLIGHT_MAX: usize = 16;
const PRODUCTS: [&str; 6] = ["tea", "milk", "eggs", "bread", "honey", "rice"];
/// So many that the hints for them pile up for minutes.
const SESSIONS: usize = 5_000;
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
    let price = |(cents, name)| format!(r#"{{"name":"{name}","cents":{}}}"#, 90 + 45 * cents);
    let products: Vec<String> = PRODUCTS.iter().enumerate().map(price).collect();
    let catalogue = format!("[{}]", vec![products.join(","); 1_000].join(","));
    let others = [
        ("products", "catalogue", catalogue),
        ("default", "cart", r#"["tea"]"#.to_owned()),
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
    Ok(())
}

/// Sends 50 requests a second, until it is dropped. Tea is in demand.
pub(super) async fn run(client: &Client) {
    let mut ticks = interval(EVERY);
    let mut sent = FuturesUnordered::new();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    for number in 0_usize.. {
        loop {
            tokio::select! {
                _ = ticks.tick(), if sent.len() < IN_FLIGHT_MAX => break,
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
                        "sessions",
                        &format!("user-{}", number % SESSIONS),
                        visit,
                    )
                    .await
                }
            }
        });
    }
}

/// Has two clients read the cart, and then each add a product: one on each side if there is a cut.
pub(super) async fn write_on_both_sides(nodes: &Nodes) -> Result<String> {
    let mut serving = nodes.serving();
    serving.sort_by_key(|(node, _)| node.is_cut_off);
    let sides = serving.first().into_iter().chain(serving.last());

    let mut read = Vec::new();
    for (shown, node) in sides {
        let request = Request::new("default", "cart", Get::default());
        // A side may have no copy of the cart. Its write then becomes a sibling of all others.
        let cart: Option<Values> = node.send(&Access::default(), request).await.ok();
        read.push((shown, node, cart));
    }

    let mut said = Vec::new();
    for (side, (shown, node, cart)) in read.into_iter().enumerate() {
        let context = cart
            .as_ref()
            .map_or_else(Bytes::new, |cart| cart.context.clone());
        let lists = cart.iter().flat_map(|cart| &cart.values);
        let lists =
            lists.filter_map(|value| serde_json::from_slice::<Vec<String>>(&value.bytes).ok());
        let mut items: Vec<String> = lists.flatten().collect();
        items.sort();
        items.dedup();

        // The sides never choose the same product, whatever they have read.
        let product = PRODUCTS[(2 * items.len() + side) % PRODUCTS.len()];
        items.push(product.to_owned());

        let mut put = Put::new(serde_json::json!(items).to_string());
        put.context = context;
        put.content_type = Some(JSON.to_owned());
        let request = Request::new("default", "cart", Action::Put(put));
        let written: Result<Values, _> = node.send(&Access::default(), request).await;
        written.map_err(|failure| failed(format!("{}: {failure}", shown.name)))?;
        said.push(format!("{product} through {}", shown.name));
    }

    Ok(format!(
        "The cart got {}, and neither write has seen the other.",
        said.join(" and ")
    ))
}
