//! Sibling sets under random operations. [`World::step`] compares every step with the full history.

use dynamokv_vclock::{CausalContext, Siblings};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::oracle::{History, dot, dots, values};
use crate::tier::by_tier;
use crate::world::{Step, World};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(50, 300)))]

    #[test]
    fn every_state_matches_its_history(world in world()) {
        for replica in &world.replicas {
            replica.history.check(&replica.state);
        }
    }

    #[test]
    fn a_value_is_replaced_only_by_a_write_that_has_seen_it(world in world()) {
        let joined = world.replicas_joined(0..world.replicas.len());
        for write in &world.writes {
            let held = joined.values().any(|(dot, value)| (*dot, *value) == (write.dot, write.event.value));
            let seen = world.writes.iter().any(|other| other.event.seen.contains(&write.dot));
            prop_assert_eq!(held, !seen);
        }
    }

    #[test]
    fn join_is_commutative_associative_and_idempotent(world in world()) {
        let state = |at: usize| world.replicas[at].state.clone();
        let join = |mut a: Siblings<u32>, b: Siblings<u32>| { a.join(b); a };
        let a = state(0);
        let b = state(1);
        let c = state(2);
        prop_assert_eq!(join(a.clone(), b.clone()), join(b.clone(), a.clone()));
        prop_assert_eq!(
            join(join(a.clone(), b.clone()), c.clone()),
            join(a.clone(), join(b.clone(), c.clone())),
        );
        prop_assert_eq!(join(a.clone(), a.clone()), a.clone());
        let mut by_reference = a.clone();
        by_reference.join_ref(&b);
        prop_assert_eq!(by_reference, join(a, b));
    }

    #[test]
    fn deltas_in_any_order_give_the_joined_states(
        (world, order) in world().prop_flat_map(|world| {
            let count = world.writes.len();
            let twice: Vec<usize> = (0..count).chain(0..count).collect();
            (Just(world), Just(twice).prop_shuffle())
        }),
    ) {
        let mut state = Siblings::new();
        let mut history = History::default();
        for at in &order {
            let write = &world.writes[*at];
            state.join_ref(&write.delta);
            history.learn(write.dot, &write.event);
            history.check(&state);
        }
        prop_assert_eq!(&state, &world.replicas_joined(0..world.replicas.len()));
        prop_assert_eq!(state.context().gaps().count(), 0, "all writes known: no gap is left");
    }

    #[test]
    fn missing_in_returns_exactly_the_difference(world in world()) {
        let joined = world.replicas_joined(0..world.replicas.len());
        for replica in world.replicas.iter().map(|replica| &replica.state) {
            let missing = joined.missing_in(replica);
            let mut mended = replica.clone();
            mended.join_ref(&missing);
            prop_assert_eq!(&mended, &joined);
            // A part of the joined state, which can be joined anywhere.
            let mut again = joined.clone();
            prop_assert!(!again.join_ref(&missing));
            let retries = missing.values().any(|(dot, _)| replica.context().covers(dot));
            prop_assert!(!retries || missing == joined, "{:?}", missing);
        }
    }

    #[test]
    fn parts_in_any_order_give_the_whole_state(
        world in world(),
        room in 0_usize..5,
        swap in any::<prop::sample::Index>(),
    ) {
        let joined = world.replicas_joined(0..world.replicas.len());
        for state in world.replicas.iter().map(|replica| &replica.state).chain([&joined]) {
            let mut parts = Vec::new();
            let mut before = CausalContext::new();
            let mut half_way = world.replicas[0].state.clone();
            while let Some(part) = state.part_after(&before, room, |_| 1) {
                prop_assert!(part.len() <= room.max(1));
                let unread = state.values().map(|(dot, _)| *dot).filter(|dot| !before.covers(dot));
                let left: Vec<_> = unread.skip(part.len()).collect();
                before.merge(part.context());
                prop_assert!(!left.iter().any(|dot| before.covers(dot)));
                // A replica that has no more parts yet keeps nothing that the state has replaced.
                half_way.join_ref(&part);
                let mut replaced = half_way.values().filter(|(dot, _)| {
                    state.context().covers(dot) && state.values().all(|(held, _)| held != *dot)
                });
                prop_assert_eq!(replaced.next(), None);
                parts.push(part);
            }
            prop_assert!(parts.len() <= state.len() / room.max(1) + 1);
            if !parts.is_empty() {
                let at = swap.index(parts.len());
                parts.rotate_left(at);
            }
            let mut whole = Siblings::new();
            let mut replica = world.replicas[0].state.clone();
            let mut expected = replica.clone();
            expected.join_ref(state);
            for part in &parts {
                whole.join_ref(part);
                replica.join_ref(part);
            }
            prop_assert_eq!(&whole, state);
            prop_assert_eq!(&replica, &expected);
        }
    }

    #[test]
    fn states_with_the_same_dots_are_equal(world in world()) {
        let joined = world.replicas_joined(0..world.replicas.len());
        let states = || world.replicas.iter().map(|replica| &replica.state).chain([&joined]);
        for (a, b) in states().flat_map(|a| states().map(move |b| (a, b))) {
            prop_assert_eq!(a.is_same(b), a == b);
        }
    }

    #[test]
    fn causal_order_of_states_is_the_subset_order_of_their_histories(world in world()) {
        for a in &world.replicas {
            for b in &world.replicas {
                let x = a.history.dots();
                let y = b.history.dots();
                prop_assert_eq!(a.state.context() <= b.state.context(), x.is_subset(&y));
                prop_assert_eq!(a.state.context() >= b.state.context(), x.is_superset(&y));
            }
        }
    }
}

#[test]
fn one_new_sibling_of_many_is_sent_alone() {
    let mut replica = Siblings::new();
    for node in 1..=5 {
        replica.join(Siblings::delta(dot(node, 1), 0, &CausalContext::new()));
    }
    let mut joined = replica.clone();
    joined.join(Siblings::delta(dot(6, 1), 6, &CausalContext::new()));
    let missing = joined.missing_in(&replica);
    assert_eq!(
        values(&missing).into_keys().collect::<Vec<_>>(),
        [dot(6, 1)]
    );
    // A write that replaced one of them: its value, and the dot of the replaced one.
    let seen = CausalContext::from(dot(3, 1));
    joined.join(Siblings::delta(dot(7, 1), 7, &seen));
    let missing = joined.missing_in(&replica);
    assert_eq!(
        values(&missing).into_keys().collect::<Vec<_>>(),
        [dot(6, 1), dot(7, 1)]
    );
    assert_eq!(
        dots(missing.context()),
        [dot(3, 1), dot(6, 1), dot(7, 1)].into()
    );
}

fn world() -> impl Strategy<Value = World> {
    vec(step(), 1..40).prop_map(|steps| {
        let mut world = World::new(3);
        steps.into_iter().for_each(|step| world.step(step));
        world
    })
}

pub(crate) fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0_usize..3, 0_usize..50).prop_map(|(replica, context)| Step::Write { replica, context }),
        1 => (0_usize..3).prop_map(|replica| Step::Read { replica }),
        3 => (0_usize..50, 0_usize..3).prop_map(|(write, replica)| Step::Deliver { write, replica }),
        1 => (0_usize..3, 0_usize..3).prop_map(|(from, to)| Step::Exchange { from, to }),
    ]
}
