//! All cases with few operations. [`World::step`] compares every step with the full history.

use std::collections::BTreeMap;

use dynamokv_vclock::CausalContext;

use crate::tier::by_tier;
use crate::world::{Step, World};

/// Two replicas and four writes on either with any possible context. The deltas arrive in between
/// in every possible order. The first tier makes one write fewer.
#[test]
fn two_replicas_four_writes_every_interleaving() {
    let worlds = explore(&World::new(2), by_tier(3, 4), &mut BTreeMap::new());
    assert_eq!(worlds, by_tier(816, 58_560));
}

/// The same with three replicas and three writes.
#[test]
fn three_replicas_three_writes_every_interleaving() {
    let worlds = explore(&World::new(3), by_tier(2, 3), &mut BTreeMap::new());
    assert_eq!(worlds, by_tier(720, 403_920));
}

/// Three replicas and three writes: every choice of replicas and contexts, then every order of
/// deltas and of whole states.
#[test]
fn three_replicas_three_writes_every_order_of_arrival() {
    let mut worlds = vec![World::new(3)];
    for _ in 0..3 {
        worlds = worlds.iter().flat_map(writes).collect();
    }
    for world in &worlds {
        for order in ORDERS_OF_THREE {
            world.history().check(&world.deltas_joined(order));
            world.history().check(&world.replicas_joined(order));
        }
    }
    assert_eq!(worlds.len(), 171);
}

/// Takes every possible next step, until all writes are made and have arrived. Returns the number
/// of final worlds. `known` has the earlier results, since many orders lead to the same world.
fn explore(world: &World, writes_left: usize, known: &mut BTreeMap<String, usize>) -> usize {
    // Only writes use the contexts of clients.
    let contexts = (writes_left > 0).then_some(&world.contexts);
    let key = format!("{:?}", (&world.replicas, &world.writes, contexts));
    if let Some(complete) = known.get(&key) {
        return *complete;
    }

    let mut next = deliveries(world);
    let mut complete: usize = next
        .iter()
        .map(|world| explore(world, writes_left, known))
        .sum();
    if writes_left > 0 {
        next = writes(world);
        complete += next
            .iter()
            .map(|world| explore(world, writes_left - 1, known))
            .sum::<usize>();
    }
    if !next.is_empty() {
        known.insert(key, complete);
        return complete;
    }

    let mut states = world.replicas.iter().map(|replica| &replica.state);
    let first = states.next();
    assert!(
        states.all(|state| Some(state) == first),
        "all has arrived: the replicas agree"
    );
    1
}

/// Returns a put on each replica, with every context that a client may have.
fn writes(world: &World) -> Vec<World> {
    let contexts = 0..world.contexts.len();
    let puts = contexts.flat_map(|context| {
        (0..world.replicas.len()).map(move |replica| Step::Write { replica, context })
    });
    puts.map(|step| after(world, step)).collect()
}

/// Returns the delivery of each delta to each replica that lacks it.
fn deliveries(world: &World) -> Vec<World> {
    let pairs = (0..world.writes.len())
        .flat_map(|write| (0..world.replicas.len()).map(move |replica| (write, replica)));
    let open = pairs.filter(|(write, replica)| {
        !world.replicas[*replica]
            .history
            .contains(&world.writes[*write].dot)
    });
    open.map(|(write, replica)| after(world, Step::Deliver { write, replica }))
        .collect()
}

/// Returns the world after one more step. Clients have the contexts of all replicas and responses
/// so far, each once.
fn after(world: &World, step: Step) -> World {
    let mut after = world.clone();
    after.step(step);
    for replica in 0..after.replicas.len() {
        after.step(Step::Read { replica });
    }
    let mut distinct: Vec<CausalContext> = Vec::new();
    for context in after.contexts {
        if !distinct.contains(&context) {
            distinct.push(context);
        }
    }
    World {
        contexts: distinct,
        ..after
    }
}

const ORDERS_OF_THREE: [[usize; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];
