//! The carts, and the requests that read and fill them.

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use dynamokv::client::{Client, Error, Json};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    products: BTreeSet<String>,
}

impl Cart {
    /// Two copies may change a cart at the same time. The union keeps the products of both.
    fn merge(mut self, other: Self) -> Self {
        self.products.extend(other.products);
        self
    }
}

type Carts = Json<Cart>;
type Response = Result<axum::Json<Cart>, (StatusCode, String)>;

pub(crate) fn routes(client: &Client) -> Router {
    Router::new()
        .route("/carts/{owner}", get(show))
        .route("/carts/{owner}/{product}", put(add))
        .with_state(client.in_keyspace("carts").json(Cart::merge))
}

async fn show(State(carts): State<Carts>, Path(owner): Path<String>) -> Response {
    respond(carts.get(owner).await)
}

async fn add(
    State(carts): State<Carts>,
    Path((owner, product)): Path<(String, String)>,
) -> Response {
    let with_product = |cart: Option<Cart>| {
        let mut cart = cart.unwrap_or_default();
        cart.products.insert(product.clone());
        Some(cart)
    };
    respond(carts.modify(owner, with_product).await)
}

fn respond(cart: Result<Option<Cart>, Error>) -> Response {
    let cart = cart.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(axum::Json(cart.unwrap_or_default()))
}
