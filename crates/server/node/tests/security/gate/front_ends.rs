//! Sends a plain request by each front end.

use std::sync::Arc;

use dynamokv::api::{
    Caller, ErrorKind, Failure, Method, Operation, Reason, Request, Response, Store, Trusted,
};
use dynamokv::rpc::pb::items_client::ItemsClient;
use dynamokv::rpc::pb::kv_client::KvClient;
use dynamokv::rpc::pb::{self, operation, operation_result};
use dynamokv::rpc::{endpoint, failure_in};
use dynamokv_proto::KvRequest;
use dynamokv_testkit::http;
use futures_util::stream;

/// The reason and the limit of a failure.
pub(super) type Verdict = Result<(), (Reason, Option<u64>)>;

pub(super) enum FrontEnd {
    Direct(Arc<dyn Store>),
    Unary(String),
    Batch(String),
    Pipeline(String),
    Http(String),
}

impl FrontEnd {
    /// All that speak a protocol at these addresses.
    pub(super) fn at(grpc: &str, http: &str) -> Vec<Self> {
        let by_grpc = [Self::Unary, Self::Batch, Self::Pipeline].map(|way| way(grpc.to_owned()));
        let by_http = Self::Http(http.to_owned());
        by_grpc.into_iter().chain([by_http]).collect()
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Direct(_) => "a direct call".to_owned(),
            Self::Unary(address) => format!("gRPC at {address}"),
            Self::Batch(address) => format!("a batch at {address}"),
            Self::Pipeline(address) => format!("a pipeline at {address}"),
            Self::Http(address) => format!("HTTP at {address}"),
        }
    }

    /// The protocol has no ranges and listings in batches and pipelines.
    pub(super) fn has(&self, method: Method) -> bool {
        !matches!(self, Self::Batch(_) | Self::Pipeline(_))
            || !matches!(
                method,
                Method::Range | Method::ListKeys | Method::DeleteRange
            )
    }

    /// With a token, the caller is one that may not use the key.
    pub(super) async fn send(&self, request: Request, token: Option<&str>) -> Verdict {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let sent = match self {
            Self::Direct(store) => {
                let caller: &dyn Caller = if token.is_some() { &Stranger } else { &Trusted };
                store.send::<Response>(caller, request).await.map(drop)
            }
            Self::Http(address) => return by_http(address, request, bearer).await,
            Self::Unary(address) | Self::Batch(address) | Self::Pipeline(address) => {
                let sent = self.by_grpc(address, request.try_into().unwrap(), bearer);
                let failure = sent.await.unwrap_or_else(|status| {
                    Some(failure_in(&status).unwrap_or_else(|| panic!("{status}")))
                });
                failure.map_or(Ok(()), |failure| Err(failure.into()))
            }
        };
        sent.inspect_err(|failure: &Failure| println!("{}: {failure}", self.name()))
            .map_err(|failure| (failure.reason, failure.limit))
    }

    async fn by_grpc(
        &self,
        address: &str,
        request: KvRequest,
        bearer: Option<String>,
    ) -> Result<Option<pb::Failure>, tonic::Status> {
        let channel = endpoint(address).unwrap().connect_lazy();
        let identify = |mut call: tonic::Request<()>| {
            if let Some(bearer) = &bearer {
                call.metadata_mut()
                    .insert("authorization", bearer.parse().unwrap());
            }
            Ok(call)
        };
        let mut items = ItemsClient::with_interceptor(channel.clone(), identify);
        let mut kv = KvClient::with_interceptor(channel, identify);
        let operation = match (self, request) {
            (Self::Unary(_), KvRequest::Get(get)) => return kv.get(get).await.map(|_| None),
            (Self::Unary(_), KvRequest::Put(put)) => return kv.put(put).await.map(|_| None),
            (Self::Unary(_), KvRequest::Delete(del)) => return kv.delete(del).await.map(|_| None),
            (_, KvRequest::Range(range)) => return kv.range(range).await.map(|_| None),
            (_, KvRequest::ListKeys(list)) => return kv.list_keys(list).await.map(|_| None),
            (_, KvRequest::DeleteRange(range)) => {
                return items.delete_range(range).await.map(|_| None);
            }
            (_, KvRequest::Get(get)) => operation::Operation::Get(get),
            (_, KvRequest::Put(put)) => operation::Operation::Put(put),
            (_, KvRequest::Delete(delete)) => operation::Operation::Delete(delete),
            (_, other) => panic!("add {other:?}"),
        };
        let operation = pb::Operation {
            operation: Some(operation),
        };
        let result = if let Self::Batch(_) = self {
            let operations = vec![operation];
            let response = kv.batch(pb::BatchRequest { operations }).await?;
            response.into_inner().results.remove(0)
        } else {
            let id = 7;
            let operation = Some(operation);
            let operations = vec![pb::NumberedOperation { id, operation }];
            let input = stream::iter([pb::PipelineRequest { operations }]);
            let message = kv.pipeline(input).await?.into_inner().message().await?;
            message.unwrap().results.remove(0).result.unwrap()
        };
        Ok(match result.result.unwrap() {
            operation_result::Result::Failure(failure) => Some(failure),
            _ => None,
        })
    }
}

async fn by_http(address: &str, request: Request, bearer: Option<String>) -> Verdict {
    use base64::Engine;
    let key = String::from_utf8(request.key.to_vec()).unwrap();
    let (verb, path, quorum) = match request.method() {
        Method::Get => ("GET", format!("keys/{key}?"), "r"),
        Method::Put => ("PUT", format!("keys/{key}?"), "w"),
        Method::Delete => ("DELETE", format!("keys/{key}?"), "w"),
        Method::Range => ("GET", format!("items/{key}?"), "r"),
        Method::ListKeys => ("GET", format!("keys?prefix={key}"), "r"),
        Method::DeleteRange => ("DELETE", format!("items/{key}?"), "w"),
        other => panic!("add {other:?}"),
    };
    let mut path = format!("/v1/keyspaces/{}/{path}", request.keyspace());
    path.extend(request.quorum.map(|value| format!("&{quorum}={value}")));
    path.extend((request.timeout).map(|time| format!("&timeout_ms={}", time.as_millis())));
    let mut context = None;
    let mut body = "";
    if let Operation::Write(write) = &request.operation {
        path.extend(write.ttl.map(|ttl| format!("&ttl_ms={}", ttl.as_millis())));
        context = Some(base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(&write.context));
        body = str::from_utf8(write.value.as_deref().unwrap_or_default()).unwrap();
    }
    let headers = [("authorization", &bearer), ("dynamokv-context", &context)];
    let headers = headers.map(|(name, value)| Some((name, value.as_deref()?)));
    let headers: Vec<_> = headers.into_iter().flatten().collect();
    let answer = http::send(address, verb, &path, &headers, body).await;
    if [200, 204, 300, 404].contains(&answer.status) {
        return Ok(());
    }
    let problem: serde_json::Value = serde_json::from_str(&answer.body).unwrap();
    let reason = Reason::named(problem["reason"].as_str().unwrap_or_default());
    Err((reason, problem["limit"].as_u64()))
}

struct Stranger;

impl Caller for Stranger {
    fn authorize(&self, _: &Request) -> Result<(), Failure> {
        Err(Failure::new(ErrorKind::Denied, Reason::Denied, "no role"))
    }
}
