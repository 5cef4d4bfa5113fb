//! The laws of an element, against an oracle that keeps the whole causal history.

use std::collections::BTreeSet;

use dynamokv_vclock::{Dot, Epoch, HybridTime};
use proptest::collection::vec;
use proptest::prelude::*;

use super::totals::Totals;
use super::*;
use crate::{decode_state, encode_state, hide_expired, join_states, lives_until};

const REPLICAS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Change {
    Add(i64),
    Set(&'static str),
    Remove,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A write at one replica, after a read of any.
    Write {
        change: Change,
        read: usize,
    },
    /// An earlier delta arrives, perhaps not for the first time.
    Receive(prop::sample::Index),
    Repair {
        from: usize,
    },
    Crash,
    LoseDisk,
}

/// A state, and by their numbers the writes that it knows of.
#[derive(Clone, Default)]
struct Known {
    state: State,
    history: BTreeSet<usize>,
}

impl Known {
    fn join(&mut self, other: &Self) {
        join_states(&mut self.state, &other.state);
        self.history.extend(&other.history);
    }
}

#[derive(Default)]
struct Replica {
    known: Known,
    epoch: u64,
    counter: u64,
}

struct Written {
    change: Change,
    /// The writes that it has taken away.
    removes: BTreeSet<usize>,
    delta: Known,
}

#[derive(Default)]
struct Cluster {
    replicas: [Replica; REPLICAS],
    writes: Vec<Written>,
}

impl Cluster {
    fn run(&mut self, at: usize, step: Step) {
        match step {
            Step::Write { change, read } => self.write(at, change, read),
            Step::Receive(_) if self.writes.is_empty() => {}
            Step::Receive(index) => self.replicas[at].known.join(&index.get(&self.writes).delta),
            Step::Repair { from } => {
                let theirs = self.replicas[from].known.clone();
                self.replicas[at].known.join(&theirs);
            }
            Step::Crash => {
                self.replicas[at].epoch += 1;
                self.replicas[at].counter = 0;
            }
            Step::LoseDisk => {
                self.run(at, Step::Crash);
                self.replicas[at].known = Known::default();
            }
        }
    }

    fn write(&mut self, at: usize, change: Change, read: usize) {
        let mut delta = self.replicas[read].known.clone();
        let mut removes = delta.history.clone();
        let replica = &mut self.replicas[at];
        replica.counter += 1;
        let actor = ActorId::new(u64::MAX - at as u64, Epoch(replica.epoch << 40));
        let dot = Dot::new(actor, replica.counter);

        let mut value = Value::tombstone(HybridTime(self.writes.len() as u64));
        if let Change::Add(amount) = change {
            value.body = Some(amount.to_string().into());
            value.content_type = Some(ADDITION.into());
            removes.clear();
            delta = replica.known.clone();

            let seen = widen(
                &delta.state,
                &value,
                &CausalContext::new(),
                &WriteOrder::default(),
            );
            count(&delta.state, actor, &mut value).unwrap();
            delta.state.join(State::delta(dot, value, &seen));
        } else {
            if let Change::Set(text) = change {
                value.body = Some(text.into());
            }
            value.content_type = replacing(None, siblings(&delta.state)).unwrap();
            delta.state = State::delta(dot, value, delta.state.context());
        }

        delta.state = decode_state(&encode_state(&delta.state).into()).unwrap();
        delta.history.insert(self.writes.len());
        replica.known.join(&delta);
        self.writes.push(Written {
            change,
            removes,
            delta,
        });
    }

    /// The oracle: what is left of the writes that no known write has taken away.
    fn expected(&self, history: &BTreeSet<usize>) -> Content {
        let is_removed = |write| {
            history
                .iter()
                .any(|by| self.writes[*by].removes.contains(write))
        };
        let mut text = None;
        let mut sum = None;
        for write in history.iter().filter(|write| !is_removed(*write)) {
            match self.writes[*write].change {
                Change::Add(amount) => *sum.get_or_insert(0) += i128::from(amount),
                Change::Set(later) => text = Some(later),
                Change::Remove => {}
            }
        }

        if let (Some(sum), Some(Ok(start))) = (&mut sum, text.map(str::parse::<i128>)) {
            *sum += start;
            text = None;
        }
        Content {
            bytes: text.map(Bytes::from),
            expires_ms: None,
            number: sum,
        }
    }

    fn state(&self, at: usize) -> &State {
        &self.replicas[at].known.state
    }
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let change = prop_oneof![
        4 => (-3_i64..4).prop_map(Change::Add),
        1 => prop::sample::select(&[i64::MIN, i64::MAX][..]).prop_map(Change::Add),
        2 => prop::sample::select(&["", "tea", "5", "-70"][..]).prop_map(Change::Set),
        2 => Just(Change::Remove),
    ];
    let step = prop_oneof![
        6 => (change, 0..REPLICAS).prop_map(|(change, read)| Step::Write { change, read }),
        4 => any::<prop::sample::Index>().prop_map(Step::Receive),
        1 => (0..REPLICAS).prop_map(|from| Step::Repair { from }),
        1 => Just(Step::Crash),
        1 => Just(Step::LoseDisk),
    ];
    vec((0..REPLICAS, step), 0..60)
}

proptest! {
    #[test]
    fn each_replica_shows_what_its_history_leaves(steps in steps()) {
        let mut cluster = Cluster::default();
        for (at, step) in steps {
            cluster.run(at, step);

            let known = &cluster.replicas[at].known;
            let content = Content::of(&known.state).unwrap();
            prop_assert_eq!(&content, &cluster.expected(&known.history));
            // Quotas, listings and the collection of tombstones go by this.
            prop_assert_eq!(content.is_present(), lives_until(&known.state) > 0);
        }
    }

    #[test]
    fn totals_merge_in_any_order_and_any_number_of_times(steps in steps()) {
        let mut cluster = Cluster::default();
        for (at, step) in steps {
            cluster.run(at, step);
        }

        let [a, b, c] = [0, 1, 2].map(|at| totals_of(siblings(cluster.state(at))).unwrap());
        let merged = |ours: &Totals, theirs: &Totals| {
            let mut both = ours.clone();
            both.merge(theirs.clone());
            both
        };
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a);
    }
}

#[test]
fn expired_bytes_bring_back_nothing_that_they_have_replaced() {
    let mut cluster = Cluster::default();
    cluster.write(0, Change::Add(3), 0);
    cluster.write(1, Change::Set("none"), 0);
    cluster.write(0, Change::Add(1), 0);
    cluster.run(0, Step::Repair { from: 1 });

    let state = cluster.state(0).clone().map(|_, value| Value {
        expires_ms: (Form::of(&value) == Form::Bytes).then_some(10),
        ..value
    });
    let content = Content::of(&hide_expired(state, 10)).unwrap();
    assert_eq!((content.bytes, content.number), (None, Some(1)));
}

#[test]
fn a_counter_takes_at_most_100_bytes_an_actor() {
    let mut cluster = Cluster::default();
    for actors in 1..=300 {
        let at = actors % REPLICAS;
        cluster.run(at, Step::Crash);
        for amount in [1_000_000, -1_000] {
            cluster.write(at, Change::Add(amount), at);
        }

        cluster.run((at + 1) % REPLICAS, Step::Repair { from: at });
        assert!(encode_state(cluster.state(at)).len() <= 100 * actors);
    }

    // Concurrent additions at all replicas each have a copy of the totals.
    for at in 0..REPLICAS {
        cluster.write(at, Change::Add(0), at);
        cluster.run(0, Step::Repair { from: at });
    }
    assert_eq!(cluster.state(0).len(), REPLICAS);
    assert!(encode_state(cluster.state(0)).len() <= 100 * 300);
    assert_eq!(
        Content::of(cluster.state(0)).unwrap().number,
        Some(300 * 999_000)
    );
}

#[test]
fn writes_that_have_not_read_each_other_do_not_pile_up() {
    let mut record = State::new();
    for counter in 1..100 {
        let value = Value::new(HybridTime(counter), counter.to_string());
        let seen = widen(
            &record,
            &value,
            &CausalContext::new(),
            &WriteOrder::default(),
        );
        let dot = Dot::new(ActorId::new(1, Epoch(1)), counter);
        record.join(State::delta(dot, value.clone(), &seen));

        assert!(record.len() <= CROWDED);
        assert_eq!(Content::of(&record).unwrap().bytes, value.body);

        // A remove takes away only what it has read, however many siblings there are.
        let remove = Value::tombstone(HybridTime(counter));
        assert!(
            widen(
                &record,
                &remove,
                &CausalContext::new(),
                &WriteOrder::default()
            )
            .is_empty()
        );
    }
}

#[test]
fn the_format_is_stable() {
    let mut totals = Totals::default();
    totals.add(ActorId::new(5, Epoch(1)), 300);
    totals.add(ActorId::new(5, Epoch(2)), -7);
    let value = Value {
        content_type: Some("crdt/totals".into()),
        ..Value::new(HybridTime(1), totals.encode())
    };

    let first = [5, 1, 0xac, 2, 0, 0, 0, 0, 0, 0, 0];
    let second = [0, 2, 0, 0, 7, 0, 0, 0, 0, 0];
    assert_eq!(totals.encode(), [&first[..], &second].concat());
    assert_eq!(
        replacing(None, [&value]).unwrap().as_deref(),
        Some("crdt/bytes;removed=0501ac02000000ac0200000000020000070000000700")
    );
    assert!(Totals::decode(&first[..10]).is_err());
}

fn ending(end: End) -> Stamp {
    Stamp {
        end,
        ..Stamp::default()
    }
}

#[test]
fn an_addition_that_has_read_no_lifetime_keeps_the_earlier_totals_apart() {
    let mut record = State::new();
    for (time_ms, from_ms) in [(1, 0), (5, 4), (6, 0)] {
        let stamp = Stamp {
            from_ms,
            ..Stamp::default()
        };
        let mut addition = Value {
            content_type: stamp.of_addition([]).unwrap(),
            ..Value::new(HybridTime::new(time_ms, 0), "1")
        };

        let actor = ActorId::new(1, Epoch(1));
        let seen = widen(
            &record,
            &addition,
            &CausalContext::new(),
            &WriteOrder::default(),
        );
        count(&record, actor, &mut addition).unwrap();
        record.join(State::delta(Dot::new(actor, time_ms), addition, &seen));
    }

    let types = siblings(&record).map(|sibling| sibling.content_type.as_deref().unwrap());
    assert_eq!(Vec::from_iter(types), ["crdt/totals", "crdt/totals;from=4"]);
}

#[test]
fn the_format_of_stamps_is_stable() {
    let stamp = Stamp {
        origin_ms: 3,
        ..ending(End::At(9))
    };
    let mut addition = Value {
        content_type: ending(End::Never).of_addition([]).unwrap(),
        ..Value::new(HybridTime(0), "1")
    };
    count(&State::new(), ActorId::new(5, Epoch(1)), &mut addition).unwrap();
    let string = Value {
        content_type: stamp.of_string([&addition]).unwrap(),
        ..Value::new(HybridTime(0), "")
    };

    assert_eq!(Stamp::of(&string), stamp);
    assert_eq!(
        [addition, string].map(|value| value.content_type.unwrap().to_string()),
        [
            "crdt/totals;end=never",
            "crdt/bytes;origin=3;end=9;removed=05010100000001000000"
        ]
    );
}

#[test]
fn an_addition_passes_on_the_end_only_of_those_that_its_read_has_missed() {
    let add = |node, end, seen: &State, record: &State| {
        let mut addition = Value {
            content_type: ending(end).of_addition(siblings(seen)).unwrap(),
            ..Value::new(HybridTime::new(5, 0), "1")
        };
        let actor = ActorId::new(node, Epoch(1));
        count(record, actor, &mut addition).unwrap();
        State::delta(Dot::new(actor, 1), addition, &CausalContext::new())
    };
    let end_of = |state: State| Stamp::of(siblings(&state).next().unwrap()).end;

    let nothing = State::new();
    for (end, passed_on) in [(End::At(9), End::At(9)), (End::At(5), End::Unset)] {
        // The coordinator has missed the delete that the second read has found.
        let record = add(1, end, &nothing, &nothing);
        let deleted = record.clone().map(|_, totals| Value {
            content_type: replacing(None, [&totals]).unwrap(),
            ..Value::tombstone(totals.time)
        });

        assert_eq!(end_of(add(2, End::Unset, &nothing, &record)), passed_on);
        assert_eq!(end_of(add(2, End::Unset, &deleted, &record)), End::Unset);
    }
}
