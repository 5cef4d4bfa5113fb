//! The check behind the Redis command `PING`, which fails while no key of its database can be
//! served, since load balancers go by it. A *probe* is the request that asks a node whether it can
//! serve any.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Probe, Response, Store};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fault::Fault;
use crate::keyspace::Keyspace;

/// Time for which a probe that has passed answers each `PING`. Some pools send very many.
const PASS_LASTS: Duration = Duration::from_millis(500);

/// When the keyspaces of a port have recently passed a probe.
pub(crate) type Passes = Mutex<BTreeMap<String, Instant>>;

impl Keyspace<'_> {
    /// Checks that some key can be served.
    pub(crate) async fn check_served(&self) -> Result<(), Fault> {
        let is_recent = |passed: &Instant| passed.elapsed() < PASS_LASTS;
        if self
            .front
            .passes
            .lock()
            .get(self.name)
            .is_some_and(is_recent)
        {
            return Ok(());
        }

        let mut probe = Probe::Keyspace.request(self.name);
        probe.timeout = Some(self.front.config.timeout);
        let answer = Box::pin(self.front.store.send::<Response>(self.access, probe)).await;
        match answer {
            Err(failure) if Probe::is_negative(&failure) => {
                return Err(Fault::new(format!(
                    "MASTERDOWN no key of the database can be served ({failure}); use another node, or retry later"
                )));
            }
            // The refusal of one caller says nothing for the others.
            Err(failure) if failure.kind == ErrorKind::Denied => return Ok(()),
            _ => {}
        }

        let mut passes = self.front.passes.lock();
        passes.retain(|_, passed| is_recent(passed));
        passes.insert(self.name.to_owned(), Instant::now());
        Ok(())
    }
}
