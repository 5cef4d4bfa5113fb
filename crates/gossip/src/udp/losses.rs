//! Detects a path that drops large datagrams and delivers small ones (an MTU black hole).
//!
//! Before a large datagram, its sender sends a small *notice* with the size. The receiver keeps
//! that size until a datagram of at least this size arrives from the same sender. So notices pile
//! up only for sizes that keep getting lost. A path that is down delivers no notices, and is not
//! reported.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// For each sender, the announced sizes that no datagram has reached since.
#[derive(Default)]
pub(super) struct Losses(BTreeMap<SocketAddr, Vec<u16>>);

impl Losses {
    /// Records a notice. If too many announced datagrams are missing already, returns the least of
    /// their sizes, and starts counting anew.
    pub(super) fn announced(&mut self, from: SocketAddr, bytes: u16) -> Option<u16> {
        // A sender that is gone never clears its sizes, so the map needs a limit.
        if self.0.len() >= SENDERS_MAX && !self.0.contains_key(&from) {
            self.0.pop_first();
        }

        let sizes = self.0.entry(from).or_default();
        if sizes.len() < LOSSES_TO_REPORT {
            sizes.push(bytes);
            return None;
        }
        sizes.drain(..).min()
    }

    /// Records a datagram. It proves that the path carries all sizes up to its own.
    pub(super) fn arrived(&mut self, from: SocketAddr, bytes: usize) {
        if let Some(sizes) = self.0.get_mut(&from) {
            sizes.retain(|size| usize::from(*size) > bytes);
            if sizes.is_empty() {
                self.0.remove(&from);
            }
        }
    }
}

/// Number of missing datagrams after which the next notice causes a report.
const LOSSES_TO_REPORT: usize = 10;
const SENDERS_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends datagrams of three sizes in turn, and returns the first report.
    fn first_report(arrives: impl Fn(usize, u16) -> bool) -> Option<u16> {
        let from = ([127, 0, 0, 1], 1).into();
        let mut losses = Losses::default();
        (0..1_000).find_map(|number| {
            let bytes = [1_400, 9_000, 2_000][number % 3];
            let report = losses.announced(from, bytes);
            if arrives(number, bytes) {
                losses.arrived(from, bytes.into());
            }
            report
        })
    }

    #[test]
    fn loss_by_size_is_reported_and_other_loss_is_not() {
        assert_eq!(first_report(|_, bytes| bytes <= 1_472), Some(2_000));
        assert_eq!(first_report(|number, _| number % 2 == 0), None);
    }
}
