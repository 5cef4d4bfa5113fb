//! Writes with [marks](crate::marks), and the join that obeys them.

use super::Siblings;
use crate::{CausalContext, Dot, HybridTime, Mark};

impl<V, A: Ord + Clone> Siblings<V, A> {
    /// As [`Siblings::delta`], for a write with a mark. States with marks are joined by
    /// [`Siblings::join_marked`]. The time of the value must not be before
    /// [`client.cut()`](CausalContext::cut), nor before its own cut.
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
            if client.is_empty() {
                marks.expires_by_ms = mark.expires_ms;
            }
            marks.add(&dot, mark);
        });
        let values = alloc::vec![(dot, value)];
        Self { context, values }
    }

    /// As [`Siblings::join_ref`], and also removes the values that a mark replaces: those before the
    /// greatest cut, and the attempts of a request whose value was replaced. Returns whether
    /// anything changed.
    ///
    /// An attempt stays if it has made the greatest cut, or if all values are such attempts.
    /// Replicas that have forgotten different requests may each have removed the other's values:
    /// then the latest of them stays. So replicas that have exchanged their states are equal, and
    /// have a value.
    pub fn join_marked(&mut self, other: &Self, time_of: impl Fn(&V) -> HybridTime) -> bool
    where
        V: Clone,
    {
        if !self.context.is_marked() && !other.context.is_marked() {
            return self.join_ref(other);
        }
        let outline = |state: &Self| {
            let first = state.values.first().map(|(dot, _)| dot.clone());
            (state.len(), first, state.context.marks().cloned())
        };
        let before = (other.context <= self.context).then(|| outline(self));
        let values = self.values.iter().chain(&other.values);
        let latest = values.max_by_key(|(dot, v)| (time_of(v), dot)).cloned();
        self.join_ref(other);
        self.obey_marks(time_of);
        if self.values.is_empty() {
            self.values.extend(latest);
        }
        before.is_none_or(|before| before != outline(self))
    }

    /// Notes that the request with this [id](crate::Attempt::id) was repeated, so that it is
    /// remembered for longer.
    pub fn note_retry(&mut self, id: u64) {
        self.context.change_marks(|marks| marks.note_retry(id));
    }

    fn obey_marks(&mut self, time_of: impl Fn(&V) -> HybridTime) {
        let values = &mut self.values;
        self.context.change_marks(|marks| {
            let mut standing = core::mem::take(&mut marks.standing);
            let attempt_of = |dot: &Dot<A>| {
                let at = standing.binary_search_by_key(&dot, |(at, _)| at).ok()?;
                Some(&standing[at].1)
            };
            let cut = marks.cut.clone();
            let cut = cut.as_ref().map(|(time, dot)| (*time, dot));
            values.retain(|(dot, value)| {
                let is_cut = Some((time_of(value), dot)) < cut;
                if is_cut && let Some(attempt) = attempt_of(dot) {
                    marks.replace(attempt);
                }
                !is_cut
            });

            let stays = |(dot, value): &(Dot<A>, V)| {
                attempt_of(dot).is_none_or(|attempt| !marks.is_replaced(attempt))
                    || Some((time_of(value), dot)) == cut
            };
            // The values of replaced requests go only if another value stays. Otherwise two such
            // values could remove each other, and leave the key with none.
            if values.len() > 1 && values.iter().any(stays) {
                values.retain(stays);
            }

            standing.retain(|(dot, attempt)| {
                let stays = values.binary_search_by_key(&dot, |(at, _)| at).is_ok();
                if !stays && marks.is_replaced(attempt) {
                    // The removed attempt may be the only one to know that its request was
                    // repeated.
                    marks.replace(attempt);
                }
                stays
            });
            marks.forget_oldest();
            marks.standing = standing;
        });
    }
}
