//! Serves HTTP/1.1 on one connection of a `dynamokv_serve::Server`: runs hyper, checks the cluster,
//! host and caller of each request, and passes it to the routes.
//!
//! A connection that waits in a watch is *parked*: hyper is dropped to release its buffers. When
//! the response is due, a new instance of hyper reads a *placeholder* request, and sends the
//! response to that; see `watch::parking`. A write is *late* if it may have waited while the
//! process was paused.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONNECTION, HOST, ORIGIN};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use dynamokv_api::cluster_id::{self, CLUSTER_HEADER, PREDECESSOR_HEADER};
use dynamokv_api::{ErrorKind, Failure, Reason, RequestId, Store};
use dynamokv_proto::request_id;
use dynamokv_security::{Need, TlsMode, audit};
use dynamokv_serve::{Account, Codec, Connection, Limit, Session};
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use futures_util::poll;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;

use crate::activity::{ActiveRequest, Activity};
use crate::problem::Problem;
use crate::retry;
use crate::stream::Stream;
use crate::unread_body::UnreadBody;
use crate::watch::parking::{self, Parking, Waiting};
use crate::watch::waiters::{Waiters, is_watch, watched_keyspace};
use crate::{AllowedHosts, Site};

pub(crate) struct Http {
    pub(crate) routes: Router,
    pub(crate) front: Front,
    pub(crate) waiters: Waiters,
    /// The store whose cluster the responses name.
    pub(crate) store: Option<Arc<dyn Store>>,
}

/// What keeps the web pages of other hosts from a port: a list of allowed names, or a *site*, such
/// as the console, which sees each request first and may answer it.
pub(crate) enum Front {
    Hosts(AllowedHosts),
    Site(Arc<dyn Site>),
}

impl Codec for Http {
    const WAITS_FOR_SLOT: bool = true;

    /// Only the routes of a store are known to refuse late writes.
    fn refuses_late_writes(&self) -> bool {
        self.store.is_some()
    }

    async fn serve(&self, stream: impl Connection, session: Session) -> io::Result<()> {
        let activity = Arc::new(Activity::new(Arc::clone(session.slot())));
        let mut stream = Stream::new(stream, Arc::clone(&activity));

        let mut due = None;
        loop {
            // Boxed, so that its memory is released while the connection is parked.
            let served = Box::pin(self.serve_requests(&mut stream, &session, &activity, due));
            let Some(watch) = served.await? else {
                return Ok(());
            };

            due = tokio::select! {
                biased;
                response = watch.response => Some(response),
                closed = stream.closed() => return closed,
            };
            stream.put_back(&watch.placeholder);
        }
    }
}

/// Probes and the description of the interface are open to everyone.
const OPEN: [&str; 4] = ["/livez", "/readyz", "/rolloutz", "/openapi.json"];

impl Http {
    /// Serves until the connection ends, or can be [parked](parking) for the returned watch. `due`
    /// is the response to the first request, if that is the placeholder for a watch.
    async fn serve_requests(
        &self,
        stream: &mut Stream<impl Connection>,
        session: &Session,
        activity: &Arc<Activity>,
        due: Option<Response>,
    ) -> io::Result<Option<Waiting>> {
        let is_resumed = due.is_some();
        let due = Mutex::new(due);
        let parking = Parking::default();
        let routes = TowerToHyperService::new(self.routes.clone());
        let requests = service_fn(|request: Request<Incoming>| {
            let mut request = request.map(UnreadBody::of);
            let respond = |request| self.respond(session, &routes, request, activity.begin());

            let response = if let Some(response) = due.lock().take() {
                std::future::ready(response).boxed().left_future()
            } else if is_watch(request.uri()) {
                parking::detach(&mut request);
                let body = request.body().clone();
                let watch = Waiting {
                    placeholder: parking::placeholder(&request),
                    response: respond(request).boxed(),
                };
                parking.offer(watch, body).boxed().left_future()
            } else {
                respond(request).right_future()
            };
            response.map(Ok::<_, !>)
        });

        // `Activity` limits the time for a head; hyper's timeout would also close idle connections.
        let mut connection = http1::Builder::new()
            .header_read_timeout(None)
            .keep_alive(session.stopping().now_or_never().is_none())
            .serve_connection(TokioIo::new(stream), requests);

        // Hyper must read the placeholder before a stop, which closes an idle connection at once.
        if is_resumed && let Poll::Ready(ended) = poll!(&mut connection) {
            return ended.map(|()| None).map_err(io::Error::other);
        }

        // The connection is polled first, so this sees its latest state and needs no waker.
        let parked = poll_fn(|_| {
            let watch = activity.is_flushed().then(|| parking.take());
            watch.flatten().map_or(Poll::Pending, Poll::Ready)
        });
        let driven = session.drive(&mut connection, |mut connection| {
            Pin::new(&mut **connection).graceful_shutdown();
        });
        let watch = tokio::select! {
            biased;
            ended = driven => return ended.map(|()| None).map_err(io::Error::other),
            () = activity.overdue() => return Ok(None),
            watch = parked => watch,
        };

        // Hyper may have read ahead into the next request, which its successor must get.
        let parts = connection.into_parts();
        parts.io.into_inner().put_back(&parts.read_buf);
        Ok(Some(watch))
    }

    fn respond(
        &self,
        session: &Session,
        routes: &TowerToHyperService<Router>,
        mut request: Request<UnreadBody>,
        under_way: ActiveRequest,
    ) -> impl Future<Output = Response> + use<> {
        let account = Some(session.slot().account())
            .filter(|it| it.is_limited())
            .cloned();
        if let Some(account) = &account {
            request.extensions_mut().insert(account.clone());
        }

        let rest = request.body().clone();
        // After a long pause of the process, the connection closes with this response.
        let is_last = session.ends_after_pause();
        // By this, the routes refuse a late write.
        request.extensions_mut().insert(session.arrival());

        // The cluster is checked before the caller, whose token another cluster would not know.
        let cluster = self.store.as_ref().and_then(|store| store.cluster_id());
        let named = request
            .headers()
            .get(CLUSTER_HEADER)
            .map(|id| id.as_bytes());
        let answer = match (cluster_id::check(named, || cluster), &self.front) {
            (Err(failure), _) => {
                // Name the cluster that this one has replaced by a restore, so that the clients of
                // that one can change over.
                let predecessor = self.store.as_ref().and_then(|store| store.predecessor());
                let header = predecessor.map(|id| [(PREDECESSOR_HEADER, cluster_id::format(id))]);
                std::future::ready(Ok((header, Problem::from(failure)).into_response())).boxed()
            }
            (_, Front::Hosts(hosts)) => self.authorized(session, Some(hosts), routes, request),
            (_, Front::Site(site)) => self.of_site(session, site.as_ref(), routes, request),
        };

        async move {
            let Ok(mut answer) = answer.await;
            rest.discard(under_way);
            if let Some(account) = account {
                answer = Box::pin(charged(answer, &account)).await;
            }
            if let Some(id) = cluster.and_then(|id| cluster_id::format(id).try_into().ok()) {
                answer.headers_mut().insert(CLUSTER_HEADER, id);
            }
            if is_last {
                let close = HeaderValue::from_static("close");
                answer.headers_mut().insert(CONNECTION, close);
            }
            without_caching(answer)
        }
    }

    fn of_site(
        &self,
        session: &Session,
        site: &dyn Site,
        routes: &TowerToHyperService<Router>,
        request: Request<UnreadBody>,
    ) -> BoxFuture<'static, Result<Response, !>> {
        let headers = site.headers(request.headers());
        let answer = match site.answer(request.method(), request.uri(), request.headers()) {
            Some(answer) => {
                if let Some(failure) = answer.extensions().get::<Failure>() {
                    audit_refusal(session, &request, &failure.message);
                }
                std::future::ready(Ok(answer)).boxed()
            }
            None => self.authorized(session, None, routes, request),
        };
        answer
            .map_ok(|answer| (headers, answer).into_response())
            .boxed()
    }

    /// Calls the routes, or refuses the caller. The request has its `Caller` and its `Access` in
    /// its extensions; keys are checked where they are served.
    fn authorized(
        &self,
        session: &Session,
        hosts: Option<&AllowedHosts>,
        routes: &TowerToHyperService<Router>,
        mut request: Request<UnreadBody>,
    ) -> BoxFuture<'static, Result<Response, !>> {
        let path = request.uri().path();
        let need = if OPEN.contains(&path) {
            Need::Nothing
        } else {
            Need::Identity
        };
        let text = |name| Some(request.headers().get(name)?.to_str().unwrap_or("?"));
        // Only a port that does not require identities needs this protection from foreign web
        // pages.
        if need != Need::Nothing
            && session.guard().clients != TlsMode::Required
            && let Some(Err(reason)) = hosts.map(|hosts| hosts.check(text(HOST), text(ORIGIN)))
        {
            audit_refusal(session, &request, reason);
            let failure = Failure::new(ErrorKind::Denied, Reason::Denied, reason);
            return Box::pin(std::future::ready(Ok(
                Problem::from(failure).into_response()
            )));
        }
        let header = |name: &'static str| request.headers().get(name)?.to_str().ok();
        let access = match session.authorize(need, header) {
            Ok(access) => access,
            Err(refusal) => {
                let method = method_of(&request);
                let id = request_id(request.headers());
                return Box::pin(async move {
                    let denied = refusal.report(&method, id).await;
                    Ok(Problem::from(denied).into_response())
                });
            }
        };
        let watched = watched_keyspace(request.uri());
        // A watch ends early if the connection is closing, or its caller loses its access.
        let interruption = watched.is_some().then(|| session.interruption(header));

        request.extensions_mut().insert(session.caller().clone());
        request.extensions_mut().insert(access.clone());
        let answer = if session.guard().is_open() {
            routes.call(request).boxed()
        } else {
            access.scope(routes.call(request)).boxed()
        };

        match watched.zip(interruption) {
            Some((keyspace, interruption)) => self
                .waiters
                .clone()
                .wait(keyspace, answer, interruption)
                .boxed(),
            None => answer,
        }
    }
}

/// Serves a request within `limit`, or refuses it before its body is read.
pub(crate) async fn admit(State(limit): State<Limit>, request: Request, next: Next) -> Response {
    match limit.admit(1) {
        Ok(_permit) => next.run(request).await,
        Err(error) => {
            Problem::from(retry::unparsed(request.uri(), Failure::from(error))).into_response()
        }
    }
}

/// Charges a response that is complete in memory, until the client has read it.
async fn charged(answer: Response, account: &Account) -> Response {
    if answer.body().size_hint().exact().is_none() {
        return answer;
    }
    let (head, body) = answer.into_parts();
    let bytes = match to_bytes(body, usize::MAX).await {
        Ok(bytes) => bytes,
        Err(error) => {
            let failure = Failure::new(ErrorKind::Internal, Reason::Other, error.to_string());
            return Problem::from(failure).into_response();
        }
    };
    // The copy is charged in place of the original. Dropping that ends the charge of its value, and
    // releases the spare capacity of a JSON buffer.
    let copy = Bytes::copy_from_slice(&bytes);
    Response::from_parts(head, Body::from(account.unsent(copy)))
}

/// Returns the `method` of a request in the audit log.
fn method_of(request: &Request<UnreadBody>) -> String {
    format!("{} {}", request.method(), request.uri().path())
}

/// Records a request that is refused before its caller is identified.
fn audit_refusal(session: &Session, request: &Request<UnreadBody>, reason: &str) {
    let id = request_id(request.headers());
    let id = id.as_ref().map(RequestId::as_str);
    audit(session.caller(), None, id, &method_of(request), reason);
}

/// Prevents caching, which is otherwise allowed for some responses.
fn without_caching(mut answer: Response) -> Response {
    let headers = answer.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}
