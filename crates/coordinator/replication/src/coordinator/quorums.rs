//! Finds and checks R and W of a request. They come from the request, or else from the membership
//! or the configuration, and are a majority by default.
//!
//! They are found anew for each *view*, this node's snapshot of the rings, since a membership
//! change can alter N while a request is retried. During such a change, writes go to two rings and
//! have a W for each. A *zone quorum* (`local` or `each-zone`) depends on the zones of the key's
//! replicas.

use std::num::NonZeroUsize;
use std::sync::Arc;

use dynamokv_quorum::ReadPlan;
use dynamokv_quorum::zones::ZoneQuorum;
use dynamokv_ring::{NodeId, PartitionId, Token};
use smallvec::SmallVec;

use super::Coordinator;
use crate::{Hints, Membership, Options, QuorumError, Transport, View};

impl<S: Hints, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<S, M, T> {
    /// Returns R. If the request does not name it, that of the ring that is read.
    fn read_quorum(&self, view: &View, options: &Options) -> usize {
        options.quorum.unwrap_or_else(|| {
            let copies = view.read_ring().replication_factor();
            let of_ring = self.shared.membership.read_quorum(copies);
            or_majority(of_ring.or(self.shared.config.read_quorum), copies)
        })
    }

    /// Returns R for one attempt. N may have fallen since the request was checked.
    fn attempt_quorum(&self, view: &View, options: &Options) -> usize {
        let copies = view.read_ring().replication_factor();
        self.read_quorum(view, options).min(copies)
    }

    /// Plans one attempt of a read.
    #[doc(hidden)]
    pub fn plan_read(&self, view: &Arc<View>, token: Token, options: &Options) -> ReadPlan {
        if options.is_local() {
            return ReadPlan::local(view, token, options.mode);
        }
        let quorum = self.attempt_quorum(view, options);
        ReadPlan::new(view, token, quorum, options.mode)
    }

    /// Returns one R for all partitions of a scan.
    ///
    /// For `local` it is the greatest R of any of them. Their numbers of owners in a zone differ by
    /// one at most, so a partition that can make its own R within this zone can make that one too.
    pub(super) fn scan_quorum(
        &self,
        view: &View,
        partitions: &[(PartitionId, Vec<NodeId>)],
        options: &Options,
    ) -> usize {
        if !options.is_local() {
            return self.attempt_quorum(view, options);
        }
        let owners = partitions.iter().map(|(_, owners)| owners);
        let quorums = owners.map(|owners| ZoneQuorum::Local.read_quorum(view, owners));
        quorums.max().unwrap_or_default()
    }

    /// Returns W of a key for each ring to which writes go.
    pub(super) fn write_quorums_at(
        &self,
        view: &View,
        token: Token,
        options: &Options,
    ) -> SmallVec<usize, 2> {
        match options.named() {
            Some(quorum) => quorum.write_quorums(view, token).collect(),
            None => self.write_quorums(view, options),
        }
    }

    /// As [`write_quorum`](Self::write_quorum), also for a zone quorum, which depends on the key.
    #[doc(hidden)]
    pub fn write_quorum_at(&self, view: &View, token: Token, options: &Options) -> usize {
        let quorums = self.write_quorums_at(view, token, options);
        quorums.into_iter().max().unwrap_or_default()
    }

    /// Returns W for each ring to which writes go. If the request does not name it, that of the
    /// ring.
    fn write_quorums(&self, view: &View, options: &Options) -> SmallVec<usize, 2> {
        let usual = self.shared.config.write_quorum;
        let of_ring = |copies| match options.quorum {
            Some(quorum) => quorum.min(copies),
            None => {
                let of_ring = self.shared.membership.write_quorum(copies);
                or_majority(of_ring.or(usual), copies)
            }
        };
        view.copies_kept().map(of_ring).collect()
    }

    /// Returns W of a request. While writes go to two rings, the greater one.
    pub fn write_quorum(&self, view: &View, options: &Options) -> usize {
        let quorums = self.write_quorums(view, options);
        quorums.into_iter().max().unwrap_or_default()
    }

    /// Checks R, as a read does before it begins.
    ///
    /// # Errors
    /// [`QuorumError::Quorum`] if the ring keeps fewer copies than R, or none is asked for.
    pub fn check_read_quorum(&self, view: &View, options: &Options) -> Result<(), QuorumError> {
        let limit = view.read_ring().replication_factor();
        check("r", self.read_quorum(view, options), limit)
    }

    /// Checks W, as a write does before it begins.
    ///
    /// # Errors
    /// As [`check_read_quorum`](Self::check_read_quorum), for W.
    pub fn check_write_quorum(&self, view: &View, options: &Options) -> Result<(), QuorumError> {
        let limit = view.copies_kept().max().unwrap_or_default();
        let quorum = options
            .quorum
            .unwrap_or_else(|| self.write_quorum(view, options));
        check("w", quorum, limit)
    }
}

fn or_majority(quorum: Option<NonZeroUsize>, copies: usize) -> usize {
    quorum.map_or(copies / 2 + 1, NonZeroUsize::get)
}

fn check(field: &'static str, value: usize, limit: usize) -> Result<(), QuorumError> {
    if (1..=limit).contains(&value) {
        Ok(())
    } else {
        Err(QuorumError::Quorum {
            field,
            value,
            limit,
        })
    }
}
