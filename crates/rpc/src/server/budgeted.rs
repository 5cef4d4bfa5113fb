//! Serves calls within the memory budget of a process that has a memory limit.
//!
//! Each connection has an *account* in the budget, and each buffer a *charge* on that account,
//! which lasts until it is dropped. The calls of other nodes are exempt: the budget of their own
//! node has admitted them.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use dynamokv_serve::{Account, Charge, Purpose};
use futures_util::future::Either;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{Extensions, HeaderMap, Request, Response};
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::KvFrontEnd;
use super::inbound::{Inbound, Received, refusal};
use super::paths::{STORE_BATCH, STORE_PIPELINE, serves_peers};
use super::pipeline::{Charged, Input};
use super::routes::Routes;
use super::shape;
use crate::framing::HEADER_BYTES;
use crate::pb;

const KV_PIPELINE: &str = "/dynamokv.v1.Kv/Pipeline";
/// Calls that return values, but not through the store that reserves memory for replies. Each
/// reserves room for one value here.
const OTHER_READS: [&str; 4] = ["/RawGet", "/RawScan", "/ReadRecords", "/ReadLocal"];
/// What a decoded field takes that is no operation, such as a record.
const FIELD_BYTES: usize = 256;

/// What a call takes beside its messages, in buffers of tonic and in its task.
const CALL_BYTES: usize = 16 << 10;

/// The calls of one connection.
pub(super) struct Budgeted {
    pub(super) account: Account,
    /// The receive window of each stream.
    pub(super) window_bytes: usize,
    pub(super) front_end: Option<KvFrontEnd>,
}

/// A call that has room in the budget.
pub(super) struct BudgetedCall {
    connection: Arc<Budgeted>,
    charge: Charge,
}

/// The charges of a call and of its message, in the extensions of a request that can be a watch.
#[derive(Clone, Default)]
pub(super) struct Charges(Vec<Arc<Mutex<Charge>>>);

impl Charges {
    /// Returns what keeps a charge. If the request has `Charges`, its handler can release it.
    fn keep(extensions: &mut Extensions, charge: Charge) -> Either<Charge, Arc<Mutex<Charge>>> {
        let Some(all) = extensions.get_mut::<Self>() else {
            return Either::Left(charge);
        };

        let shared = Arc::new(Mutex::new(charge));
        all.0.push(Arc::clone(&shared));
        Either::Right(shared)
    }

    pub(super) fn release(&self) {
        self.0.iter().for_each(|charge| charge.lock().set(0));
    }
}

impl BudgetedCall {
    pub(super) async fn run(self, routes: Routes, request: Request<Body>) -> Response<Body> {
        self.connection.call(routes, request, self.charge).await
    }
}

impl Budgeted {
    /// Admits a call before anything is allocated for it. Returns `None` if no budget applies.
    pub(super) fn admit(self: &Arc<Self>, path: &str) -> Result<Option<BudgetedCall>, Status> {
        if !self.account.is_limited() || serves_peers(path) {
            return Ok(None);
        }
        let mut charge = self.account.charge(Purpose::Request);
        charge.reserve_now(CALL_BYTES).map_err(refusal)?;

        let connection = Arc::clone(self);
        Ok(Some(BudgetedCall { connection, charge }))
    }

    async fn call(&self, routes: Routes, request: Request<Body>, charge: Charge) -> Response<Body> {
        let account = self.account.clone();
        // The shape says where the message has lists, whose elements take memory once decoded.
        let shape = shape::of_request(request.uri().path());
        let mut request = request.map(|body| Inbound::new(body, shape, account, self.window_bytes));
        request.extensions_mut().insert(self.account.clone());
        if request.uri().path() == STORE_BATCH {
            request.extensions_mut().insert(Charges::default());
        }
        // A batch may be a watch, whose handler releases the charges before its long wait.
        let charge = Charges::keep(request.extensions_mut(), charge);

        let path = request.uri().path();
        let response = match &self.front_end {
            Some(front_end) if path == STORE_PIPELINE => pipeline::<pb::Calls>(front_end, request),
            Some(front_end) if path == KV_PIPELINE => {
                pipeline::<pb::PipelineRequest>(front_end, request)
            }
            _ if path.ends_with("/ServerReflectionInfo") => Ok(streaming(routes, request).await),
            _ => self.single(routes, request).await,
        };
        let (mut head, body) = match response {
            Ok(response) => response.into_parts(),
            Err(status) => return status.into_http(),
        };

        // The reply is encoded when the body is polled, and its reservation lasts until then.
        let mut reserved = head.extensions.remove::<Arc<Charge>>();
        let account = self.account.clone();
        let body = body.map_frame(move |frame| {
            let _until_the_body_ends = &charge;
            // From here on, the encoded bytes have a charge of their own until they are sent.
            let frame = frame.map_data(|encoded| account.unsent(encoded));
            drop(reserved.take());
            frame
        });
        Response::from_parts(head, Body::new(body))
    }

    /// Serves a call whose request is one message.
    async fn single(
        &self,
        routes: Routes,
        request: Request<Inbound>,
    ) -> Result<Response<Body>, Status> {
        let (mut head, inbound) = request.into_parts();
        let path = head.uri.path();
        let field_bytes = if path.ends_with("/Batch") {
            Charge::OPERATION_BYTES
        } else {
            FIELD_BYTES
        };
        let message = inbound.only(field_bytes).await?;
        let (framed, charge) = message.map(|it| (it.framed, it.charge)).unzip();
        let _charge = charge.map(|charge| Charges::keep(&mut head.extensions, charge));

        let mut reserved = None;
        if OTHER_READS.iter().any(|method| path.ends_with(method)) {
            reserved = Some(self.account.reserve_value().await.map_err(refusal)?);
        }

        let body = Body::new(Full::new(framed.unwrap_or_default()));
        let Ok(mut response) = routes.call(Request::from_parts(head, body)).await;
        if let Some(reserved) = reserved {
            response.extensions_mut().insert(Arc::new(reserved));
        }
        Ok(response)
    }
}

/// Serves a call whose request is a stream. tonic keeps a buffer of the size of the largest
/// message, and so its charge stays.
async fn streaming(routes: Routes, request: Request<Inbound>) -> Response<Body> {
    let mut largest: Option<Charge> = None;
    let frame = move |Received { framed, mut charge }| {
        // Only the client can release this memory, by ending the stream.
        charge.set_awaits_client(true);
        largest = largest
            .take()
            .into_iter()
            .chain([charge])
            .max_by_key(Charge::bytes);
        Frame::data(framed)
    };
    let request = request.map(|inbound| Body::new(StreamBody::new(inbound.all().map_ok(frame))));
    let Ok(response) = routes.call(request).await;
    response
}

/// Serves a pipeline without the buffers of tonic, so that an idle one keeps no memory.
fn pipeline<M: Input>(
    front_end: &KvFrontEnd,
    request: Request<Inbound>,
) -> Result<Response<Body>, Status> {
    let request = request.map(|inbound| inbound.all().map(|message| decode::<M>(message?)).boxed());
    let response = front_end.open_pipeline(tonic::Request::from_http(request))?;
    let (metadata, messages, _) = response.into_parts();

    let mut response = Response::new(Body::new(StreamBody::new(frames(messages))));
    *response.headers_mut() = metadata.into_headers();
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

fn decode<M: Input>(Received { framed, charge }: Received) -> Result<Charged<M>, Status> {
    // The first byte of gRPC's header flags compression.
    if framed[0] != 0 {
        return Err(Status::unimplemented("compression is not supported"));
    }
    let message = M::decode(framed.slice(HEADER_BYTES..));
    let message = message.map_err(|error| Status::internal(error.to_string()))?;
    Ok(Charged {
        message,
        charge: Some(Arc::new(charge)),
    })
}

/// Returns a frame for each message, and then the status as trailers.
fn frames(
    messages: impl Stream<Item = Result<impl Message, Status>> + Unpin,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    stream::unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        let status = match messages.next().await {
            Some(Ok(message)) => return Some((Ok(Frame::data(encode(&message))), Some(messages))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };

        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Some((added.map(|()| Frame::trailers(trailers)), None))
    })
}

fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(HEADER_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(length as u32);
    message.encode_raw(&mut framed);
    framed.into()
}
