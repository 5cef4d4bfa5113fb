//! Removals, and the changes since a context, against histories and joins of whole states.

use dynamokv_vclock::{CausalContext, Changes, Dot, Error, Siblings, VersionVector, varint};
use proptest::prelude::*;

use crate::oracle::{self, Dots, Event, History};
use crate::tier::by_tier;

const REPLICAS: usize = 3;
/// The value of a removal in a history, which knows only writes.
const REMOVED: u32 = u32::MAX;

#[derive(Clone, Debug)]
enum Step {
    /// Replaces the values whose positions are bits of `selected`, by a value or by nothing.
    Write { selected: u32, value: Option<u32> },
    /// Receives the delta of an earlier write.
    Deliver(prop::sample::Index),
    /// Receives the state of another replica.
    Join(usize),
    /// Receives the changes of another replica since an earlier context of this one.
    Ask(usize, prop::sample::Index),
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let selected = prop_oneof![Just(0), (0..8).prop_map(|bit| 1_u32 << bit), any::<u32>()];
    let value = prop::option::weighted(0.75, 0..1_000_u32);
    let step = prop_oneof![
        4 => (selected, value).prop_map(|(selected, value)| Step::Write { selected, value }),
        2 => any::<prop::sample::Index>().prop_map(Step::Deliver),
        1 => (0..REPLICAS).prop_map(Step::Join),
        2 => (0..REPLICAS, any::<prop::sample::Index>()).prop_map(|(of, at)| Step::Ask(of, at)),
    ];
    prop::collection::vec((0..REPLICAS, step), 0..60)
}

#[derive(Clone, Default)]
struct Replica {
    state: Siblings<u32>,
    history: History,
}

impl Replica {
    /// Returns a write, as a replica that knows nothing else.
    fn write(&self, node: u64, selected: u32, value: Option<u32>) -> Self {
        let context = self.state.context();
        let dot = oracle::dot(node, context.highest(&oracle::dot(node, 0).actor) + 1);
        let positions = self.state.values().zip(0..u32::BITS);
        let replaced = positions.filter(|(_, bit)| selected >> bit & 1 == 1);
        let seen: Dots = replaced.map(|((dot, _), _)| *dot).collect();

        let client = context.only(seen.iter().copied());
        let state = match value {
            Some(value) => Siblings::delta(dot, value, &client),
            None => Siblings::removal(dot, &client),
        };

        let mut history = History::default();
        let value = value.unwrap_or(REMOVED);
        history.learn(dot, &Event { seen, value });
        Self { state, history }
    }

    fn join(&mut self, other: &Self) {
        self.state.join_ref(&other.state);
        self.history.join(&other.history);
    }

    fn check(&self) {
        let mut living = self.history.living();
        living.retain(|_, value| *value != REMOVED);
        assert_eq!(oracle::values(&self.state), living);
        assert_eq!(oracle::dots(self.state.context()), self.history.dots());
    }
}

/// Returns the last states of the replicas, and compares each state before with its history.
fn run(steps: Vec<(usize, Step)>) -> [Siblings<u32>; REPLICAS] {
    let mut replicas: [Replica; REPLICAS] = Default::default();
    let mut contexts = [(); REPLICAS].map(|()| vec![CausalContext::new()]);
    let mut writes = vec![Replica::default()];

    for (at, step) in steps {
        match step {
            Step::Write { selected, value } => {
                let write = replicas[at].write(at as u64, selected, value);
                replicas[at].join(&write);
                writes.push(write);
            }
            Step::Deliver(index) => replicas[at].join(index.get(&writes)),
            Step::Join(other) => replicas[at].join(&replicas[other].clone()),
            Step::Ask(other, index) => {
                let other = replicas[other].clone();
                let changes = other.state.changes_since(index.get(&contexts[at]));
                replicas[at].state.join_changes(changes).unwrap();
                replicas[at].history.join(&other.history);
            }
        }
        replicas[at].check();
        contexts[at].push(replicas[at].state.context().clone());
    }
    replicas.map(|replica| replica.state)
}

fn encode(changes: &Changes<u32>) -> Vec<u8> {
    let mut bytes = Vec::new();
    changes.encode_with(&mut bytes, |value, out| varint::put(out, (*value).into()));
    bytes
}

fn decode(input: &mut &[u8]) -> Result<Changes<u32>, Error> {
    Changes::decode_with(input, |input| Ok(varint::take(input, "value")? as u32))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(100, 2_000)))]

    #[test]
    fn changes_have_the_effect_of_the_whole_state_or_are_refused(steps in steps()) {
        let [source, asker, stranger] = run(steps);
        let changes = source.changes_since(asker.context());

        let is_seen = |dot: &Dot| asker.context().covers(dot);
        let unseen = source.values().filter(|(dot, _)| !is_seen(dot));
        prop_assert!(changes.values().eq(unseen));

        for replica in [&asker, &stranger] {
            let mut left_out = source.values().filter(|(dot, _)| is_seen(dot));
            let mut whole = replica.clone();
            let expected = if left_out.all(|(dot, _)| replica.context().covers(dot)) {
                Ok(whole.join_ref(&source))
            } else {
                Err(Error::ForeignChanges)
            };

            let mut joined = replica.clone();
            prop_assert_eq!(joined.join_changes(changes.clone()), expected);
            prop_assert_eq!(joined, whole);
        }
    }

    #[test]
    fn changes_survive_each_encoding(steps in steps()) {
        let [source, asker, _] = run(steps);
        let changes = source.changes_since(asker.context());

        let bytes = encode(&changes);
        prop_assert_eq!(&decode(&mut &bytes[..])?, &changes);
        prop_assert!((0..bytes.len()).all(|length| decode(&mut &bytes[..length]).is_err()));

        let binary = postcard::to_vec(&changes)?;
        prop_assert_eq!(&postcard::from_bytes::<Changes<u32>>(&binary)?, &changes);

        let json = serde_json::to_value(&changes)?;
        let listed = dynamokv_vclock::lists::serialize(&changes, serde_json::value::Serializer)?;
        prop_assert_eq!(&listed, &json);
        prop_assert_eq!(&serde_json::from_value::<Changes<u32>>(json)?, &changes);
        let listed: Changes<u32> = dynamokv_vclock::lists::deserialize(listed)?;
        prop_assert_eq!(listed, changes);
    }

    #[test]
    fn damaged_changes_are_refused_or_canonical(
        steps in steps(),
        position: prop::sample::Index,
        byte: u8,
    ) {
        let [source, mut asker, _] = run(steps);
        let mut bytes = encode(&source.changes_since(asker.context()));
        *position.get_mut(&mut bytes) = byte;

        let mut rest = &bytes[..];
        if let Ok(changes) = decode(&mut rest) {
            prop_assert_eq!(encode(&changes), &bytes[..bytes.len() - rest.len()]);
            // Either outcome is right, as long as the join ends.
            let _ = asker.join_changes(changes);
        }
    }
}

/// Returns a list with values of the actor 7, which are their own counters.
fn list(length: u64) -> Siblings<u64, u64> {
    let mut list = Siblings::new();
    for counter in 1..=length {
        let dot = Dot::new(7, counter);
        list.join(Siblings::delta(dot, counter, &CausalContext::new()));
    }
    list
}

fn bytes_of(changes: &Changes<u64, u64>) -> Vec<u8> {
    let mut bytes = Vec::new();
    changes.encode_with(&mut bytes, |value, out| varint::put(out, *value));
    bytes
}

#[test]
fn one_edit_among_500_values_takes_few_bytes() {
    let mut asker = list(500);
    let mut source = asker.clone();
    let edited = Dot::new(7, 250).into();
    source.join(Siblings::delta(Dot::new(7, 501), 42, &edited));

    let mut request = Vec::new();
    asker.context().encode(&mut request);
    let answer = source.changes_since(asker.context());
    assert_eq!(request.len(), 6);
    assert_eq!(bytes_of(&answer).len(), 21);

    assert_eq!(asker.join_changes(answer), Ok(true));
    assert_eq!(asker, source);
}

#[test]
fn the_number_of_replaced_writes_does_not_count() {
    let mut asker = list(2);
    let mut source = asker.clone();
    let all = VersionVector::from_iter([Dot::new(7, u64::MAX - 1)]).into();
    source.join(Siblings::delta(Dot::new(7, u64::MAX), 42, &all));

    for has_news in [true, false] {
        let changes = source.changes_since(asker.context());
        assert!(bytes_of(&changes).len() < 40);
        assert_eq!(asker.join_changes(changes), Ok(has_news));
        assert_eq!(asker, source);
    }
}

#[test]
fn a_replacement_arrives_although_the_contexts_are_equal() {
    let mut source = list(1);
    let mut asker = source.clone();
    let second = Siblings::delta(Dot::new(7, 2), 2, source.context());
    let removal = Siblings::removal(Dot::new(7, 3), &Dot::new(7, 2).into());
    source.join(second);
    source.join_ref(&removal);
    asker.join(removal);
    assert_eq!(asker.context(), source.context());

    let changes = source.changes_since(asker.context());
    assert_eq!(asker.join_changes(changes), Ok(true));
    assert!(asker.is_empty());
}

/// Returns changes in JSON with these runs, in a context of five writes of the actor 7.
fn json_with(unchanged: &str) -> String {
    let news = r#"{"context":{"vector":[[7,5]],"gaps":[]},"values":[[[7,5],42]]}"#;
    format!(r#"{{"news":{news},"unchanged":[{unchanged}]}}"#)
}

#[test]
fn changes_keep_their_forms() {
    let asker = list(4);
    let mut source = asker.clone();
    source.join(Siblings::delta(Dot::new(7, 5), 42, &Dot::new(7, 2).into()));
    let changes = source.changes_since(asker.context());

    let news = [0x31, 1, 7, 5, 0, 1, 7, 5, 42];
    let unchanged = [1, 7, 2, 1, 0, 2, 1];
    let expected = [&[0x51], &news[..], &unchanged].concat();
    assert_eq!(bytes_of(&changes), expected);

    let runs = r#"{"actor":7,"runs":[{"step":1,"span":0},{"step":2,"span":1}]}"#;
    assert_eq!(serde_json::to_string(&changes).unwrap(), json_with(runs));
}

#[test]
fn runs_in_another_form_are_refused() {
    let of_seven = |runs: &[(u64, u64)]| {
        let run = |(step, span): &(u64, u64)| serde_json::json!({"step": step, "span": span});
        let runs: Vec<_> = runs.iter().map(run).collect();
        serde_json::json!({"actor": 7, "runs": runs}).to_string()
    };
    let twice = [of_seven(&[(1, 0)]), of_seven(&[(3, 0)])].join(",");

    for (unchanged, rule) in [
        (twice, "actors must ascend"),
        (of_seven(&[]), "must have a run"),
        (of_seven(&[(1, 0), (1, 0)]), "must not touch"),
        (of_seven(&[(1, u64::MAX)]), "64 bits"),
        (of_seven(&[(1, u64::MAX - 1)]), "must cover every run"),
    ] {
        let read = serde_json::from_str::<Changes<u64, u64>>(&json_with(&unchanged));
        let error = read.unwrap_err().to_string();
        assert!(error.contains(rule), "{error}");
    }
}
