//! Writes that replace values which they have not seen, and the join that applies such writes.
//!
//! Each write has a unique id, its *dot*, and normally replaces only the values whose dots are in
//! its causal context. Last-writer-wins and retries need more, so a write can add a [`Mark`] to the
//! context. Two parts of a mark remove values:
//!
//! - A *cut* is the time of a last-writer-wins write. The greatest cut removes all earlier values.
//! - An *attempt* is one execution of a request. A retried request has several, each with its own
//!   dot. Once the value of one attempt is overwritten, the request is *replaced*, and the values
//!   of its other attempts are removed too. Otherwise a retry would bring back an overwritten
//!   value.
//!
//! The context keeps the greatest cut, the *live* attempts, whose values are not known to be
//! replaced, and a bounded list of replaced requests. See [`crate::marks`] for how these merge.

use super::Siblings;
use crate::{CausalContext, Dot, HybridTime, Mark};

impl<V, A: Ord + Clone> Siblings<V, A> {
    /// Creates the delta of a write as [`Siblings::delta`] does, and adds a [`Mark`] to its
    /// context. Join such states with [`Siblings::join_marked`]. The time of the value must not be
    /// before [`client.cut()`](CausalContext::cut), nor before the cut of `mark`.
    ///
    /// ```
    /// use dynamokv_vclock::{CausalContext, Dot, HybridTime, Mark, Siblings};
    ///
    /// let last_wins = |actor: u64, time, text| {
    ///     let mut mark = Mark::default();
    ///     mark.cut = Some(HybridTime(time));
    ///     Siblings::marked_delta(Dot::new(actor, 1), (time, text), &CausalContext::new(), &mark)
    /// };
    /// let mut replica = last_wins(1, 20, "guest");
    /// replica.join_marked(&last_wins(2, 10, "admin"), |(time, _)| HybridTime(*time));
    /// assert_eq!(replica.values().map(|(_, v)| v.1).collect::<Vec<_>>(), ["guest"]);
    /// ```
    pub fn marked_delta(dot: Dot<A>, value: V, client: &CausalContext<A>, mark: &Mark) -> Self {
        let mut context = client.clone();
        context.insert_dot(dot.clone());
        context.change_marks(|marks| {
            // `add` keeps the later of two expiries, and `None` means never. An empty context has
            // no earlier write, so its `None` must not count.
            if client.is_empty() {
                marks.expires_by_ms = mark.expires_ms;
            }
            marks.add(&dot, mark);
        });
        let values = alloc::vec![(dot, value)];
        Self { context, values }
    }

    /// Joins as [`Siblings::join_ref`] does, and then removes the values that a [`Mark`] replaces:
    /// those before the greatest cut, and those of a request of which another attempt was replaced.
    /// `time_of` returns the time at which a value was written. Returns whether anything changed.
    ///
    /// The value of a replaced request stays if its write has made the greatest cut, or if all
    /// values belong to replaced requests. Replicas that have forgotten different requests may each
    /// have removed the other's values: then the latest of them stays. So replicas that have
    /// exchanged their states are equal, and have a value.
    pub fn join_marked(&mut self, other: &Self, time_of: impl Fn(&V) -> HybridTime) -> bool
    where
        V: Clone,
    {
        if !self.context.is_marked() && !other.context.is_marked() {
            return self.join_ref(other);
        }

        // If `other` has a dot that is new here, the state certainly changes. Otherwise the join
        // can only change the marks, remove values, or leave `latest` as the only value. A summary
        // shows each of these without a copy of the values.
        let summary = |state: &Self| {
            let first_dot = state.values.first().map(|(dot, _)| dot.clone());
            (state.len(), first_dot, state.context.marks().cloned())
        };
        let before = (other.context <= self.context).then(|| summary(self));

        // The join may remove every value. Both replicas then fall back on the same one.
        let values = self.values.iter().chain(&other.values);
        let latest = values.max_by_key(|(dot, v)| (time_of(v), dot)).cloned();

        self.join_ref(other);
        self.apply_marks(time_of);
        if self.values.is_empty() {
            self.values.extend(latest);
        }
        before.is_none_or(|before| before != summary(self))
    }

    /// Records that the request with this [id](crate::Attempt::id) was retried, so that it is
    /// remembered for longer.
    pub fn note_retry(&mut self, id: u64) {
        self.context.change_marks(|marks| marks.note_retry(id));
    }

    /// Removes the values that the marks replace, and updates the lists of attempts to match.
    fn apply_marks(&mut self, time_of: impl Fn(&V) -> HybridTime) {
        let values = &mut self.values;
        self.context.change_marks(|marks| {
            // The list and the cut are taken out of `marks`, which changes while they are read.
            let mut live = core::mem::take(&mut marks.live);
            let attempt_of = |dot: &Dot<A>| {
                let index = live.binary_search_by_key(&dot, |(at, _)| at).ok()?;
                Some(&live[index].1)
            };
            let cut = marks.cut.clone();
            let cut = cut.as_ref().map(|(time, dot)| (*time, dot));

            // 1. Remove the values before the cut; the dot decides between equal times. Their
            // requests now count as replaced, so that a later retry cannot bring them back.
            values.retain(|(dot, value)| {
                let is_before_cut = Some((time_of(value), dot)) < cut;
                if is_before_cut && let Some(attempt) = attempt_of(dot) {
                    marks.replace(attempt);
                }
                !is_before_cut
            });

            // 2. Remove the values of replaced requests, except the value that has made the cut.
            // They go only if another value stays. Otherwise two such values could remove each
            // other, and leave the key with none.
            let stays = |(dot, value): &(Dot<A>, V)| {
                attempt_of(dot).is_none_or(|attempt| !marks.is_replaced(attempt))
                    || Some((time_of(value), dot)) == cut
            };
            if values.len() > 1 && values.iter().any(stays) {
                values.retain(stays);
            }

            // 3. An attempt whose value is gone is no longer live.
            live.retain(|(dot, attempt)| {
                let has_value = values.binary_search_by_key(&dot, |(at, _)| at).is_ok();
                if !has_value && marks.is_replaced(attempt) {
                    // This attempt may be the only one to know that its request was retried, so it
                    // is merged into the entry of that request.
                    marks.replace(attempt);
                }
                has_value
            });

            // The list of replaced requests is bounded, and may have grown above.
            marks.forget_oldest();
            marks.live = live;
        });
    }
}
