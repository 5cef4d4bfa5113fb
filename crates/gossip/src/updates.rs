//! The stream by which an application learns that peers have come up, changed or gone down.
//!
//! Gossip events only wake the reader of the stream. It then compares the live peers with those
//! that it has reported, so a lost event does no harm.

mod diagnosis;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::{Event, GossipHandle, NodeId, NodeState, Problem};

pub(crate) use diagnosis::Diagnosis;

/// A change of the live peers. A restart is `Down`, then `Up`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// A peer is live.
    Up(Arc<NodeState>),
    /// The state of a live peer changed.
    Changed(Arc<NodeState>),
    /// A peer is no longer live. The state is the last one that was reported.
    Down(Arc<NodeState>),
    /// A lasting fault hinders gossip. The node keeps trying.
    Problem(Problem),
}

/// A [`Stream`] of [`Update`]s. It reports the difference between the view and what it has reported
/// before, so a slow reader skips intermediate states and always reaches the present one.
pub struct Updates(Next);

/// Owns the reader while it waits, and returns it with the update.
type Next = Pin<Box<dyn Future<Output = (Option<Update>, Reader)> + Send + Sync>>;

struct Reader {
    handle: GossipHandle,
    events: broadcast::Receiver<Event>,
    transport_problem: watch::Receiver<Option<Problem>>,
    reported: BTreeMap<NodeId, Arc<NodeState>>,
    pending: VecDeque<Update>,
    diagnosis: Diagnosis,
    /// When to look for problems that no event announces.
    next_check: Instant,
}

impl GossipHandle {
    /// Subscribes to the changes of the live peers, beginning with an [`Update::Up`] for each.
    pub fn updates(&self) -> Updates {
        self.updates_with(Diagnosis::default())
    }

    pub(crate) fn updates_with(&self, diagnosis: Diagnosis) -> Updates {
        let reader = Reader {
            handle: self.clone(),
            events: self.events(),
            transport_problem: self.transport_problem(),
            reported: BTreeMap::new(),
            pending: VecDeque::new(),
            diagnosis,
            next_check: Instant::now(),
        };
        Updates(reader.into_next())
    }

    pub(crate) fn live_peers(&self) -> BTreeMap<NodeId, Arc<NodeState>> {
        let (own, view) = self.with(|gossip| (gossip.id(), gossip.snapshot()));
        let members = view.members.into_iter();
        let live = members.filter(|(id, seen)| seen.live && *id != own);
        live.map(|(id, seen)| (id, seen.state)).collect()
    }
}

impl Updates {
    /// Waits for the next update. Returns `None` once the node stops. It is safe to cancel.
    /// O(nodes) for each batch of events, and once an interval.
    pub async fn next(&mut self) -> Option<Update> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Updates {
    type Item = Update;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Update>> {
        let (update, reader) = ready!(self.0.as_mut().poll(context));
        self.0 = reader.into_next();
        Poll::Ready(update)
    }
}

impl fmt::Debug for Updates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Updates").finish_non_exhaustive()
    }
}

impl Reader {
    fn into_next(mut self) -> Next {
        Box::pin(async move { (self.next().await, self) })
    }

    async fn next(&mut self) -> Option<Update> {
        let mut stop = self.handle.stop_requested();
        loop {
            // Waiting events are read first, so that one comparison serves them all.
            if self.pending.is_empty() && self.events.is_empty() {
                self.compare();
            }
            if let Some(update) = self.pending.pop_front() {
                return Some(update);
            }

            let event = tokio::select! {
                // A waiting event may show that a problem has passed.
                biased;
                event = self.events.recv() => event,
                _ = stop.wait_for(|stop| *stop) => return None,
                () = sleep_until(self.next_check) => {
                    self.check();
                    continue;
                }
            };

            match event {
                Ok(event @ (Event::TableFull { .. } | Event::Refused { .. })) => {
                    // Changes are reported first. Otherwise a steady flow of problems would hide
                    // them all.
                    self.compare();
                    let diagnosis = &mut self.diagnosis;
                    let now = Instant::now();
                    let problem = self
                        .handle
                        .with(|gossip| diagnosis.judge(gossip, event, now));
                    self.pending.extend(problem.map(Update::Problem));
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    }

    /// Queues the problems that no event announces. It runs once an interval.
    fn check(&mut self) {
        let now = Instant::now();
        let problems = self.handle.with(|gossip| {
            self.next_check = now + gossip.config().interval;
            self.diagnosis.due(gossip, now)
        });
        self.pending
            .extend(problems.into_iter().map(Update::Problem));

        let problem = self.transport_problem.borrow_and_update();
        if problem.has_changed() && self.diagnosis.note_transport_problem() {
            self.pending.extend(problem.clone().map(Update::Problem));
        }
    }

    /// Queues an update for each difference between the live peers and those that were reported.
    fn compare(&mut self) {
        let live = self.handle.live_peers();
        self.reported.retain(|id, known| {
            // Another generation means that the peer has restarted.
            let stays = live.get(id).map(|now| now.generation) == Some(known.generation);
            if !stays {
                self.pending.push_back(Update::Down(known.clone()));
            }
            stays
        });
        for (id, now) in live {
            match self.reported.insert(id, now.clone()) {
                None => {
                    self.diagnosis.peer_came_up();
                    self.pending.push_back(Update::Up(now));
                }
                Some(known)
                    if known.profile != now.profile || known.entries().ne(now.entries()) =>
                {
                    self.pending.push_back(Update::Changed(now));
                }
                Some(_) => {}
            }
        }
    }
}
