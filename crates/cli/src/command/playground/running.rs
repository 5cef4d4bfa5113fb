//! A running node of `dynamokv playground`, with an HTTP server.
//!
//! The node uses a network that can be cut (a `Plug`). Such a node opens no HTTP port itself, so
//! this file serves one for it.

use std::ops::Deref;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::routing::get;
use dynamokv::api::{Probe, Response, Store, Trusted};
use dynamokv::cuttable_network::Plug;
use dynamokv::{Error, Node, NodeConfig};
use dynamokv_http::{Limits, Server, key_routes};

/// Dropping it kills the node, and closes its ports.
pub(super) struct Running {
    node: Node,
    http: Server,
}

impl Running {
    pub(super) async fn start(config: NodeConfig, plug: Plug, http: &str) -> Result<Self, Error> {
        let connections_max = config.connections_max;
        let node = Node::builder(config).start_over(plug).await?;

        let store = node.parts().service();
        let routes = key_routes(store.clone(), Limits::default())
            .route("/readyz", get(move || readiness(store)));
        let server = Server::start(http, routes, connections_max).await;
        let http = server.map_err(|reason| Error::Listen {
            address: http.to_owned(),
            reason,
        })?;
        Ok(Self { node, http })
    }

    pub(super) async fn shutdown(self) -> Result<(), Error> {
        drop(self.http);
        self.node.shutdown().await
    }
}

impl Deref for Running {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

async fn readiness(store: Arc<dyn Store>) -> (StatusCode, String) {
    match store
        .send::<Response>(&Trusted, Probe::Readiness.request(""))
        .await
    {
        Ok(_) => (StatusCode::OK, "ready\n".to_owned()),
        Err(failure) => (StatusCode::SERVICE_UNAVAILABLE, format!("{failure}\n")),
    }
}
