//! **An acknowledged write is on W disks.** From its acknowledgement until a later write replaces
//! it, W nodes have a write where a power loss cannot reach it. Handoffs and transfers must not
//! change that. A copy counts if it has the write, or one that replaced it.
//!
//! This check reads the disks during the run: [`at_acknowledgement`] for one write, [`ever_after`]
//! for all. It demands one disk less until a lost one is made up for. The disk of a joiner counts
//! only once a node reads from a ring with it, so the old ring alone has each write until then.

use std::collections::BTreeMap;

use dynamokv::storage::State;
use dynamokv::vclock::Dot;

use super::Violation;
use crate::history::{History, Key, Moment, Write, WriteId};

pub(super) const NAME: &str = "acknowledged_copies_stay_durable";

/// What the disk of each place would have after a power loss.
pub type Disks = Vec<BTreeMap<Key, State>>;

/// At the moment when the client hears of it.
///
/// # Errors
/// Fewer than W disks have it.
pub fn at_acknowledgement(
    history: &History,
    id: WriteId,
    now: Moment,
    disks: &Disks,
) -> Result<(), Violation> {
    let Some(write) = history.write(id) else {
        return Ok(());
    };
    match write.dot() {
        Some(dot) if !history.forgettable(write, now) => demand(
            id,
            write,
            (dot, history.copies_owed(write, now)),
            now,
            disks,
        ),
        _ => Ok(()),
    }
}

/// Checks all writes that nothing has replaced.
///
/// # Errors
/// One that is on fewer than W disks.
pub fn ever_after(history: &History, now: Moment, disks: &Disks) -> Result<(), Violation> {
    for key in history.keys() {
        for (id, write, dot) in history.standing(key) {
            if !history.forgettable(write, now) {
                let owed = history.copies_owed(write, now);
                demand(id, write, (dot, owed), now, disks)?;
            }
        }
    }
    Ok(())
}

fn demand(
    id: WriteId,
    write: &Write,
    (dot, owed): (Dot, usize),
    now: Moment,
    disks: &Disks,
) -> Result<(), Violation> {
    let has_it = |disk: &&BTreeMap<Key, State>| {
        disk.get(&write.key)
            .is_some_and(|state| state.context().covers(&dot))
    };
    let copies = disks.iter().filter(has_it).count();
    if copies >= owed {
        return Ok(());
    }
    let story = format!(
        "{id} to {} was acknowledged as {dot} with W = {}, and at {now:?} it is on {copies} disks",
        write.key, write.quorum.size
    );
    Err(Violation::of_key(NAME, write.key, story))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamokv::storage::Value;
    use dynamokv::vclock::{ActorId, CausalContext, Epoch, HybridTime};

    use super::*;
    use crate::history::{Quorum, WriteOutcome};

    const KEY: Key = Key(1);

    fn dot(counter: u64) -> Dot {
        Dot::new(ActorId::new(1, Epoch(1)), counter)
    }

    fn at(seconds: u64) -> Moment {
        Duration::from_secs(seconds)
    }

    fn acknowledged(history: &mut History, counter: u64, context: CausalContext) -> WriteId {
        let id = history.begin(Write {
            client: 1,
            key: KEY,
            body: Some("v".into()),
            retryable: false,
            context,
            quorum: Quorum {
                size: 2,
                strict: false,
            },
            invoked: at(counter),
            returned: None,
            outcome: WriteOutcome::Unknown,
        });
        history.end(id, at(counter), WriteOutcome::Acknowledged(dot(counter)));
        id
    }

    fn disks(having: usize) -> Disks {
        let value = Value::new(HybridTime(1), "v");
        let state = State::delta(dot(1), value, &CausalContext::new());
        (0..3)
            .map(|place| {
                let copy = (place < having).then(|| (KEY, state.clone()));
                copy.into_iter().collect()
            })
            .collect()
    }

    #[test]
    fn w_disks_have_what_was_acknowledged_then_and_ever_after() {
        let mut history = History::default();
        let id = acknowledged(&mut history, 1, CausalContext::new());
        for (having, holds) in [(0, false), (1, false), (2, true), (3, true)] {
            let disks = disks(having);
            let then = at_acknowledgement(&history, id, at(2), &disks);
            assert_eq!(then.is_ok(), holds, "{having}");
            let later = ever_after(&history, at(9), &disks);
            assert_eq!(later.is_ok(), holds, "{having}");
        }
    }

    #[test]
    fn what_was_replaced_may_go() {
        let mut history = History::default();
        acknowledged(&mut history, 1, CausalContext::new());
        let seen = CausalContext::from(dot(1));
        let id = acknowledged(&mut history, 2, seen);
        history.end(id, at(3), WriteOutcome::Unknown);
        assert_eq!(ever_after(&history, at(9), &disks(0)), Ok(()));
        history.end(id, at(3), WriteOutcome::Refused("full".into()));
        assert!(ever_after(&history, at(9), &disks(0)).is_err());
    }

    #[test]
    fn one_disk_less_has_it_until_a_lost_disk_is_replaced() {
        let mut history = History::default();
        let id = acknowledged(&mut history, 1, CausalContext::new());
        history.unsettle(at(5));
        assert_eq!(ever_after(&history, at(6), &disks(1)), Ok(()));
        assert_eq!(at_acknowledgement(&history, id, at(6), &disks(1)), Ok(()));
        assert!(ever_after(&history, at(6), &disks(0)).is_err());
        history.settle(at(7));
        assert!(ever_after(&history, at(9), &disks(1)).is_err());
    }

    #[test]
    fn one_disk_less_has_it_while_a_node_is_refilled() {
        let mut history = History::default();
        acknowledged(&mut history, 1, CausalContext::new());
        history.unsettle_one(at(5));
        assert_eq!(ever_after(&history, at(6), &disks(1)), Ok(()));
        assert!(ever_after(&history, at(6), &disks(0)).is_err());
    }
}
