//! The routes for monitoring: liveness, readiness, the check before the next step of a rolling
//! restart, and metrics. Nodes and gateways answer them by implementing `AdminTarget`.

use std::fmt;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use dynamokv_api::Store;
use dynamokv_api::cluster_id::{MEMBERS_HEADER, is_same_address};
use dynamokv_security::Access;
use dynamokv_serve::metrics::{self, Page};

use crate::problem::Problem;

/// A node or gateway that the admin port reports on.
pub trait AdminTarget: Clone + Send + Sync + 'static {
    /// Returns the reason if it does not serve requests.
    fn ready(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Returns the reason why a rollout must not go on to the next node yet. By default that is
    /// the reason of [`ready`](Self::ready).
    #[doc(hidden)]
    fn next_may_go(&self) -> impl Future<Output = Result<(), String>> + Send {
        self.ready()
    }

    /// The addresses at which the members serve HTTP; none unless it knows that of every member.
    fn member_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Problems that do not prevent serving, one line each.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The store that [confirms](Store::confirm) the callers of `/metrics`, if the server cannot
    /// check them by itself. A gateway, for example, must ask a node whether a token is valid.
    fn confirming(&self) -> Option<&dyn Store> {
        None
    }

    /// Writes the metrics. May read from a disk.
    ///
    /// # Errors
    /// Fails if the format cannot express a metric.
    fn metrics(&self, page: &mut Page<'_>) -> fmt::Result;
}

/// Returns the routes `/livez`, which succeeds while the process runs, `/readyz` and `/rolloutz`.
pub fn probes(target: impl AdminTarget) -> Router {
    probe_routes().with_state(target)
}

/// Returns the routes of [`probes`], and `/metrics` in the OpenMetrics text format.
pub fn operators<W: AdminTarget>(target: W) -> Router {
    probe_routes::<W>()
        .route("/metrics", get(scrape::<W>))
        .with_state(target)
}

fn probe_routes<W: AdminTarget>() -> Router<W> {
    Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readyz::<W>))
        .route("/rolloutz", get(rolloutz::<W>))
}

async fn rolloutz<W: AdminTarget>(State(target): State<W>) -> (StatusCode, String) {
    match target.next_may_go().await {
        Ok(()) => (StatusCode::OK, "the next node may go\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("wait: {reason}\n")),
    }
}

async fn readyz<W: AdminTarget>(State(target): State<W>, headers: HeaderMap) -> Response {
    // A caller may list addresses in this header, to learn which of them are members. The route
    // needs no identity, so the answer reveals no address that the caller has not named.
    let members = headers.get(MEMBERS_HEADER).map(|asked| {
        let known = target.member_addresses();
        let is_member = |asked: &&str| known.iter().any(|known| is_same_address(asked, known));
        let asked = asked.to_str().unwrap_or_default().split(',').map(str::trim);
        [(
            MEMBERS_HEADER,
            Vec::from_iter(asked.filter(is_member)).join(","),
        )]
    });

    let (status, text) = readiness(&target).await;
    (status, members, text).into_response()
}

async fn readiness(target: &impl AdminTarget) -> (StatusCode, String) {
    match target.ready().await {
        Ok(()) => {
            let warnings = target.warnings().into_iter();
            let warnings = warnings.map(|warning| format!("warning: {warning}\n"));
            let text = "ready\n".to_owned() + &warnings.collect::<String>();
            (StatusCode::OK, text)
        }
        Err(reason) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {reason}\n"),
        ),
    }
}

async fn scrape<W: AdminTarget>(
    State(target): State<W>,
    caller: Option<Extension<Access>>,
) -> Response {
    if let Some((store, Extension(caller))) = target.confirming().zip(caller)
        && let Err(failure) = caller.confirmed_by(store).await
    {
        return Problem::from(failure).into_response();
    }
    let write = move || metrics::text(move |page| target.metrics(page));
    match tokio::task::spawn_blocking(write).await {
        Ok(Ok(page)) => ([(header::CONTENT_TYPE, OPENMETRICS)], page).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
