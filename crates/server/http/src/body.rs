//! Reads the bodies of requests within the memory budget, and moves the encoding and decoding of
//! large ones off the threads that serve requests.
//!
//! A *charge* is the memory that a buffer takes from the budget. It *awaits the client* while only
//! the client can release it, and a connection that stalls then may be closed. A *lane* is a permit
//! to run one heavy job on another thread.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_serve::{Charge, Lanes, Purpose};
use futures_util::StreamExt;

use crate::backend::Backend;
use crate::problem::Problem;
use crate::{path, retry};

/// Reads the body of the request for `uri`, once the memory budget has room for it. `what` follows
/// "the limit of" in an error.
pub(crate) async fn read(
    body: Body,
    uri: &Uri,
    what: &str,
    bytes_max: usize,
    charge: &mut Option<Charge>,
) -> Result<Bytes, Problem> {
    let too_large = || {
        let detail = format!("body: too large; the limit of {what} is {bytes_max} bytes");
        let failure = Failure::beyond(Reason::Length, bytes_max as u64, detail);
        Problem::of(StatusCode::PAYLOAD_TOO_LARGE, failure)
    };
    // Refuse before the client sends the body.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }

    let announced = body.size_hint().lower() as usize;
    let refused = |error| Problem::from(retry::unparsed(uri, Failure::from(error)));
    let read = async {
        let mut bytes = Vec::new();
        make_room(&mut bytes, announced, charge)
            .await
            .map_err(refused)?;

        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| Problem::bad_request(format!("body: {error}")))?;
            let length = bytes.len() + chunk.len();
            if length > bytes_max {
                return Err(too_large());
            }
            if length > bytes.capacity() {
                let capacity = length.next_power_of_two().min(bytes_max);
                make_room(&mut bytes, capacity, charge)
                    .await
                    .map_err(refused)?;
            }
            bytes.extend_from_slice(&chunk);
        }

        if let Some(charge) = charge {
            charge.set_awaits_client(false);
        }
        Ok(bytes.into_boxed_slice().into())
    };
    tokio::time::timeout(READ_MAX, read).await.map_err(|_| {
        let detail = format!("body: incomplete after {READ_MAX:?}");
        Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
    })?
}

/// Enlarges a buffer that the client is to fill.
async fn make_room(
    buffer: &mut Vec<u8>,
    capacity: usize,
    charge: &mut Option<Charge>,
) -> Result<(), dynamokv_serve::Error> {
    if let Some(charge) = charge {
        // The wait for memory is the server's, and must not count as a stall of the client.
        charge.set_awaits_client(false);
        charge.reserve(capacity).await?;
        charge.set_awaits_client(true);
    }
    buffer.reserve_exact(capacity - buffer.len());
    Ok(())
}

/// Runs `work`, which makes the response for `uri` of so many bytes of values; a large one in a lane
/// of its keyspace. Its copies are charged until the response is sent.
pub(crate) async fn encode(
    backend: &Backend,
    uri: &Uri,
    bytes: usize,
    work: impl FnOnce() -> Response + Send + 'static,
) -> Result<Response, Problem> {
    let mut copies = backend.charge(Purpose::Reply);
    if let Some(copies) = &mut copies {
        copies.set(bytes * ENCODING_COPIES);
    }

    // The work goes on if the client leaves, so it owns the charge.
    let charged = move || {
        let mut response = work();
        if let Some(copies) = copies {
            response.extensions_mut().insert(Arc::new(copies));
        }
        response
    };
    if bytes < CONVERTED_IN_PLACE {
        return Ok(charged());
    }
    let lane = Lanes::of_process().enter(&path::keyspace(uri)?).await;
    Ok(lane.run(charged).await)
}

/// Runs `work`, which decodes so many bytes, where other requests and the heartbeats do not wait for
/// it. It takes no lane, since the role of its caller is not checked yet.
pub(crate) async fn decode<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    if bytes < CONVERTED_IN_PLACE {
        return Ok(work());
    }
    let converted = tokio::task::spawn_blocking(work).await;
    converted.map_err(|_| {
        let failure = Failure::new(ErrorKind::Internal, Reason::Other, "the node is stopping");
        failure.into()
    })
}

/// A value takes so many times its size in base64, and in a buffer of JSON that doubles.
pub(crate) const ENCODING_COPIES: usize = 4;
/// A client must not occupy a connection for longer than any request may take.
const READ_MAX: Duration = Duration::from_secs(60);
/// More bytes than this get a thread of their own: they take about a millisecond.
const CONVERTED_IN_PLACE: usize = 256 << 10;
