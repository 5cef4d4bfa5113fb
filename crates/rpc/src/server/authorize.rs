//! Decides which identity or role each gRPC method needs, and refuses the callers that lack it. The
//! response of a stream also ends when the access token of its caller does.
//!
//! The *guard* has the security rules of the server. It is *open* if it asks no caller for an
//! identity. An `Access` is what it has found out about the caller of one request.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_security::{Access, Need, Role};
use dynamokv_serve::{Session, TOKEN_HEADER};
use futures_util::future::{BoxFuture as Boxed, Either, FutureExt};
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};

use super::Stopping;
use super::call::Answer;
use super::paths::{serves, serves_clients, serves_peers};
use crate::pb::admin_server::SERVICE_NAME as OPERATORS;
use crate::pb::backups_server::SERVICE_NAME as BACKUPS;
use crate::pb::control_server::SERVICE_NAME as CONTROL;
use crate::pb::keyspaces_server::SERVICE_NAME as KEYSPACES;
use crate::pb::monitor_server::SERVICE_NAME as MONITOR;
use crate::pb::raw_kv_server::SERVICE_NAME as RAW;
use crate::pb::recovery_server::SERVICE_NAME as RECOVERY;
use crate::pb::resources_server::SERVICE_NAME as RESOURCES;
use crate::pb::workers_server::SERVICE_NAME as WORKERS;
use crate::{RequestId, status_of};

/// Requests to the admin service that change nothing.
const QUERIES: [&str; 10] = [
    "Status",
    "Members",
    "Ring",
    "Hints",
    "Exchanges",
    "ReadLocal",
    "PreviewChange",
    "Transfers",
    "Settings",
    "KeyspaceSize",
];

/// Admin commands that give no access to data. The handler checks which settings are changed.
const MAINTENANCE: [&str; 7] = [
    "Leave",
    "Remove",
    "SetPlace",
    "Snapshot",
    "ChangeSettings",
    "Tokens",
    "RevokeToken",
];

/// Returns what a request to `path`, `/service/method`, needs. Probes and reflection need nothing.
/// The handler of `Control` checks the role for each of its operations.
fn need(path: &str) -> Need {
    let method = || path.rsplit('/').next().unwrap_or_default();
    if serves_peers(path) {
        Need::Role(Role::Node)
    } else if serves_clients(path)
        || serves(path, WORKERS)
        || serves(path, MONITOR)
        || serves(path, RESOURCES)
        || serves(path, CONTROL)
    {
        Need::Identity
    } else if serves(path, KEYSPACES) {
        Need::Role(Role::Maintain)
    } else if serves(path, BACKUPS) || serves(path, RECOVERY) {
        match method() {
            "FinishBackup" | "ReadClusterState" => Need::Identity,
            _ => Need::Role(Role::Operate),
        }
    } else if serves(path, RAW) {
        match method() {
            "RawGet" | "RawScan" => Need::Role(Role::Read),
            _ => Need::Role(Role::Write),
        }
    } else if serves(path, OPERATORS) {
        if QUERIES.contains(&method()) {
            Need::Identity
        } else if MAINTENANCE.contains(&method()) {
            Need::Role(Role::Maintain)
        } else {
            Need::Role(Role::Operate)
        }
    } else if path.starts_with("/grpc.health.") || path.starts_with("/grpc.reflection.") {
        Need::Nothing
    } else {
        // A service that the host has added must not be open by mistake.
        Need::Identity
    }
}

/// Returns whether a request to `path` is known to change nothing.
pub(super) fn is_query(path: &str) -> bool {
    match need(path) {
        Need::Nothing | Need::Role(Role::Read) => true,
        Need::Identity => {
            path.ends_with("/ReadRecords")
                || [OPERATORS, WORKERS, MONITOR, RESOURCES]
                    .iter()
                    .any(|service| serves(path, service))
        }
        _ => false,
    }
}

/// Runs `call`, or refuses the caller. The request has its [`Access`] in its extensions.
pub(super) fn authorized<F: Future<Output = Answer> + Send + 'static>(
    session: &Session,
    mut request: Request<Body>,
    call: impl FnOnce(Request<Body>) -> F,
) -> Either<F, Boxed<'static, Answer>> {
    let path = request.uri().path();
    let need = need(path);
    let header = |name: &'static str| request.headers().get(name)?.to_str().ok();
    let access = match session.authorize(need, header) {
        Ok(access) => access,
        Err(refused) => {
            let method = path.to_owned();
            let refuse = async move {
                let denied = refused.report(&method, RequestId::current()).await;
                Ok(status_of(denied.into()).into_http())
            };
            return Either::Right(refuse.boxed());
        }
    };
    let may_be_admin_command =
        matches!(need, Need::Role(Role::Maintain | Role::Operate)) || serves(path, CONTROL);
    let is_stream = STREAMS.iter().any(|name| path.ends_with(name));
    // A guard that does not check this request has not accepted its token.
    let token = (is_stream && access.identity().is_some()).then(|| header(TOKEN_HEADER));
    let token = token.flatten();
    let ended = token.and_then(|token| session.guard().ended(token));
    if is_stream {
        // This tells the handler when the stream must end, for example since the server stops.
        let stopping: Stopping = session.stream_stopping().boxed().shared();
        request.extensions_mut().insert(stopping);
    }
    if may_be_admin_command {
        // For the audit event: the access to an open server has no address.
        request.extensions_mut().insert(session.caller().clone());
    }
    if session.guard().is_open() {
        request.extensions_mut().insert(access);
        return Either::Left(call(request));
    }
    request.extensions_mut().insert(access.clone());
    // The handler runs as the caller, and so does the body, which a stream makes while it is sent.
    let work = access.clone().scope(call(request));
    let work = async move {
        let response = work.await?;
        let (head, body) = response.into_parts();
        let body = AuthorizedBody {
            body,
            access,
            ended,
        };
        Ok(Response::from_parts(head, Body::new(body)))
    };
    Either::Right(work.boxed())
}

/// A response that is made while it is sent: each part is made for the caller, and it ends when its
/// token does.
struct AuthorizedBody {
    body: Body,
    access: Access,
    ended: Option<Boxed<'static, ()>>,
}

impl http_body::Body for AuthorizedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(ended) = &mut self.ended
            && ended.poll_unpin(context).is_ready()
        {
            self.ended = None;
            // Dropping the body ends the work behind it.
            self.body = Body::default();
            let reason = "the token is not valid any more";
            let failure = Failure::new(ErrorKind::Denied, Reason::Unauthenticated, reason);
            let mut trailers = HeaderMap::new();
            let added = status_of(failure.into()).add_header(&mut trailers);
            return Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))));
        }
        let Self { body, access, .. } = &mut *self;
        access.enter(|| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Requests that may last as long as a client wants.
const STREAMS: [&str; 4] = ["/Pipeline", "/ListKeys", "/RawScan", "/Replicate"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb;

    #[test]
    fn each_method_needs_a_role() {
        let file =
            <prost_types::FileDescriptorSet as prost::Message>::decode(pb::FILE_DESCRIPTOR_SET);
        let services = file
            .map(|set| set.file.into_iter().flat_map(|file| file.service))
            .into_iter()
            .flatten();
        let mut changes = Vec::new();
        for service in services {
            for method in &service.method {
                let path = format!("/dynamokv.v1.{}/{}", service.name(), method.name());
                let need = need(&path);
                assert_ne!(need, Need::Nothing, "{path}");
                if need == Need::Role(Role::Maintain) {
                    changes.push(method.name().to_owned());
                }
            }
        }
        for change in ["Leave", "Remove", "SetPlace", "Snapshot", "ChangeSettings"] {
            assert!(changes.iter().any(|name| name == change), "{change}");
        }
        for (path, role) in [
            ("Admin/CreateToken", Role::Operate),
            ("Backups/ReadTokens", Role::Operate),
            ("Recovery/RestoreBatch", Role::Operate),
            ("RawKV/RawGet", Role::Read),
            ("RawKV/RawScan", Role::Read),
            ("RawKV/RawPut", Role::Write),
            ("RawKV/RawDelete", Role::Write),
        ] {
            assert_eq!(need(&format!("/dynamokv.v1.{path}")), Need::Role(role));
        }
        assert_eq!(need("/grpc.health.v1.Health/Check"), Need::Nothing);
        for path in ["/", "/shop.Stock/Count"] {
            assert_eq!(need(path), Need::Identity, "{path}");
            assert!(!is_query(path), "{path}");
        }
    }
}
