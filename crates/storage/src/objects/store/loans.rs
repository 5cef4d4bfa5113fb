//! Lends a part of the disk's reserve to the copies of some ranges.
//!
//! A full node may have to store a little more before a membership change can take data from it.
//! Puts get no loan, and enough stays free for deletes and for compaction.
//!
//! The *reserve* is the disk space that ordinary writes must leave free, and the *claim* of a write
//! says how much of it the write may use. A *join* stores what another replica has sent, and a
//! *register* is a linearizable key.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::sync::atomic::{AtomicUsize, Ordering};

use dynamokv_ring::{Token, TokenRange};
use parking_lot::Mutex;

use super::ObjectStore;
use crate::engine::Claim;
use crate::planted;

/// The ranges of all loans.
#[derive(Default)]
pub(super) struct Loans {
    ranges: Mutex<Vec<TokenRange>>,
    /// Their number, so that writes take no lock while there are none.
    count: AtomicUsize,
}

/// A loan, until it is dropped.
#[doc(hidden)]
#[must_use]
pub struct Loan<'a> {
    loans: &'a Loans,
    range: TokenRange,
}

impl ObjectStore {
    /// Lets the joins and the registers of a range use up to 3/8 of the disk's reserve.
    #[doc(hidden)]
    pub fn lend_reserve(&self, range: TokenRange) -> Loan<'_> {
        let loans = &self.loans;
        loans.ranges.lock().push(range);
        loans.count.fetch_add(1, Ordering::Relaxed);
        Loan { loans, range }
    }

    /// Returns the claim of a write to a token, which a loan may raise. O(loans).
    pub(super) fn claim_with_loans(&self, token: Token, claim: Claim) -> Claim {
        let has_loan = || self.loans.ranges.lock().iter().any(|of| of.contains(token));
        let is_lent = self.loans.count.load(Ordering::Relaxed) > 0
            && has_loan()
            && self.engine().disk_space().is_some_and(|of| of.can_lend)
            && !planted::is("reserve-not-lent");

        if is_lent {
            // The write may use as much of the reserve as a delete.
            claim.max(Claim::Tombstone)
        } else {
            claim
        }
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        let mut ranges = self.loans.ranges.lock();
        if let Some(at) = ranges.iter().position(|range| *range == self.range) {
            ranges.swap_remove(at);
            self.loans.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
