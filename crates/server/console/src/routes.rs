//! The HTTP server of the web console, and the JSON routes under `/api` that its page calls.
//!
//! A *viewer* is a user of the page. The console asks the nodes under its own identity, and shares
//! their answers among viewers, so the routes check the roles of each viewer themselves. `site`
//! serves the files, and keeps the pages of other hosts away.
//!
//! *Spares* are the consoles of other members, to which a page turns if its own dies. *Survival* is
//! the report of what the loss of each zone would cost.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dynamokv_api::{Caller, Get, KeyspaceSettings, Request, RequestId};
use dynamokv_http::{AllowedHosts, Server};
use dynamokv_rpc::operator;
use dynamokv_rpc::pb::admin_client::AdminClient;
use dynamokv_rpc::pb::cancel_request::Scope;
use dynamokv_rpc::pb::workers_client::WorkersClient;
use dynamokv_rpc::pb::{self, RankedKey};
use dynamokv_security::{Access, Guard, Identity, Role, audit};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::method;
use crate::overview::Overview;
use crate::site::Screen;
use crate::{Cluster, Error, Top, cancel_warnings, copies};

/// All viewers share an answer for so long.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// Greatest number of connections. One browser opens up to six.
const CONNECTIONS_MAX: usize = 256;
const KEYS_SHOWN: usize = 10;

/// Configures and serves a console.
pub struct Console {
    cluster: Cluster,
    routes: Router,
    screen: Screen,
    identity: Option<Identity>,
    is_playground: bool,
}

impl Console {
    /// Shows this cluster. `keys` are the [routes of its keys](dynamokv_http::key_routes).
    pub fn new(cluster: Cluster, keys: Router) -> Self {
        Self {
            cluster,
            routes: keys,
            screen: Screen {
                hosts: AllowedHosts::default(),
                others: Box::new(Vec::new),
                secret: None,
            },
            identity: None,
            is_playground: false,
        }
    }

    /// Answers to these names, beside `localhost` and IP addresses.
    #[must_use]
    pub fn with_hosts(mut self, hosts: AllowedHosts) -> Self {
        self.screen.hosts = hosts;
        self
    }

    /// Names all consoles of the cluster, as `host:port`. A page turns to them if its own dies.
    #[must_use]
    pub fn with_others(mut self, others: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        self.screen.others = Box::new(others);
        self
    }

    /// Says that every viewer has the identity of the cluster's client, and so must know `secret`. The
    /// page takes that from its address, which ends with `#secret=` and the secret.
    #[must_use]
    pub fn acting_as(mut self, identity: Identity, secret: String) -> Self {
        self.identity = Some(identity);
        self.screen.secret = Some(secret);
        self
    }

    /// Shows the buttons of a playground, which these routes answer under `/playground`.
    #[must_use]
    pub fn with_playground(mut self, routes: Router) -> Self {
        self.routes = routes.fallback_service(self.routes);
        self.is_playground = true;
        self
    }

    /// Serves it, with TLS and identities by the rules of `guard`. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the listener has no address.
    pub fn serve(self, listener: TcpListener, guard: Arc<Guard>) -> io::Result<Server> {
        let screen = Arc::new(self.screen);
        let shared = Shared {
            cluster: self.cluster,
            screen: Arc::clone(&screen),
            identity: self.identity,
            is_playground: self.is_playground,
            overview: Mutex::default(),
            top: Mutex::default(),
            survival: Mutex::default(),
        };
        let routes = Router::new()
            .route("/api/viewer", get(viewer))
            .route("/api/cluster", get(overview))
            .route("/api/top", get(top))
            .route("/api/survival", get(survival))
            .route("/api/keyspace", get(keyspace))
            .route("/api/copies", post(key))
            .route("/api/preview", get(preview))
            .route("/api/cancel", post(cancel))
            .route("/api/workers", get(workers))
            .with_state(Arc::new(shared))
            .fallback_service(self.routes);
        Server::start_site(listener, (screen, routes), CONNECTIONS_MAX, guard)
    }
}

struct Shared {
    cluster: Cluster,
    screen: Arc<Screen>,
    identity: Option<Identity>,
    is_playground: bool,
    overview: Mutex<(Overview, Recent<Bytes>)>,
    top: Mutex<Recent<Arc<Top>>>,
    survival: Mutex<Recent<Value>>,
}

impl Shared {
    fn identity<'a>(&'a self, access: &'a Access) -> Option<&'a Identity> {
        access.identity().or(self.identity.as_ref())
    }

    fn allows(&self, access: &Access, role: Role, keyspace: &str, key: &[u8]) -> bool {
        self.identity(access)
            .is_none_or(|identity| identity.has_for_key(role, keyspace, key))
    }
}

/// The last answer of the nodes, and when it came.
struct Recent<T>(Option<(Instant, Result<T, Error>)>);

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Clone> Recent<T> {
    /// Returns the last answer if it is recent, and otherwise awaits `ask` and keeps its result.
    async fn or(&mut self, ask: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if let Some((_, answer)) = self.0.as_ref().filter(|(at, _)| at.elapsed() < SHARED_FOR) {
            return answer.clone();
        }
        let answer = ask.await;
        self.0 = Some((Instant::now(), answer.clone()));
        answer
    }
}

type Answer = Result<Json<Value>, Error>;
type With = State<Arc<Shared>>;

async fn viewer(State(shared): With, Extension(access): Extension<Access>) -> Json<Value> {
    let identity = shared.identity(&access);
    Json(json!({
        "name": identity.map(Identity::name),
        "roles": identity.map(|of| Vec::from_iter(of.grants().iter().map(ToString::to_string))),
        "spares": shared.screen.spares(),
        "is_playground": shared.is_playground,
    }))
}

async fn overview(State(shared): With) -> Result<Response, Error> {
    let (overview, recent) = &mut *shared.overview.lock().await;
    let look = async {
        let shown = serde_json::to_vec(&overview.look(&shared.cluster).await?);
        Ok(shown
            .map_err(|error| Error::Refused(error.to_string()))?
            .into())
    };
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        recent.or(look).await?,
    )
        .into_response())
}

async fn top(State(shared): With, Extension(access): Extension<Access>) -> Answer {
    let ask = async { shared.cluster.top().await.map(Arc::new) };
    let top = shared.top.lock().await.or(ask).await?;
    let shown = |keys: &[RankedKey]| {
        let readable = keys
            .iter()
            .filter(|of| shared.allows(&access, Role::Read, &of.keyspace, &of.key));
        Vec::from_iter(readable.take(KEYS_SHOWN).map(|of| {
            let [key, sort] = [&of.key, &of.sort].map(|bytes| BASE64_STANDARD.encode(bytes));
            json!({"keyspace": of.keyspace, "key": key, "sort": sort, "amount": of.amount})
        }))
    };
    Ok(Json(json!({
        "keyspaces": top.keyspaces, "is_estimate": top.is_estimate, "counted_ms_ago": top.counted_ms_ago,
        "hottest": shown(&top.hottest), "largest": shown(&top.largest),
    })))
}

async fn survival(State(shared): With) -> Answer {
    let ask = async {
        let survival = shared.cluster.ask_any(None, operator::survival).await?;
        Ok(json!({"zone_losses": zone_losses(&survival), "warnings": survival.warnings}))
    };
    Ok(Json(shared.survival.lock().await.or(ask).await?))
}

fn zone_losses(survival: &pb::SurvivalResponse) -> Value {
    let paragraph = |of: &pb::Paragraph| json!({"heading": of.heading, "lines": of.lines});
    survival.summary.iter().map(paragraph).collect()
}

#[derive(Deserialize)]
struct Keyspace {
    name: String,
}

/// Tells the page which requests a keyspace takes, so that it sends no others. Those would count as
/// errors of the cluster.
async fn keyspace(State(shared): With, Query(Keyspace { name }): Query<Keyspace>) -> Answer {
    let request = pb::SettingsRequest::default();
    let call = method!(AdminClient::settings);
    let all = shared.cluster.ask_any(request, call).await?.settings;

    let own = all
        .iter()
        .find(|of| KeyspaceSettings::keyspace_of(&of.name) == Some(name.as_str()));
    let own = own.and_then(|of| of.value.parse::<KeyspaceSettings>().ok());
    let own = own.unwrap_or_default();
    Ok(Json(json!({
        "has_items": !own.linearizable, "has_crdts": own.keeps_siblings(),
    })))
}

/// Key and sort key are in base64. They come in a body, since a query has no room for long ones.
#[derive(Deserialize)]
struct Named {
    keyspace: String,
    key: String,
    sort: String,
}

async fn key(
    State(shared): With,
    Extension(access): Extension<Access>,
    Json(named): Json<Named>,
) -> Answer {
    let decode = |field: &str, text: &str| {
        let bytes = BASE64_STANDARD.decode(text).map(Bytes::from);
        bytes.map_err(|_| Error::Refused(format!("{field}: must be base64")))
    };
    let key = decode("key", &named.key)?;
    let sort = decode("sort", &named.sort)?;
    let read = Request::new(named.keyspace, key.clone(), Get::default());
    access
        .authorize(&read)
        .map_err(|failure| Error::Denied(failure.message))?;
    let keyspace = read.keyspace().to_owned();
    let may_write = shared.allows(&access, Role::Write, &keyspace, &key);
    let mut shown = copies::copies(
        &shared.cluster,
        pb::ReadCopyRequest {
            keyspace,
            key,
            sort,
        },
    )
    .await?;
    shown["may_write"] = json!(may_write);
    Ok(Json(shown))
}

/// The membership change to preview. Without any field, it is the change in progress.
#[derive(Deserialize)]
struct Planned {
    zone: Option<String>,
    weight: Option<u32>,
    leave: Option<String>,
    remove: Option<String>,
}

async fn preview(State(shared): With, Query(planned): Query<Planned>) -> Answer {
    let joining = planned.zone.map(|zone| pb::PlannedNode {
        zone: Some(zone),
        weight: planned.weight,
        ..pb::PlannedNode::default()
    });
    let request = pb::PreviewChangeRequest {
        joining: joining.into_iter().collect(),
        leaving: planned.leave.into_iter().collect(),
        removing: planned.remove.into_iter().collect(),
        ..pb::PreviewChangeRequest::default()
    };
    let is_in_progress = request == pb::PreviewChangeRequest::default();
    let cluster = &shared.cluster;
    let mut of = cluster
        .ask_any(request.clone(), method!(AdminClient::preview_change))
        .await?;
    let survival = cluster.ask_any(Some(request), operator::survival).await?;

    // A change in progress has already used a part of the free space that it needs, so the check
    // would report a false shortage.
    if !is_in_progress {
        let shortages = cluster
            .shortages(&cluster.members().await?, &of.nodes)
            .await;
        of.warnings
            .extend(shortages.iter().map(ToString::to_string));
    }

    let share = |of: &pb::PlannedShare| json!({"node": of.node, "partitions": of.partitions, "gains": of.gains, "losses": of.losses});
    Ok(Json(json!({
        "moves": of.moves, "bytes": of.bytes, "keys": of.keys, "warnings": of.warnings,
        "nodes": Vec::from_iter(of.nodes.iter().map(share)), "zone_losses": zone_losses(&survival),
    })))
}

#[derive(Deserialize)]
struct Cancel {
    dry_run: bool,
}

async fn cancel(
    State(shared): With,
    Extension(access): Extension<Access>,
    Json(Cancel { dry_run }): Json<Cancel>,
) -> Answer {
    let mut call = operator::cancel_call(Scope::All(true), dry_run);

    // The nodes see the identity of the console, so the role of a viewer is checked here.
    if let Some(viewer) = access.identity() {
        let name = viewer.name();
        if !viewer.has(Role::Maintain) {
            let reason = format!("{name} does not have the role `maintain`");
            let id = RequestId::current();
            let id = id.as_ref().map(RequestId::as_str);
            audit(access.caller(), Some(name), id, "POST /api/cancel", &reason);
            return Err(Error::Denied(reason));
        }
        name.clone_into(&mut call.on_behalf_of);
    }

    let members = shared.cluster.members().await?;
    let cancelled = shared
        .cluster
        .send_admin_command(&members, call, operator::cancel)
        .await?;
    Ok(Json(json!({
        "withdrawn": Vec::from_iter(cancelled.withdrawn.iter().map(|request| &request.what)),
        "aborted": cancelled.aborted,
        "going_on": cancelled.going_on,
        "warnings": cancel_warnings(&members, &cancelled),
    })))
}

#[derive(Deserialize)]
struct Node {
    node: String,
}

async fn workers(State(shared): With, Query(Node { node }): Query<Node>) -> Answer {
    let members = shared.cluster.members().await?;
    let member = members.iter().find(|member| member.node == node);
    let member = member.ok_or_else(|| Error::Refused("node: is not a member".to_owned()))?;
    let listed = shared.cluster.ask(
        &member.address,
        pb::ListWorkersRequest {},
        method!(WorkersClient::list_workers),
    );
    let worker = |of: pb::WorkerStatus| {
        json!({
            "name": of.name, "state": of.state, "done": of.done, "total": of.total, "unit": of.unit,
            "errors": of.errors, "last_error": of.last_error, "last_error_ms_ago": of.last_error_ms_ago,
        })
    };
    Ok(Json(
        listed.await?.workers.into_iter().map(worker).collect(),
    ))
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::Refused(_) => StatusCode::BAD_REQUEST,
            Self::Unreachable(_) | Self::Unsupported => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, Json(json!({"detail": self.to_string()}))).into_response()
    }
}
