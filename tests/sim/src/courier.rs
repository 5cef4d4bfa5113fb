//! Carrying one request through the network, and its answer back.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Parts;
use dynamokv::rpc::Freshness;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::network::{Network, Place};
use crate::size::{Reply, TooLarge};
use crate::world::World;

/// What is carried.
#[derive(Debug)]
pub(crate) struct Request {
    /// For the trace.
    pub(crate) what: String,
    /// The bytes of its message.
    pub(crate) bytes: usize,
    /// The bytes of all its messages.
    pub(crate) load: usize,
    /// Whether it has a stream of its own, whose bytes stop when the caller gives up.
    pub(crate) has_stream: bool,
    /// Whether the request may arrive twice. If not, it shares one connection with its
    /// cancellation, and is not begun if both arrive together.
    pub(crate) retryable: bool,
    /// Whether it is begun in spite of its cancellation, if its connection has held it.
    pub(crate) outlives_caller: bool,
    /// Whether it passes a proxy, which may stall it, and never cancels it.
    pub(crate) has_proxy: bool,
    /// Whether it names its cluster, and so may meet a [foreign node](crate::foreign).
    pub(crate) names_cluster: bool,
}

impl Request {
    /// One that may arrive twice.
    pub(crate) fn new(what: String, bytes: usize) -> Self {
        Self {
            what,
            bytes,
            load: bytes,
            has_stream: true,
            retryable: true,
            outlives_caller: false,
            has_proxy: false,
            names_cluster: false,
        }
    }

    /// The same on the replication stream, where a message that has begun is sent whole.
    pub(crate) fn on_shared_stream(self, load: usize) -> Self {
        Self {
            load,
            has_stream: false,
            ..self
        }
    }
}

/// As in `dynamokv-rpc`: the time after which a message that still moves counts as progress.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// Why no answer came. A message that was lost gives no failure, but silence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// No node listens at the address, so the request was not carried out.
    #[error("no connection")]
    NotSent,
    /// Another node listens there than the one that was meant: the request was not carried out.
    #[error("another node")]
    WrongNode,
    /// The node went down during the request, so the outcome is unknown.
    #[error("connection reset")]
    Cut,
    /// The other side does not read so large a request: it was not carried out.
    #[error("{0}")]
    RequestTooLarge(TooLarge),
    /// This side does not read so large an answer: the request was carried out.
    #[error("{0}")]
    AnswerTooLarge(TooLarge),
}

/// Carries a request to the machine at an address, has it served, and carries the answer back. The
/// request continues if the caller stops waiting. Never completes if a message is lost.
///
/// # Errors
/// See [`Failure`].
pub(crate) async fn carry<R, F>(
    world: &Arc<World>,
    from: Place,
    to: (usize, String),
    Request {
        what,
        bytes,
        load,
        has_stream,
        retryable,
        outlives_caller,
        has_proxy,
        names_cluster,
    }: Request,
    serve: impl Fn(Arc<Parts>) -> F + Send + Sync + 'static,
) -> Result<R, Failure>
where
    R: Reply + Send + 'static,
    F: Future<Output = R> + Send,
{
    let place = to.0;
    let limit = world.message_bytes_max(from);
    let fate = world.fate(from, Place::Node(place));
    let is_blocked = world.network(|network| network.blocks_calls(from, Place::Node(place)));

    let Some(mut arrives) = fate.arrives.filter(|_| !is_blocked) else {
        world.note(from, format_args!("-> n{place} {what}: lost"));
        return std::future::pending().await;
    };
    if has_proxy {
        arrives += world.network(Network::stall);
    }
    world.note(from, format_args!("-> n{place} {what}: takes {arrives:?}"));

    let (answer, answered) = oneshot::channel();
    let world = Arc::clone(world);
    tokio::spawn(async move {
        let call = (from, Place::Node(place));
        let is_reset = || has_stream && answer.is_closed();
        if !cross(&world, call, call, load, is_reset).await {
            return;
        }
        sleep(arrives).await;
        if !retryable && !has_proxy && answer.is_closed() {
            if !(fate.is_held && outlives_caller) {
                world.note(from, format_args!("has cancelled {what} at n{place}"));
                return;
            }
            world.count("attempts that arrived late", 1);
        }
        let served = visit(&world, &to, names_cluster, (bytes, limit), &serve).await;

        // A second copy of the request finds that the first was served.
        let again = fate.again.filter(|_| retryable);
        match served {
            Ok(reply) => {
                world.note(Place::Node(place), format_args!("answers {from} {what}"));
                if cross(&world, call, (call.1, from), reply.load(), is_reset).await {
                    return_to(&world, place, from, Ok(reply), answer).await;
                }
            }
            Err(failure) => {
                world.note(
                    Place::Node(place),
                    format_args!("{failure} for {from} {what}"),
                );
                return_to(&world, place, from, Err(failure), answer).await;
            }
        }
        if let Some(again) = again {
            sleep(again).await;
            world.note(
                Place::Node(place),
                format_args!("once more from {from}: {what}"),
            );
            // The answer to a duplicate is discarded.
            let _ = visit(&world, &to, names_cluster, (bytes, limit), &serve).await;
        }
    });

    match answered.await {
        Ok(reply) => reply,
        // The answer was lost.
        Err(_) => std::future::pending().await,
    }
}

/// Sends a message of a call through the queue of its link, if that has one. Returns `false` if its
/// stream was reset meanwhile.
async fn cross(
    world: &World,
    call: (Place, Place),
    (from, to): (Place, Place),
    mut bytes: usize,
    is_reset: impl Fn() -> bool,
) -> bool {
    let began = Instant::now();
    loop {
        let now = world.now();
        let Some((segment, through_at)) =
            world.network(|network| network.enqueue(now, from, to, bytes))
        else {
            return true;
        };
        sleep(through_at - now).await;

        bytes -= segment;
        if bytes == 0 || is_reset() {
            return bytes == 0;
        }
        if began.elapsed() >= SLOW_AFTER {
            world.progress.lock().insert(call, Instant::now());
        }
    }
}

/// Serves a request at its destination, and fails if the node is or goes down. Neither the request
/// nor its answer may exceed the limit.
async fn visit<R, F>(
    world: &World,
    (place, address): &(usize, String),
    names_cluster: bool,
    (bytes, limit): (usize, usize),
    serve: &impl Fn(Arc<Parts>) -> F,
) -> Result<R, Failure>
where
    R: Reply,
    F: Future<Output = R>,
{
    let listener = world.host(*place, |host| {
        let foreign = || host.foreign_answers(address).filter(|_| names_cluster);
        host.answers(address).or_else(foreign)
    });
    let Some((parts, down, standstill)) = listener else {
        return Err(Failure::NotSent);
    };
    TooLarge::check(bytes, limit).map_err(Failure::RequestTooLarge)?;
    // As the server does: what waited in a socket while the process stood still is not read.
    let came = Freshness::now(Some(Arc::clone(parts.pauses())));
    let served = serve(parts);
    let read = async move {
        if came.is_fresh() {
            Ok(served.await)
        } else {
            Err(Failure::Cut)
        }
    };
    let reply = tokio::select! {
        biased;
        () = down.wait() => Err(Failure::Cut),
        reply = standstill.hold(read) => reply,
    }?;
    TooLarge::check(reply.bytes(), limit).map_err(Failure::AnswerTooLarge)?;
    Ok(reply)
}

async fn return_to<R>(
    world: &World,
    place: usize,
    to: Place,
    reply: Result<R, Failure>,
    answer: oneshot::Sender<Result<R, Failure>>,
) {
    match world.fate(Place::Node(place), to).arrives {
        Some(arrives) => {
            sleep(arrives).await;
            // The caller may have stopped waiting.
            let _ = answer.send(reply);
        }
        None => world.note(Place::Node(place), format_args!("-> {to} answer: lost")),
    }
}
