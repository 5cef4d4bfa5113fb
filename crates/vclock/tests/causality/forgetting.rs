//! The conditions under which clocks may forget an actor.

use dynamokv_vclock::{CausalContext, Dot, Siblings, VersionVector};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::histories::step;
use crate::oracle::{Dots, dot, dots, values};
use crate::world::World;

const RETIRED: u64 = 0;

proptest! {
    #[test]
    fn forgetting_deletes_exactly_the_dots_of_the_actor(all in dots_of(0..7)) {
        let mut context = CausalContext::from_iter(all.clone());
        let others: Dots = all.iter().filter(|dot| dot.actor.node != RETIRED).copied().collect();
        let had_dots = all.iter().any(|dot| !others.contains(dot));
        prop_assert_eq!(context.forget(&dot(RETIRED, 1).actor), had_dots);
        prop_assert_eq!(dots(&context), others);
    }

    #[test]
    fn clocks_that_agree_on_the_actor_compare_and_merge_as_before(
        retired in dots_of(RETIRED..RETIRED + 1),
        common in dots_of(1..7),
        own in [dots_of(1..3), dots_of(1..3)],
    ) {
        let actor = dot(RETIRED, 1).actor;
        let known = own.map(|own| [retired.clone(), common.clone(), own].concat());
        macro_rules! check {
            ($clock:ty) => {
                let [mut a, mut b] = known.clone().map(<$clock>::from_iter);
                let order = a.partial_cmp(&b);
                let mut merged = a.clone();
                let news = merged.merge(&b);
                for clock in [&mut a, &mut b, &mut merged] {
                    prop_assert_eq!(clock.forget(&actor), !retired.is_empty());
                }
                prop_assert_eq!(a.partial_cmp(&b), order);
                prop_assert_eq!(a.merge(&b), news);
                prop_assert_eq!(a, merged);
            };
        }
        check!(VersionVector);
        check!(CausalContext);
    }

    /// The histories of the oracle forget nothing.
    #[test]
    fn states_without_a_value_of_the_actor_join_to_the_same_values_whichever_forget(
        steps in vec(step(), 0..40),
        forgets: [bool; 2],
    ) {
        let mut world = World::new(3);
        steps.into_iter().for_each(|step| world.step(step));
        for actor in world.writes.iter().map(|write| write.dot.actor) {
            let [a, b] = [&world.replicas[1], &world.replicas[2]];
            let mut states = [a.state.clone(), b.state.clone()];
            if states.iter().flat_map(Siblings::values).any(|(dot, _)| dot.actor == actor) {
                continue;
            }
            for (state, _) in states.iter_mut().zip(forgets).filter(|(_, forgets)| *forgets) {
                state.forget(&actor);
                prop_assert!(state.context().actors().all(|known| known != actor));
            }
            let [mut joined, other] = states;
            joined.join(other);
            let mut history = a.history.clone();
            history.join(&b.history);
            prop_assert_eq!(values(&joined), history.living());
        }
    }
}

#[test]
fn a_value_keeps_its_actor_known_and_comes_back_if_that_is_forgotten_too_early() {
    let old = Siblings::delta(
        Dot::new("guest".to_owned(), 1),
        "old",
        &CausalContext::new(),
    );
    let mut state = old.clone();
    assert!(!state.forget("guest"));
    assert_eq!(state, old);

    state.join(Siblings::delta(
        Dot::new("ann".to_owned(), 1),
        "new",
        old.context(),
    ));
    assert!(state.forget("guest"));
    assert_eq!((state.len(), state.context().len()), (1, 1));
    state.join(old);
    assert_eq!(state.len(), 2);
}

fn dots_of(nodes: std::ops::Range<u64>) -> impl Strategy<Value = Vec<Dot>> {
    vec(
        (nodes, 1..5_u64).prop_map(|(node, counter)| dot(node, counter)),
        0..8,
    )
}
