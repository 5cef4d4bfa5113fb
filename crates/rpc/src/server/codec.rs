//! Serves gRPC on one connection of a `dynamokv_serve::Server`. Each stream of HTTP/2 is a call.
//!
//! A call passes these steps: the guard against writes that waited through a pause of the process
//! (`late`), the check of its cluster, the memory budget (`budgeted`), its request id (`traced`),
//! the check of its caller (`authorize`), the limit of requests (`admission`), and its service
//! (`routes`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::Failure;
use dynamokv_api::cluster_id::CLUSTER_HEADER;
use dynamokv_security::Protocol;
use dynamokv_security::keep_alive::KeepAlive;
use dynamokv_serve::{Codec, Connection, Session};
use futures_util::future::{Either, FutureExt};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt, BufReader};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request};
use tonic::{Status, TimeoutExpired};

use super::admission::admitted;
use super::authorize::authorized;
use super::budgeted::Budgeted;
use super::call::Answer;
use super::paths::{STORE_BATCH, STORE_PIPELINE, serves_peers};
use super::progress_reports::ProgressReports;
use super::routes::Routes;
use super::traced::traced;
use super::{KvFrontEnd, Load, http1, late, panics};
use crate::executor::StreamExecutor;
use crate::{RequestIds, deadline, status_of};

pub(super) struct Grpc {
    http2: http2::Builder<StreamExecutor>,
    routes: Routes,
    front_end: Option<KvFrontEnd>,
    load: Arc<Load>,
    ids: RequestIds,
    http1_response: String,
}

impl Grpc {
    pub(super) fn new(
        routes: Routes,
        front_end: Option<KvFrontEnd>,
        load: Load,
        streams_max: u32,
        http_address: Option<&str>,
    ) -> Self {
        let mut http2 = http2::Builder::new(StreamExecutor);
        http2
            .timer(TokioTimer::new())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(streams_max)
            // After a network outage, all streams may arrive cancelled.
            .max_pending_accept_reset_streams(streams_max as usize)
            // This count never falls, and a connection between nodes may last for months.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            // hyper only sends the pings. `KeepAlive::watch` in `serve` notices a dead connection.
            .keep_alive_timeout(KeepAlive::NEVER);
        Self {
            http2,
            routes,
            front_end,
            load: Arc::new(load),
            ids: RequestIds::default(),
            http1_response: http1::response(http_address),
        }
    }

    /// Refuses a call that is meant for another cluster. This comes before the check of the caller:
    /// another cluster does not know its token, and that refusal would end its retries.
    fn check_cluster(&self, headers: &HeaderMap) -> Result<(), Status> {
        let Some(front_end) = &self.front_end else {
            return Ok(());
        };
        let header = headers.get(CLUSTER_HEADER).map(|id| id.as_bytes());
        let checked = front_end.check_cluster(header);
        checked.map_err(|failure| status_of(failure.into()))
    }

    /// Answers a call, or cancels it at its deadline.
    fn call(
        &self,
        session: &Arc<Session>,
        budgeted: &Arc<Budgeted>,
        mut request: Request<Body>,
    ) -> impl Future<Output = Answer> + Send + use<> {
        // These calls can have watches, which learn from the session when they must end.
        if matches!(request.uri().path(), STORE_BATCH | STORE_PIPELINE) {
            request.extensions_mut().insert(Arc::clone(session));
        }

        let timeout = deadline::of_call(request.headers());
        let checked = self.check_cluster(request.headers());
        let budgeted = match checked.and_then(|()| budgeted.admit(request.uri().path())) {
            Ok(budgeted) => budgeted,
            Err(status) => return Either::Left(async { Ok(status.into_http()) }.boxed()),
        };
        let call = |request| {
            let work = admitted(
                Arc::clone(&self.load),
                self.routes.clone(),
                budgeted,
                request,
            );
            let failed = |failure: Failure| Ok(status_of(failure.into()).into_http());
            panics::caught(work).map(move |ended| ended.unwrap_or_else(failed))
        };
        let work = traced(&self.ids, request, |request| {
            authorized(session, request, call)
        });
        let Some(timeout) = timeout else {
            return Either::Left(work);
        };
        let expired = |_| Ok(Status::cancelled(TimeoutExpired(()).to_string()).into_http());
        Either::Right(
            tokio::time::timeout(timeout, work).map(move |ended| ended.unwrap_or_else(expired)),
        )
    }
}

impl Codec for Grpc {
    const ALPN: Protocol = Protocol::Http2;

    fn refuses_late_writes(&self) -> bool {
        true
    }

    async fn serve(&self, stream: impl Connection, session: Session) -> io::Result<()> {
        // Later reads are larger than this buffer, and so bypass it.
        let mut stream = BufReader::with_capacity(METHOD_BYTES, stream);
        let is_http1 = tokio::select! {
            biased;
            first = stream.fill_buf() => http1::begins(first?),
            () = session.stopping() => return Ok(()),
        };
        if is_http1 {
            return http1::refuse(stream, &self.http1_response).await;
        }

        let account = session.slot().account().clone();
        let window_bytes = stream_window_bytes(account.budget().memory_limit());
        let mut http2 = self.http2.clone();
        http2.initial_stream_window_size(window_bytes as u32);
        let budgeted = Arc::new(Budgeted {
            account,
            window_bytes,
            front_end: self.front_end.clone(),
        });

        let session = Arc::new(session);
        let progress_reports = ProgressReports::default();
        let calls = service_fn(|request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            if serves_peers(request.uri().path()) {
                // While a large message of another node arrives slowly, that node is told so, and
                // does not take this one for silent.
                request = progress_reports.attach(request);
            }
            let request = late::guarded(request, session.arrival());
            self.call(&session, &budgeted, request)
        });

        let stream = KeepAlive::new(KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT).watch(stream);
        let connection = http2.serve_connection(TokioIo::new(stream), calls);
        let ended = session.drive(connection, http2::Connection::graceful_shutdown);
        ended.await.map_err(io::Error::other)
    }
}

/// Returns the receive window of a stream. A client can fill it without being admitted, so it
/// follows the memory limit.
fn stream_window_bytes(memory_limit: Option<usize>) -> usize {
    let share = memory_limit.map_or(usize::MAX, |limit| limit / 4_096);
    share.clamp(STREAM_WINDOW_BYTES_MIN, STREAM_WINDOW_BYTES_MAX)
}

/// Enough to tell the preface of HTTP/2 from a method of HTTP/1.
const METHOD_BYTES: usize = 4;
/// Room for one large value beside many small ones.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const STREAM_WINDOW_BYTES_MAX: usize = 2 << 20;
const STREAM_WINDOW_BYTES_MIN: usize = 96 << 10;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
