//! Issues dots for the writes of a node, and decides when a new epoch is needed.
//!
//! A *dot* names one write: by a node, an *epoch* and a counter. The node takes a new epoch
//! whenever it may have forgotten its counter, so that no dot names two writes.

use crate::{ActorId, CausalContext, Dot, Epoch};

/// The position of a node in the sequence of its dots for one key: the last dot it issued. It is
/// stored with the state of the key, in the same atomic write, and is **never** replicated.
///
/// It guarantees that the node issued no greater counter for this key in this epoch. So it must be
/// deleted whenever that may not hold:
/// - at each start after an unclean stop, whatever the durability mode, since a dot may have been
///   sent before its write was durable;
/// - if a local write failed or could not be synced, while its dot may have been sent;
/// - if the store was restored from a copy;
/// - if [`Position::survives`] returns `false`.
///
/// A replicated store has to do the following:
///
/// 1. **Put.** Under the lock of the key, issue a dot from the stored `Position` (`issue_dot`),
///    join the delta to the state of the key, and write the state and the new position in one
///    atomic batch. Send the same delta to the other replicas. Respond with the context of the
///    delta, as a `ContextToken`.
/// 2. **Receive** a delta, a hint or a whole state: `join` it. Keep the position only if
///    `Position::survives` returns `true`.
/// 3. **Get.** Join the states of the replicas that responded, and return all values and the
///    context.
/// 4. **Delete.** Put a tombstone, which is a value of your own, with the context of a read.
/// 5. **Start.** Delete all positions unless the last stop was clean. Lease epochs, durably, before
///    the first write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Position {
    /// The epoch in which the node issues dots for this key.
    pub epoch: Epoch,
    /// The last issued counter.
    pub counter: u64,
}

impl Position {
    /// Returns whether `node` may keep this position when it joins `incoming` to a state with the
    /// context `before`. An own dot that the node does not know proves that it has lost some of its
    /// dots, perhaps more than this one.
    pub fn survives(self, node: u64, before: &CausalContext, incoming: &CausalContext) -> bool {
        !before.lacks_dots_of(node, incoming)
    }

    /// Returns the dot that `node` issued last.
    pub const fn dot(self, node: u64) -> Dot {
        Dot::new(ActorId::new(node, self.epoch), self.counter)
    }

    /// Returns whether `node` may continue from here, given the context of its state and that of
    /// the writing client.
    fn holds(self, node: u64, known: &CausalContext, client: &CausalContext) -> bool {
        self.survives(node, known, client)
            && known.highest(&ActorId::new(node, self.epoch)) <= self.counter
    }

    fn next(self) -> Option<Self> {
        self.counter
            .checked_add(1)
            .map(|counter| Self { counter, ..self })
    }
}

/// Issues a dot for a write to one key on `node`, and returns it with the new position. Call it
/// while holding the lock of the key, and store the position in the same atomic write as the state.
///
/// `known` is the context of the node's own state of the key, `client` the one that the writer
/// passed. The node continues in the epoch of its `position`, unless it has none or a context shows
/// an own dot that the position does not explain: one that `client` covers and `known` does not, or
/// one in the epoch of the position with a greater counter. Then the dot is the first of a new
/// epoch.
///
/// An own dot of *another* epoch that `known` covers is no reason for a new epoch. Epochs need not
/// ascend after a restore, so a greater one in the state would cause a new epoch for every write.
///
/// `fresh` returns an epoch that it never returned before, as [`EpochLease`](crate::EpochLease)
/// does. It is called again while a context shows that the epoch was already used, because of a
/// forged context or equal random bits; this happens at most once for each actor in the contexts.
///
/// # Errors
/// The errors of `fresh`. No dot was issued then.
///
/// ```
/// use dynamokv_vclock::{CausalContext, Epoch, issue_dot};
///
/// let nothing = CausalContext::new();
/// let fresh = || Ok::<_, !>(Epoch(40));
/// let (first, position) = issue_dot(1, None, &nothing, &nothing, fresh)?;
/// assert_eq!((first.actor.epoch, first.counter), (Epoch(40), 1));
///
/// let known = CausalContext::from(first);
/// let (second, _) = issue_dot(1, Some(position), &known, &known, fresh)?;
/// assert_eq!((second.actor, second.counter), (first.actor, 2));
/// # Ok::<_, !>(())
/// ```
pub fn issue_dot<E>(
    node: u64,
    position: Option<Position>,
    known: &CausalContext,
    client: &CausalContext,
    mut fresh: impl FnMut() -> Result<Epoch, E>,
) -> Result<(Dot, Position), E> {
    let counted_on = position
        .filter(|position| position.holds(node, known, client))
        .and_then(Position::next);
    let issued = match counted_on {
        Some(position) => position,
        None => loop {
            let epoch = fresh()?;
            let actor = ActorId::new(node, epoch);
            if known.highest(&actor) == 0 && client.highest(&actor) == 0 {
                break Position { epoch, counter: 1 };
            }
        },
    };
    Ok((issued.dot(node), issued))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u64 = 1;

    fn dot(node: u64, epoch: u64, counter: u64) -> Dot {
        Dot::new(ActorId::new(node, Epoch(epoch)), counter)
    }

    /// Issues a dot with epochs from 100 on. `known` and `client` are given as dots.
    fn issued(position: Option<(u64, u64)>, known: &[Dot], client: &[Dot]) -> Dot {
        let position = position.map(|(epoch, counter)| Position {
            epoch: Epoch(epoch),
            counter,
        });
        let context = |dots: &[Dot]| dots.iter().copied().collect();
        let mut draws = (100..).map(Epoch);
        let (dot, position) = issue_dot(NODE, position, &context(known), &context(client), || {
            draws.next().ok_or(())
        })
        .unwrap();
        assert_eq!(position.dot(NODE), dot);
        dot
    }

    #[test]
    fn the_epoch_continues_while_the_position_explains_all_own_dots() {
        let known = [dot(1, 5, 1), dot(1, 5, 2), dot(1, 9, 1), dot(2, 5, 1)];
        let foreign = [dot(1, 5, 2), dot(1, 9, 1), dot(2, 5, 7), dot(0, 5, 1)];
        assert_eq!(issued(Some((5, 2)), &known, &[]), dot(1, 5, 3));
        assert_eq!(issued(Some((5, 2)), &known, &foreign), dot(1, 5, 3));
        assert_eq!(
            issued(Some((5, 8)), &known, &known),
            dot(1, 5, 9),
            "a lost dot is not issued again"
        );
    }

    #[test]
    fn a_new_epoch_begins_if_dots_may_be_lost() {
        let known = [dot(1, 5, 1), dot(1, 5, 2)];
        assert_eq!(issued(None, &[], &[]), dot(1, 100, 1));
        assert_eq!(issued(None, &known, &known), dot(1, 100, 1));
        assert_eq!(
            issued(Some((5, 1)), &known, &[]),
            dot(1, 100, 1),
            "the state is ahead of the position"
        );
        assert_eq!(
            issued(Some((5, 2)), &known, &[dot(1, 5, 3)]),
            dot(1, 100, 1),
            "the client is ahead of the state"
        );
        assert_eq!(
            issued(Some((5, 2)), &known, &[dot(1, 4, 1)]),
            dot(1, 100, 1),
            "in any epoch"
        );
        assert_eq!(
            issued(Some((5, u64::MAX)), &[], &[]),
            dot(1, 100, 1),
            "no counter is left"
        );
    }

    #[test]
    fn an_epoch_that_a_context_shows_is_not_used_again() {
        for used in [1, u64::MAX] {
            let shown = [dot(1, 100, used)];
            assert_eq!(issued(None, &shown, &[]), dot(1, 101, 1));
            assert_eq!(issued(None, &[], &shown), dot(1, 101, 1));
        }
        assert_eq!(
            issued(None, &[dot(2, 100, 1)], &[]),
            dot(1, 100, 1),
            "epochs of other nodes do not count"
        );
    }

    #[test]
    fn no_dot_is_issued_without_an_epoch() {
        let nothing = CausalContext::new();
        assert_eq!(
            issue_dot(NODE, None, &nothing, &nothing, || Err("used up")),
            Err("used up")
        );
    }

    #[test]
    fn a_position_survives_a_state_without_unknown_own_dots() {
        let position = Position {
            epoch: Epoch(5),
            counter: 2,
        };
        let known = CausalContext::from_iter([dot(1, 5, 1), dot(1, 5, 2)]);
        let survives =
            |incoming: Dot| position.survives(NODE, &known, &CausalContext::from(incoming));
        assert!(survives(dot(1, 5, 2)) && survives(dot(2, 5, 3)));
        assert!(!survives(dot(1, 5, 3)) && !survives(dot(1, 4, 1)) && !survives(dot(1, 6, 1)));
    }

    /// If a later own dot is known as a gap, the earlier ones are still unknown.
    #[test]
    fn an_unknown_own_dot_before_a_gap_is_noticed() {
        let known = [dot(1, 5, 2)];
        let client = [dot(1, 5, 1), dot(1, 5, 2)];
        assert_eq!(issued(Some((5, 2)), &known, &client), dot(1, 100, 1));
    }
}
