//! Clients that pass the context of their last read or response, and three bugs of stores whose
//! clients cannot.

use std::collections::BTreeSet;

use dynamokv_vclock::{CausalContext, Epoch, Position, Siblings, issue_dot};

/// A replica that issues its own dots.
#[derive(Debug)]
struct Coordinator {
    node: u64,
    state: Siblings<u32>,
    position: Option<Position>,
    epochs: u64,
}

impl Coordinator {
    fn new(node: u64) -> Self {
        Self {
            node,
            state: Siblings::new(),
            position: None,
            epochs: 0,
        }
    }

    /// Returns the delta for the other replicas. Its context is the response to the client.
    fn put(&mut self, value: u32, client: &CausalContext) -> Siblings<u32> {
        let fresh = || {
            self.epochs += 1;
            Ok::<_, !>(Epoch(self.epochs))
        };
        let Ok((dot, position)) = issue_dot(
            self.node,
            self.position,
            self.state.context(),
            client,
            fresh,
        );
        let delta = Siblings::delta(dot, value, client);
        self.position = Some(position);
        self.state.join_ref(&delta);
        delta
    }

    fn values(&self) -> Vec<u32> {
        let mut values: Vec<u32> = self.state.values().map(|(_, value)| *value).collect();
        values.sort_unstable();
        values
    }
}

/// Without siblings, one acknowledged write of each pair is lost.
#[test]
fn concurrent_puts_through_one_coordinator_are_siblings() {
    let mut coordinator = Coordinator::new(1);
    let mut replica = Coordinator::new(2);
    for pair in 0..200 {
        let seen = coordinator.state.context().clone();
        for value in [2 * pair, 2 * pair + 1] {
            let delta = coordinator.put(value, &seen);
            replica.state.join(delta);
        }
        assert_eq!(
            coordinator.values(),
            [2 * pair, 2 * pair + 1],
            "both are siblings, and the values that they have seen are replaced"
        );
        assert_eq!(replica.state, coordinator.state);
    }
}

/// Without a context in the put, these values become siblings that no later put replaces.
#[test]
fn sequential_puts_through_two_coordinators_are_no_siblings() {
    for delivered_at_once in [true, false] {
        let mut coordinators = [Coordinator::new(1), Coordinator::new(2)];
        let mut late = Vec::new();
        let mut reply = CausalContext::new();
        for value in 0..200 {
            let at = (value % 2) as usize;
            let other = (value as usize + 1) % 2;
            let delta = coordinators[at].put(value, &reply);
            reply = delta.context().clone();
            if delivered_at_once {
                coordinators[other].state.join(delta);
            } else {
                late.push((other, delta));
            }
            assert_eq!(coordinators[at].values(), [value]);
        }
        for (other, delta) in late.into_iter().rev() {
            coordinators[other].state.join(delta);
        }
        assert_eq!(coordinators[0].values(), [199]);
        assert_eq!(coordinators[0].state, coordinators[1].state);
    }
}

/// A coordinator that counts from 0 again after a restart acknowledges puts that are then ignored
/// as old.
#[test]
fn puts_of_a_restarted_coordinator_are_not_ignored() {
    let mut coordinator = Coordinator::new(1);
    let mut replica = Coordinator::new(2);
    let mut reply = CausalContext::new();
    for value in 0..10 {
        let delta = coordinator.put(value, &reply);
        reply = delta.context().clone();
        replica.state.join(delta);
    }
    let epochs = coordinator.epochs; // all that outlives the restart
    coordinator = Coordinator {
        epochs,
        ..Coordinator::new(1)
    };
    replica
        .state
        .join(coordinator.put(10, &CausalContext::new()));
    assert_eq!(
        replica.values(),
        [9, 10],
        "concurrent with unseen values, not older"
    );
    replica
        .state
        .join(coordinator.put(11, &replica.state.context().clone()));
    assert_eq!(replica.values(), [11]);
}

#[test]
fn interleaved_clients_have_at_most_one_sibling_each() {
    for clients in [1, 2, 5] {
        interleave(clients, 10_000);
    }
}

/// N = 3, R = 2, W = 2. The third replica gets writes late, out of order, or only by an exchange of
/// states.
fn interleave(clients: u32, rounds: usize) {
    let mut random = fastrand::Rng::with_seed(u64::from(clients));
    let mut replicas = [1, 2, 3].map(Coordinator::new);
    let mut late: Vec<(usize, Siblings<u32>)> = Vec::new();
    let mut contexts = vec![CausalContext::new(); clients as usize];
    let mut most = 0;
    for round in 0..rounds {
        let client = random.usize(..clients as usize);
        let [first, second, third] = [[0, 1, 2], [1, 2, 0], [2, 0, 1]][random.usize(..3)];
        if random.usize(..3) == 0 {
            let mut answer = replicas[first].state.clone();
            answer.join_ref(&replicas[second].state);
            contexts[client] = answer.context().clone();
        } else {
            let delta = replicas[first].put(client as u32, &contexts[client]);
            contexts[client] = delta.context().clone();
            replicas[second].state.join_ref(&delta);
            late.push((third, delta));
        }
        if random.usize(..2) == 0 && !late.is_empty() {
            let (at, delta) = late.swap_remove(random.usize(..late.len()));
            replicas[at].state.join(delta);
        }
        if round % 97 == 0 {
            late.truncate(3); // lost messages
            let states = replicas.each_ref().map(|replica| replica.state.clone());
            for replica in &mut replicas {
                states
                    .iter()
                    .for_each(|state| _ = replica.state.join_ref(state));
                assert_eq!(
                    replica.state.context().len(),
                    replica.state.context().vector().len()
                );
            }
        }
        for replica in &replicas {
            let values = replica.values();
            let writers: BTreeSet<u32> = values.iter().copied().collect();
            assert_eq!(
                writers.len(),
                values.len(),
                "round {round}: two siblings of one client in {values:?}"
            );
            most = most.max(values.len());
        }
    }
    assert_eq!(
        most, clients as usize,
        "the bound is reached, so the test could see it broken"
    );
    assert!(
        replicas.iter().all(|replica| replica.epochs <= 1),
        "no position was lost: one epoch for each node"
    );
}
