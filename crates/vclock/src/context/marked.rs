//! The methods of a causal context that read and change its [marks](crate::marks): what it records
//! about its writes besides their ids, the *dots*.
//!
//! A *cut* is the time of a last-writer-wins write, which replaces all earlier values. An *attempt*
//! is one execution of a request that may be retried; it is *live* until its value is replaced.

use alloc::boxed::Box;

use super::CausalContext;
use crate::marks::Marks;
use crate::wire::Format;
use crate::{Attempt, Dot, Error, HybridTime};

impl<A: Ord + Clone> CausalContext<A> {
    /// Returns whether the context has [marks](crate::Mark), and so version 2 of the encoding.
    pub fn is_marked(&self) -> bool {
        self.marks.is_some()
    }

    /// Returns the greatest [cut](crate::Mark::cut) of its writes.
    pub fn cut(&self) -> Option<HybridTime> {
        self.marks()?.cut.as_ref().map(|(time, _)| *time)
    }

    /// Returns the latest time of a cut or of an attempt. A write with this context must be later.
    pub fn latest(&self) -> Option<HybridTime> {
        self.marks()?.latest()
    }

    /// Returns the latest [expiry](crate::Mark::expires_ms) of all its writes, also of those that
    /// were replaced. `None` if one of them has none, or no mark.
    pub fn expires_by_ms(&self) -> Option<u64> {
        self.marks()?.expires_by_ms
    }

    /// Returns whether the value of an attempt of the same request is known to be replaced.
    pub fn has_replaced(&self, attempt: &Attempt) -> bool {
        self.marks().is_some_and(|marks| marks.is_replaced(attempt))
    }

    /// Returns the context of a client that has seen only these of its dots, with their marks.
    #[must_use]
    pub fn only(&self, dots: impl IntoIterator<Item = Dot<A>>) -> Self {
        let dots = dots.into_iter().filter(|dot| self.covers(dot));
        dots.collect::<Self>().with_marks_of(self)
    }

    /// Upper bound of the bytes that the marks take in an encoding, with dots of
    /// [`ActorId`](crate::ActorId).
    pub fn marks_bytes_max(&self) -> usize {
        self.marks().map_or(0, Marks::encoded_bytes_max)
    }

    pub(crate) fn marks(&self) -> Option<&Marks<A>> {
        self.marks.as_deref()
    }

    /// Takes the marks that were read with the dots.
    #[inline]
    pub(crate) fn attach_marks(&mut self, marks: Box<Marks<A>>) -> Result<(), Error> {
        if self.is_empty() || !marks.live.iter().all(|(dot, _)| self.covers(dot)) {
            return Err(Error::NotCanonical {
                field: Format::Context.name(),
                rule: "marks must belong to its dots",
            });
        }
        self.marks = Some(marks);
        Ok(())
    }

    /// Gives a subset of `whole` its marks, but for the attempts of the dots that it lacks.
    pub(crate) fn with_marks_of(mut self, whole: &Self) -> Self {
        if let Some(marks) = whole.marks().filter(|_| !self.is_empty()) {
            let mut marks = marks.clone();
            marks.live.retain(|(dot, _)| self.covers(dot));
            self.change_marks(|own| *own = marks);
        }
        self
    }

    /// Changes the marks. Empty ones are not kept, so that equal contexts have equal bytes.
    pub(crate) fn change_marks(&mut self, change: impl FnOnce(&mut Marks<A>)) {
        let marks = self.marks.get_or_insert_with(|| Box::new(Marks::new()));
        change(marks);
        if marks.is_empty() {
            self.marks = None;
        }
    }

    /// Merges the marks, before the dots are merged. An empty context has no writes, so its lack of
    /// an expiry must not count as "never".
    pub(super) fn merge_marks(&mut self, other: &Self) {
        if self.is_empty() {
            self.marks.clone_from(&other.marks);
        } else if !other.is_empty() {
            self.change_marks(|marks| marks.merge(other.marks().unwrap_or(&Marks::new())));
        }
    }
}
