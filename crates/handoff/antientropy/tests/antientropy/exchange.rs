//! Two stores exchange until they are equal, over a network that loses messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use dynamokv_antientropy::{
    Difference, HashTrees, Item, Listing, ListingDiff, Parent, Prefix, Ranges, TreeDiff, Verdict,
    leads, verdicts,
};
use dynamokv_ring::{NodeId, PartitionId, Token};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::tier::by_tier;

/// A set that only grows, the simplest state that can be merged.
type State = BTreeSet<u8>;
type Entry = (Token, State);

fn hash(token: Token, state: &State) -> u128 {
    let mut sum =
        (u128::from(token.0) << 64 | 1).wrapping_mul(0x0fc9_4e3b_f4e9_ab32_8664_57a5_1fb1_7d6b);
    for value in state {
        sum = (sum ^ u128::from(*value) ^ 0xff)
            .wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645);
    }
    sum ^ sum >> 57
}

struct Node {
    store: BTreeMap<Token, State>,
    trees: HashTrees,
}

impl Node {
    fn new(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut node = Self {
            store: BTreeMap::new(),
            trees: HashTrees::new(true),
        };
        for entry in entries {
            node.merge(entry);
        }
        node.resize();
        node
    }

    fn merge(&mut self, (token, state): Entry) {
        let old = self.store.get(&token).map(|state| hash(token, state));
        let kept = self.store.entry(token).or_default();
        kept.extend(state);
        self.trees.change(token, old, Some(hash(token, kept)));
    }

    /// Resizes the buckets until all fit.
    fn resize(&self) {
        while let Some(due) = self.trees.next_to_rebuild(1) {
            let range = self.trees.range_of(&due);
            let mut rebuild = self.trees.begin_rebuild(due, 0);
            for (token, state) in self.store.range(range.first..=range.last) {
                rebuild.add(*token, hash(*token, state));
            }
            rebuild.finish();
        }
    }

    fn items(&self, ranges: &Ranges) -> Vec<Item> {
        let of = |range: dynamokv_ring::TokenRange| self.store.range(range.first..=range.last);
        let item = |(token, state): (&Token, &State)| Item {
            token: *token,
            hash: hash(*token, state),
        };
        ranges.iter().flat_map(of).map(item).collect()
    }

    fn answer(&self, listing: &Listing) -> Difference<Entry> {
        let mut diff = ListingDiff::new(listing);
        'ranges: for range in listing.ranges().iter() {
            for (token, state) in self.store.range(range.first..=range.last) {
                let entry = (*token, state.clone());
                if let ControlFlow::Break(()) =
                    diff.add_local(*token, hash(*token, state), 100, entry)
                {
                    break 'ranges;
                }
            }
        }
        diff.finish()
    }
}

/// What an exchange cost.
#[derive(Debug, Default)]
struct Cost {
    requests: usize,
    sums: usize,
    items: usize,
    pulled: usize,
    pushed: usize,
}

/// The network between two nodes. A lost message ends the exchange.
struct Network<'a> {
    lost: &'a mut dyn FnMut() -> bool,
    cost: Cost,
}

impl Network<'_> {
    fn send(&mut self) -> Option<()> {
        self.cost.requests += 1;
        (!(self.lost)()).then_some(())
    }
}

const BITS: u8 = 4;
const ITEMS: usize = 500;

/// Runs one exchange that `me` leads. Returns `None` if a message was lost.
fn exchange(
    me: &mut Node,
    peer: &mut Node,
    page: usize,
    network: &mut Network<'_>,
) -> Option<bool> {
    network.send()?;
    if me.trees.hash_of(Prefix::ROOT) == peer.trees.hash_of(Prefix::ROOT) {
        return Some(true);
    }
    let asked: Vec<Parent> = Prefix::ROOT.split(BITS).map(Parent::itself).collect();
    network.send()?;
    let theirs = peer.trees.sums(&asked).unwrap();
    network.cost.sums += asked.len();
    let compared = verdicts(&me.trees, &asked, &theirs).unwrap();
    let differing = asked.iter().zip(compared);
    let differing = differing.filter(|(_, verdict)| *verdict == Verdict::Differs);
    let mut diff = TreeDiff::new(&me.trees, differing.map(|(parent, _)| parent.prefix()));
    while let Some(asked) = diff.ask(&me.trees) {
        network.send()?;
        let sums = peer.trees.sums(&asked).unwrap();
        network.cost.sums += asked
            .iter()
            .map(|parent| parent.children().len())
            .sum::<usize>();
        diff.answered(&me.trees, &asked, &sums).unwrap();
    }
    let mut left = diff.into_ranges();
    while !left.is_empty() {
        let mut items = me.items(&left);
        let mut ranges = left.clone();
        if items.len() > ITEMS {
            items.truncate(ITEMS);
            ranges = left.up_to(items.last().unwrap().token);
        }
        network.cost.items += items.len();
        let end = ranges.iter().last().unwrap().last;
        let listing = Listing::new(ranges, items, page).unwrap();
        network.send()?;
        let difference = peer.answer(&listing);
        network.cost.pulled += difference.entries.len();
        let got: BTreeMap<Token, u128> = difference
            .entries
            .iter()
            .map(|(token, state)| (*token, hash(*token, state)))
            .collect();
        difference
            .entries
            .into_iter()
            .for_each(|entry| me.merge(entry));
        let lacked = difference
            .wanted
            .iter()
            .map(|token| (*token, me.store[token].clone()));
        let lacked = lacked.filter(|(token, state)| got.get(token) != Some(&hash(*token, state)));
        let lacked: Vec<Entry> = lacked.collect();
        if !lacked.is_empty() {
            network.send()?;
            network.cost.pushed += lacked.len();
            lacked.into_iter().for_each(|entry| peer.merge(entry));
        }
        left = left.behind(difference.until.unwrap_or(end));
    }
    Some(false)
}

fn entries(max: usize) -> impl Strategy<Value = Vec<Entry>> {
    let token = prop_oneof![
        any::<u64>(),
        (0..3_u64, 0..300_u64).prop_map(|(high, low)| high << 61 | low << 44),
    ];
    vec((token.prop_map(Token), vec(0..4_u8, 0..3)), 0..max).prop_map(|all| {
        all.into_iter()
            .map(|(token, values)| (token, values.into_iter().collect()))
            .collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(10, 100)))]

    /// The oracle is the union of both stores, whatever is lost, whichever node leads, and however
    /// short the responses are.
    #[test]
    fn two_stores_converge_to_their_union(
        shared in entries(400),
        mine in entries(200),
        theirs in entries(200),
        losses in vec(prop::bool::weighted(0.2), 0..200),
        leaders in vec(any::<bool>(), 1..10),
        page in 1_usize..3_000,
        written in entries(50),
    ) {
        let mut one = Node::new(shared.iter().cloned().chain(mine.clone()));
        let mut other = Node::new(shared.iter().cloned().chain(theirs.clone()));
        let mut union: BTreeMap<Token, State> = BTreeMap::new();
        for (token, state) in shared.into_iter().chain(mine).chain(theirs).chain(written.iter().cloned()) {
            union.entry(token).or_default().extend(state);
        }
        let mut losses = losses.into_iter();
        let mut leaders = leaders.into_iter().cycle();
        let mut written = written.into_iter();
        let mut lost = || losses.next().unwrap_or(false);
        let mut network = Network { lost: &mut lost, cost: Cost::default() };
        let mut rounds = 0;
        loop {
            let (leader, follower) = if leaders.next().unwrap() { (&mut one, &mut other) } else { (&mut other, &mut one) };
            let same = exchange(leader, follower, page, &mut network) == Some(true);
            if let Some(entry) = written.next() {
                follower.merge(entry);
            } else if same {
                break;
            }
            rounds += 1;
            prop_assert!(rounds < 300, "the stores do not converge");
        }
        prop_assert_eq!(&one.store, &union);
        prop_assert_eq!(&other.store, &union);
    }

    #[test]
    fn exactly_one_of_two_owners_leads(a in any::<u64>(), b in any::<u64>(), partition in any::<u32>()) {
        prop_assume!(a != b);
        let a = NodeId(a);
        let b = NodeId(b);
        let partition = PartitionId(partition);
        prop_assert_ne!(leads(a, b, partition), leads(b, a, partition));
        prop_assert_ne!(leads(a, b, partition), leads(a, b, PartitionId(partition.0 ^ 1)));
    }

    /// The oracle is a plain filter.
    #[test]
    fn ranges_behave_as_sets_of_tokens(
        parts in vec((0..60_u64, 0..6_u64), 0..12),
        cut in 0..70_u64,
    ) {
        let in_parts = |n: u64| parts.iter().any(|(first, length)| (*first..first + length).contains(&n));
        let ranges = parts.iter().filter(|(_, length)| *length > 0).map(|(first, length)| dynamokv_ring::TokenRange {
            first: Token(*first),
            last: Token(first + length - 1),
        });
        let union = Ranges::union(ranges.collect());
        let head = union.up_to(Token(cut));
        let tail = union.behind(Token(cut));
        for n in 0..70 {
            prop_assert_eq!(union.contains(Token(n)), in_parts(n));
            prop_assert_eq!(head.contains(Token(n)), in_parts(n) && n <= cut);
            prop_assert_eq!(tail.contains(Token(n)), in_parts(n) && n > cut);
        }
        for checked in [&union, &head, &tail] {
            prop_assert_eq!(Ranges::checked(checked.iter().collect()), Ok(checked.clone()));
        }
    }
}

fn spread(n: u64) -> Token {
    Token(n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

#[test]
fn cost_grows_with_the_difference_and_not_with_the_data() {
    let stored = by_tier(20_000, 100_000);
    let filled = || Node::new((0..stored).map(|n| (spread(n), [0].into())));
    let mut me = filled();
    let mut peer = filled();

    let mut before = 0;
    for (value, differing) in (1..).zip([0_u64, 10, 100, 1_000]) {
        for n in 0..differing {
            peer.merge((spread(n * stored / differing), [value].into()));
        }

        let mut never = || false;
        let mut network = Network {
            lost: &mut never,
            cost: Cost::default(),
        };
        exchange(&mut me, &mut peer, 1 << 20, &mut network).unwrap();
        let cost = network.cost;
        assert_eq!(me.store, peer.store);
        assert_eq!(cost.pulled as u64, differing);
        assert_eq!(cost.pushed, 0, "an older copy is not sent back");
        let bytes = cost.sums * 16 + cost.items * 24;
        let keys = differing.max(1) as usize;
        assert!(bytes <= 1_500 * keys + 4_096, "{differing}: {cost:?}");
        assert!(bytes >= before, "{differing}: {cost:?}");
        before = bytes;
    }
}

#[test]
fn an_unready_subtree_is_neither_equal_nor_different() {
    let me = Node::new((0..5_000).map(|n| (spread(n), [1].into())));
    let peer = Node::new((0..5_000).map(|n| (spread(n), [2].into())));
    let counting = peer.trees.begin_rebuild(0..1, 0);
    drop(counting);
    peer.trees.clear(dynamokv_ring::TokenRange {
        first: Token(1),
        last: Token(2),
    });
    for (leader, follower) in [(&me, &peer), (&peer, &me)] {
        let places: Vec<Prefix> = Prefix::ROOT.split(BITS).collect();
        let asked: Vec<Parent> = places.iter().copied().map(Parent::itself).collect();
        let sums = follower.trees.sums(&asked).unwrap();
        let compared = verdicts(&leader.trees, &asked, &sums).unwrap();
        assert_eq!(compared[0], Verdict::NotReady);
        assert!(
            compared[1..]
                .iter()
                .all(|verdict| *verdict == Verdict::Differs)
        );
        let mut diff = TreeDiff::new(&leader.trees, places);
        while let Some(asked) = diff.ask(&leader.trees) {
            let sums = follower.trees.sums(&asked).unwrap();
            diff.answered(&leader.trees, &asked, &sums).unwrap();
        }
        assert!(diff.has_unknown());
        assert!(!diff.into_ranges().contains(Token(0)));
    }
}

#[test]
fn filling_an_empty_store_costs_what_it_lacks() {
    let keys = by_tier(10_000, 50_000);
    for full_leads in [false, true] {
        let mut full = Node::new((0..keys as u64).map(|n| (spread(n), [1].into())));
        let mut empty = Node::new([]);
        let mut never = || false;
        let mut network = Network {
            lost: &mut never,
            cost: Cost::default(),
        };
        if full_leads {
            exchange(&mut full, &mut empty, 1 << 20, &mut network).unwrap();
        } else {
            exchange(&mut empty, &mut full, 1 << 20, &mut network).unwrap();
        }
        assert_eq!(full.store, empty.store);
        let cost = network.cost;
        assert_eq!(cost.pulled + cost.pushed, keys);
        assert!(cost.sums <= 16 + 16 * 16, "{cost:?}");
        assert!(cost.items <= if full_leads { keys } else { 0 }, "{cost:?}");
    }
}
