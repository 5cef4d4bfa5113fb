//! Checks who may send which request, and records the requests of operators.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use dynamokv_security::{Access, Caller, Denied, Need, Role, audit};
use dynamokv_serve::{Session, TOKEN_HEADER};
use futures_util::future::{BoxFuture as Boxed, Either, FutureExt};
use http_body::{Frame, SizeHint};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::{Code, Status};

use super::codec::Answer;
use super::traced::serves;
use crate::pb::admin_server::SERVICE_NAME as OPERATORS;
use crate::pb::dynamo_rpc_server::SERVICE_NAME as PEERS;
use crate::pb::kv_server::SERVICE_NAME as CLIENTS;
use crate::pb::raw_kv_server::SERVICE_NAME as RAW;
use crate::pb::workers_server::SERVICE_NAME as WORKERS;
use crate::status::{denied, with_code};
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

/// Returns what a request to `path`, `/service/method`, needs. Probes and reflection need nothing.
fn need(path: &str) -> Need {
    let method = path.rsplit('/').next().unwrap_or_default();
    if serves(path, PEERS) {
        Need::Role(Role::Node)
    } else if serves(path, CLIENTS) || serves(path, WORKERS) {
        Need::Identity
    } else if serves(path, RAW) {
        Need::Role(Role::Write)
    } else if serves(path, OPERATORS) {
        if QUERIES.contains(&method) {
            Need::Identity
        } else {
            Need::Role(Role::Operate)
        }
    } else {
        Need::Nothing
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
                Ok(refusal(denied).into_http())
            };
            return Either::Right(refuse.boxed());
        }
    };
    let is_change = need == Need::Role(Role::Operate);
    if session.guard().is_open() && !is_change {
        request.extensions_mut().insert(access);
        return Either::Left(call(request));
    }
    let change = is_change.then(|| (session.caller().clone(), path.to_owned()));
    let token = header(TOKEN_HEADER).filter(|_| STREAMS.iter().any(|name| path.ends_with(name)));
    let ended = token.and_then(|token| session.guard().ended(token));
    request.extensions_mut().insert(access.clone());
    let work = access.clone().scope(call(request));
    let work = async move {
        let response = work.await?;
        if let Some((caller, method)) = change {
            let failure = Status::from_header_map(response.headers());
            let failure = failure.filter(|status| status.code() != Code::Ok);
            let outcome =
                failure.map_or_else(|| "done".to_owned(), |status| status.message().to_owned());
            let identity = access.identity().map(|identity| identity.name());
            record(&caller, identity, &method, &outcome);
        }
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

fn refusal(refused: Denied) -> Status {
    let failure = denied(refused.reason);
    let code = if refused.is_known {
        Code::PermissionDenied
    } else {
        Code::Unauthenticated
    };
    with_code(&status_of(failure), code)
}

fn record(caller: &Caller, identity: Option<&str>, method: &str, outcome: &str) {
    let request = RequestId::current();
    let request = request.as_ref().map(RequestId::as_str);
    audit(caller, identity, request, method, outcome);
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
            let status = status_of(denied("the token is not valid any more"));
            let mut trailers = HeaderMap::new();
            let added = with_code(&status, Code::Unauthenticated).add_header(&mut trailers);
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
const STREAMS: [&str; 2] = ["/Pipeline", "/ListKeys"];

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
                if need == Need::Role(Role::Operate) {
                    changes.push(method.name().to_owned());
                }
            }
        }
        for change in ["Leave", "Remove", "SetPlace", "Snapshot", "ChangeSettings"] {
            assert!(changes.iter().any(|name| name == change), "{change}");
        }
        for path in ["/grpc.health.v1.Health/Check", "/", "/dynamokv.v1.KvX/Get"] {
            assert_eq!(need(path), Need::Nothing, "{path}");
        }
    }
}
