//! R and W of a request, under the view with which it is carried out. A membership change can alter
//! the number of copies while a request is retried.

use smallvec::SmallVec;

use super::Coordinator;
use crate::{Error, HintSink, Membership, Options, ReplicaTransport, View};

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Returns R. If the request does not name it, that of the ring that is read.
    fn read_quorum(&self, view: &View, options: &Options) -> usize {
        let usual = self.shared.config.read_quorum;
        options.quorum.unwrap_or_else(|| {
            let of_ring = self
                .shared
                .membership
                .read_quorum(view.read_ring().replicas_wanted());
            of_ring.unwrap_or(usual).get()
        })
    }

    /// Returns R for one attempt. N may have fallen since the request was checked.
    pub(super) fn attempt_quorum(&self, view: &View, options: &Options) -> usize {
        let copies = view.read_ring().replicas_wanted();
        self.read_quorum(view, options).min(copies)
    }

    /// Returns W for each ring to which writes go. If the request does not name it, that of the ring.
    pub(super) fn write_quorums(&self, view: &View, options: &Options) -> SmallVec<[usize; 2]> {
        let usual = self.shared.config.write_quorum;
        let of_ring = |copies| match options.quorum {
            Some(quorum) => quorum.min(copies),
            None => {
                let of_ring = self.shared.membership.write_quorum(copies);
                of_ring.unwrap_or(usual).get()
            }
        };
        view.copies_kept().map(of_ring).collect()
    }

    /// Checks R, as a read does before it begins.
    ///
    /// # Errors
    /// [`Error::Quorum`] if the ring keeps fewer copies than R, or none is asked for.
    pub fn check_read_quorum(&self, view: &View, options: &Options) -> Result<(), Error> {
        let limit = view.read_ring().replicas_wanted();
        check("r", self.read_quorum(view, options), limit)
    }

    /// Checks W, as a write does before it begins.
    ///
    /// # Errors
    /// As [`check_read_quorum`](Self::check_read_quorum), for W.
    pub fn check_write_quorum(&self, view: &View, options: &Options) -> Result<(), Error> {
        let limit = view.copies_kept().max().unwrap_or_default();
        let usual = || self.write_quorums(view, options).into_iter().max();
        let quorum = options.quorum.or_else(usual).unwrap_or_default();
        check("w", quorum, limit)
    }
}

fn check(field: &'static str, value: usize, limit: usize) -> Result<(), Error> {
    if (1..=limit).contains(&value) {
        Ok(())
    } else {
        Err(Error::Quorum {
            field,
            value,
            limit,
        })
    }
}
