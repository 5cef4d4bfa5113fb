//! Sends the attempt of a removal with a deadline, as the manual asks of every sender.

use std::time::Duration;

use dynamokv::rpc::pb::{self, reply::Outcome};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::history::Moment;
use crate::host::true_ms;
use crate::kv::{Store, Unanswered};
use crate::record::Record;

/// Less than the timeout of a node, which therefore goes on reading after its sender has given up.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_millis(1_500);
const ROUND_TRIPS_MAX: u32 = 10;

/// Returns the longest time that the delete of a whole key spends between sites.
pub(crate) fn travel_max(record: &Record) -> Duration {
    ROUND_TRIPS_MAX * record.plan().round_trip()
}

/// The moment at which a sender gives an attempt up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline(Moment);

impl Deadline {
    pub(crate) fn draw(record: &Record, dice: &mut Dice) -> Self {
        Self(record.now() + dice.duration(TIMEOUT_MIN, TIMEOUT_MAX))
    }

    /// Adds [`travel_max`].
    pub(crate) fn across_sites(self, record: &Record) -> Self {
        Self(self.0 + travel_max(record))
    }

    /// Sends the deadline in true time. If the node refuses that, sends it by the node's clock.
    pub(crate) async fn send(
        self,
        record: &Record,
        store: &impl Store,
        place: usize,
        what: String,
        mut call: pb::Call,
    ) -> Result<pb::Reply, Unanswered> {
        let sending = async {
            call.deadline_ms = Some(true_ms(self.0));
            let reply = store.send(place, what.clone(), call.clone()).await?;
            let (Some(Outcome::Failure(_)), Some(clock_ms)) = (&reply.outcome, reply.clock_ms)
            else {
                return Ok(reply);
            };

            call.deadline_ms = Some(clock_ms + self.left(record).as_millis() as u64);
            store.send(place, what, call).await
        };

        let reply = timeout(self.left(record), sending).await;
        record.count("removals given up", reply.is_err().into());
        reply.unwrap_or(Err(Unanswered::Silence))
    }

    /// Waits until the attempt can read nothing more.
    pub(crate) async fn pass(self, record: &Record) {
        sleep(self.left(record)).await;
    }

    fn left(self, record: &Record) -> Duration {
        self.0.saturating_sub(record.now())
    }
}
