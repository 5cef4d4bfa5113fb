//! The settings of gossip, with their defaults and limits.
//!
//! A *round* is the periodic step in which a node exchanges states with a few peers. *Phi* is the
//! failure detector's measure of how unusual the silence of a node is.

use std::time::Duration;

use crate::collection::COLLECTION_BYTES_MAX;
use crate::node::{TEXT_BYTES_MAX, VALUE_BYTES_MAX};
use crate::{Error, Result};

/// Settings of the gossip state machine. [`Config::new`] returns the defaults.
/// [`Gossip::new`](crate::Gossip::new) refuses a value outside its limits and names the field and
/// the limit.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Name of the cluster. Nodes with another name are refused. 1 to 256 bytes.
    pub cluster_name: String,
    /// Time between two rounds, 1 s by default. With a shorter interval, news and failures spread
    /// faster and traffic grows in proportion. 10 ms to 1 h.
    pub interval: Duration,
    /// Value of phi at which a node is suspected, 8.0 by default, which is about 5.3 standard
    /// deviations above the usual silence. A live node is suspected with a probability of about
    /// 10^-phi for each heartbeat, if delays are normally distributed; a logistic function
    /// approximates that distribution. Each step of 1 adds about 0.3 deviations. 1.0 to 100.0.
    pub phi_threshold: f64,
    /// Number of consecutive failed requests after which a node is down whatever its phi, 3 by
    /// default. 1 to 1,000.
    pub failures_to_suspect: u32,
    /// How long other nodes try to reach a suspected node before it is down: half an interval by
    /// default, so that the decision falls in the next round. The time grows while this node's own
    /// health is doubtful. With a longer time, a slow node is less often marked as down, and a real
    /// failure is noticed later. 0 to 1 h.
    pub probe_timeout: Duration,
    /// Number of nodes that are asked to ping a suspected node, 3 by default. More of them help a
    /// node behind a bad link and cost messages in proportion. 0 to 64.
    pub probe_helpers: usize,
    /// How long a node counts as live that others reported but that has sent no heartbeat yet, 10 s
    /// by default. If the reported heartbeat is older than that, the node counts as down until it
    /// is heard from. At least one interval.
    pub grace: Duration,
    /// Estimated limit for the digests and deltas in one message, 64 KiB by default. What does not
    /// fit follows in later rounds, starting with what is furthest behind. The ring state counts
    /// towards the limit, but is sent only when it changes. 32 KiB to 16 MiB.
    pub max_message_bytes: usize,
    /// Number of live peers contacted in each round, 3 by default. 1 to 64.
    pub fanout: usize,
    /// Number of live peers contacted at once after a change on this node, 8 by default. 1 to 64.
    pub kick_fanout: usize,
    /// How long the id of a node that left is remembered, so that stale messages cannot bring it
    /// back; 3 days by default. It should exceed the longest time that a node may be disconnected.
    /// At least 10 intervals.
    pub left_lifetime: Duration,
    /// Longest gap between two rounds that is not reported as
    /// [`Event::ClockJumped`](crate::Event::ClockJumped), 5 s by default. A gap of two intervals is
    /// already not counted as silence of the other nodes. At least two intervals.
    pub pause_tolerance: Duration,
    /// Greatest number of nodes that are remembered, including those that left; 16,384 by default.
    /// A further live node takes the place of a dead one outside the rings, or causes
    /// [`Event::TableFull`](crate::Event::TableFull). 1 to 1,000,000.
    pub max_nodes: usize,
}

impl Config {
    /// Returns the defaults for a cluster with this name.
    pub fn new(cluster_name: impl Into<String>) -> Self {
        Config {
            cluster_name: cluster_name.into(),
            interval: Duration::from_secs(1),
            phi_threshold: 8.0,
            failures_to_suspect: 3,
            probe_timeout: Duration::from_millis(500),
            probe_helpers: 3,
            grace: Duration::from_secs(10),
            max_message_bytes: 64 * 1024,
            fanout: 3,
            kick_fanout: 8,
            left_lifetime: Duration::from_secs(3 * 24 * 3600),
            pause_tolerance: Duration::from_secs(5),
            max_nodes: 16_384,
        }
    }

    /// Scales the durations that depend on the interval to another one. This is for tests, and for
    /// networks that are much faster or slower than usual.
    #[must_use]
    pub fn with_interval(self, interval: Duration) -> Self {
        Config {
            interval,
            probe_timeout: interval / 2,
            grace: interval.saturating_mul(10),
            pause_tolerance: interval.saturating_mul(5),
            ..self
        }
    }

    /// Checks that every field is within its limits.
    ///
    /// # Errors
    /// [`Error::Config`] names the first field that is not, and its limit.
    pub fn validate(&self) -> Result<()> {
        let within = |fits: bool, field: &'static str, limit: &'static str| {
            if fits {
                Ok(())
            } else {
                Err(Error::Config { field, limit })
            }
        };

        let name = self.cluster_name.len();
        within(
            (1..=TEXT_BYTES_MAX).contains(&name),
            "cluster_name",
            "1..=256 bytes",
        )?;
        let interval = self.interval;
        let sane = (Duration::from_millis(10)..=Duration::from_secs(3600)).contains(&interval);
        within(sane, "interval", "10 ms..=1 h")?;

        within(
            (1.0..=100.0).contains(&self.phi_threshold),
            "phi_threshold",
            "1.0..=100.0",
        )?;
        within(
            (1..=1000).contains(&self.failures_to_suspect),
            "failures_to_suspect",
            "1..=1000",
        )?;
        within(
            self.probe_timeout <= Duration::from_secs(3600),
            "probe_timeout",
            "0..=1 h",
        )?;
        within(self.probe_helpers <= 64, "probe_helpers", "0..=64")?;
        within(self.grace >= interval, "grace", ">= interval")?;

        within(
            (MESSAGE_BYTES_MIN..=16 << 20).contains(&self.max_message_bytes),
            "max_message_bytes",
            "32 KiB..=16 MiB",
        )?;
        within((1..=64).contains(&self.fanout), "fanout", "1..=64")?;
        within(
            (1..=64).contains(&self.kick_fanout),
            "kick_fanout",
            "1..=64",
        )?;

        within(
            self.left_lifetime >= interval * 10,
            "left_lifetime",
            ">= 10 intervals",
        )?;
        within(
            self.pause_tolerance >= interval * 2,
            "pause_tolerance",
            ">= 2 intervals",
        )?;
        within(
            (1..=1_000_000).contains(&self.max_nodes),
            "max_nodes",
            "1..=1000000",
        )
    }
}

/// Least limit for a message. Half of it must hold the greatest key-value and a *collection*, the
/// list by which a node drops its deleted keys. The other half holds digests.
pub(crate) const MESSAGE_BYTES_MIN: usize = 32 * 1024;
const _: () =
    assert!(MESSAGE_BYTES_MIN / 2 > COLLECTION_BYTES_MAX + VALUE_BYTES_MAX + 8 * TEXT_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_at_any_interval() {
        Config::new("c").validate().unwrap();
        for millis in [10, 100, 60_000] {
            let config = Config::new("c").with_interval(Duration::from_millis(millis));
            config.validate().unwrap();
        }
    }

    #[test]
    fn each_unusable_field_is_named() {
        type Spoil = fn(&mut Config);
        let cases: [(&str, Spoil); 13] = [
            ("cluster_name", |c| c.cluster_name.clear()),
            ("interval", |c| c.interval = Duration::ZERO),
            ("phi_threshold", |c| c.phi_threshold = f64::NAN),
            ("failures_to_suspect", |c| c.failures_to_suspect = 0),
            ("probe_timeout", |c| c.probe_timeout = Duration::MAX),
            ("probe_helpers", |c| c.probe_helpers = 65),
            ("grace", |c| c.grace = Duration::ZERO),
            ("max_message_bytes", |c| c.max_message_bytes = 1024),
            ("fanout", |c| c.fanout = 0),
            ("kick_fanout", |c| c.kick_fanout = 65),
            ("left_lifetime", |c| c.left_lifetime = Duration::ZERO),
            ("pause_tolerance", |c| c.pause_tolerance = Duration::ZERO),
            ("max_nodes", |c| c.max_nodes = 0),
        ];
        for (name, spoil) in cases {
            let mut config = Config::new("c");
            spoil(&mut config);
            match config.validate() {
                Err(Error::Config { field, .. }) => assert_eq!(field, name),
                other => panic!("{name}: {other:?}"),
            }
        }
    }
}
