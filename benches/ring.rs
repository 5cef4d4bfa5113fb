//! Compares placement with the crates that one would take instead: the rings with virtual nodes of
//! `consistent_hash_ring` and `hashring`, `anchorhash`, and `fliphash`, which does the job of jump
//! hash in constant time. All get the same nodes and keys, and hash by XXH3-64.
//!
//! | column | what it is |
//! |---|---|
//! | `partitions` | `PartitionRing::next`, from the previous ring |
//! | `partitions, new` | `PartitionRing::new`, from the members alone |
//! | `named` | `NamedRing` |
//! | `tokens` | `TokenRing` |
//! | `bare` | a hash and a load: the least that any table costs, such as that of Maglev |
//!
//! Of the peers, only `consistent_hash_ring` finds distinct replicas. `get_with_replicas` of
//! `hashring` may repeat a node, and copies the whole ring.
//!
//! `cargo bench --bench ring`
#![allow(missing_docs, clippy::unwrap_used)]

use std::cell::OnceCell;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::hint::black_box;
use std::time::Duration;

use criterion::measurement::WallTime;
use criterion::{
    BatchSize, Bencher, BenchmarkGroup, BenchmarkId, Criterion, criterion_group, criterion_main,
};
use dynamokv_ring::{Member, NamedRing, NodeId, PartitionRing, Placement, Token, TokenRing, diff};
use xxhash_rust::xxh3::xxh3_64;

type Xxh3 = BuildHasherDefault<OneWrite>;
type Anchor<'a> = anchorhash::AnchorHash<Key<'a>, NodeId, Xxh3>;
type ConsistentRing = consistent_hash_ring::Ring<NodeId, Xxh3>;
type HashRing = hashring::HashRing<VirtualNode, Xxh3>;

const VNODES: u32 = 128;
/// Nodes, and the number of partitions recommended for them.
const SIZES: [(u64, u32); 3] = [(10, 1024), (100, 16_384), (1000, 65_536)];

criterion_group! {
    name = benches;
    config = Criterion::default()
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_millis(800))
        .sample_size(10);
    targets = token, placements
}
criterion_main!(benches);

fn token(c: &mut Criterion) {
    let mut group = c.benchmark_group("token");
    for length in [16, 64, 1024] {
        let key = vec![b'k'; length];
        group.bench_with_input(BenchmarkId::new("partitions", length), &key, |b, key| {
            b.iter(|| Token::of(black_box(b"default"), black_box(key)));
        });
    }
    group.finish();
}

fn placements(c: &mut Criterion) {
    for (nodes, partitions) in SIZES {
        let consistent = OnceCell::new();
        let [one, three] = [1, 3].map(|replicas| Rings {
            nodes,
            partitions,
            replicas,
            ours: OnceCell::new(),
            named: OnceCell::new(),
            tokens: OnceCell::new(),
            hashring: OnceCell::new(),
            consistent: &consistent,
        });

        one_replica(c, &one);
        three_replicas(c, &three);
        ranking(c, &three);
        for rings in [&one, &three] {
            add_node(c, rings);
            remove_node(c, rings);
            build(c, rings);
            difference(c, rings);
        }
    }
}

fn one_replica(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "look_up", rings);
    row.cell("bare", |b| {
        let table: Vec<_> = ids(rings.partitions.into()).collect();
        let shift = u64::BITS - rings.partitions.trailing_zeros();
        look_up(b, &table, |table, key| {
            table[(xxh3_64(key) >> shift) as usize]
        });
    });
    row.cell("partitions", |b| {
        look_up(b, rings.ours(), |ring, key| ring.owners(token_of(key))[0]);
    });
    row.cell("named", |b| {
        look_up(b, rings.named(), |ring, key| ring.owner(key));
    });
    row.cell("tokens", |b| {
        look_up(b, rings.tokens(), |ring, key| ring.owners(token_of(key))[0]);
    });

    row.cell("consistent_hash_ring", |b| {
        look_up(b, rings.consistent(), |ring, key| *ring.get(Key(key)));
    });
    row.cell("hashring", |b| {
        look_up(b, rings.hashring(), |ring, key| {
            *ring.get(&Key(key)).unwrap()
        });
    });
    // A look-up is cheapest without spare capacity.
    row.cell("anchorhash", |b| {
        let full = anchor(rings.nodes, rings.nodes);
        look_up(b, &full, |anchor, key| {
            *anchor.get_resource(Key(key)).unwrap()
        });
    });
    row.cell("fliphash", |b| {
        let nodes: Vec<_> = ids(rings.nodes).collect();
        look_up(b, &nodes, |nodes, key| {
            let last = nodes.len() as u64 - 1;
            nodes[fliphash::fliphash_64(xxh3_64(key), ..=last) as usize]
        });
    });
}

fn three_replicas(c: &mut Criterion, rings: &Rings<'_>) {
    fn three<T>(mut replicas: impl Iterator<Item = T>) -> [T; 3] {
        std::array::from_fn(|_| replicas.next().unwrap())
    }
    fn owners(ring: &impl Placement, key: &[u8]) -> [NodeId; 3] {
        three(ring.owners(token_of(key)).iter().copied())
    }

    let mut row = Row::new(c, "look_up", rings);
    row.cell("partitions", |b| look_up(b, rings.ours(), owners));
    row.cell("named", |b| {
        look_up(b, rings.named(), |ring, key| three(ring.owners(key)));
    });
    row.cell("tokens", |b| look_up(b, rings.tokens(), owners));
    row.cell("consistent_hash_ring", |b| {
        look_up(b, rings.consistent(), |ring, key| {
            three(ring.replicas(Key(key)).copied())
        });
    });
}

/// Lists all nodes in the order of preference of a key.
fn ranking(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "ranking", rings);
    row.cell("partitions", |b| {
        look_up(b, rings.ours(), |ring, key| ring.ranking(token_of(key)));
    });
    row.cell("tokens", |b| {
        look_up(b, rings.tokens(), |ring, key| ring.ranking(token_of(key)));
    });
    row.cell("consistent_hash_ring", |b| {
        look_up(b, rings.consistent(), |ring, key| {
            Vec::from_iter(ring.replicas(Key(key)))
        });
    });
}

/// A clone has no spare capacity, unlike a ring that has grown. So each peer gains and loses an
/// entry before the measurement.
fn add_node(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "add_node", rings);
    let joiner = id(rings.nodes);
    replace(&mut row, rings, &members(rings.nodes + 1));
    row.cell("consistent_hash_ring", |b| {
        let ring = rings.consistent();
        let grown = || {
            let mut ring = ring.clone();
            ring.insert_weight(joiner, 1);
            ring.remove(&joiner);
            ring
        };
        change(b, grown, |ring| ring.insert(joiner));
    });
    if rings.replicas > 1 {
        return;
    }

    row.cell("hashring", |b| {
        let ring = rings.hashring();
        let grown = || {
            let mut ring = ring.clone();
            ring.add(VirtualNode(0));
            ring.remove(&VirtualNode(0));
            ring
        };
        change(b, grown, |ring| {
            ring.batch_add(virtual_nodes(joiner).collect())
        });
    });
    row.cell("anchorhash", |b| {
        let spacious = || anchor(rings.nodes, rings.nodes + 1);
        change(b, spacious, |anchor| anchor.add_resource(joiner).unwrap());
    });
}

/// Removes the first node. `fliphash` can remove only the last, and has no state to change.
fn remove_node(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "remove_node", rings);
    let leaver = id(0);
    replace(&mut row, rings, &members(rings.nodes)[1..]);
    row.cell("consistent_hash_ring", |b| {
        let ring = rings.consistent();
        change(b, || ring.clone(), |ring| ring.remove(&leaver));
    });
    if rings.replicas > 1 {
        return;
    }

    row.cell("hashring", |b| {
        let ring = rings.hashring();
        let remove = |ring: &mut HashRing| {
            for vnode in virtual_nodes(leaver) {
                ring.remove(&vnode).unwrap();
            }
        };
        change(b, || ring.clone(), remove);
    });
    row.cell("anchorhash", |b| {
        let full = || anchor(rings.nodes, rings.nodes);
        change(b, full, |anchor| anchor.remove_resource(&leaver).unwrap());
    });
}

fn build(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "build", rings);
    row.cell("partitions", |b| b.iter(|| rings.successive()));
    from_members(&mut row, rings, &members(rings.nodes));
    // Its time is quadratic: seconds for 1,000 nodes.
    if rings.nodes <= 100 {
        row.cell("consistent_hash_ring", |b| {
            b.iter(|| consistent(rings.nodes))
        });
    }
    if rings.replicas == 1 {
        row.cell("hashring", |b| b.iter(|| hashring(rings.nodes)));
        row.cell("anchorhash", |b| {
            b.iter(|| anchor(rings.nodes, rings.nodes))
        });
    }
}

/// Lists the moves of a join. The peer lists those of the first replica only.
fn difference(c: &mut Criterion, rings: &Rings<'_>) {
    let mut row = Row::new(c, "diff", rings);
    row.cell("partitions", |b| {
        let ring = rings.ours();
        let next = ring.next(rings.replicas, members(rings.nodes + 1)).unwrap();
        b.iter(|| diff(black_box(ring), &next).unwrap());
    });
    if rings.replicas == 1 {
        row.cell("consistent_hash_ring", |b| {
            let ring = rings.consistent();
            let mut next = ring.clone();
            next.insert(id(rings.nodes));
            let moves = || consistent_hash_ring::migrated_ranges(black_box(ring), &next);
            b.iter(|| moves().map(black_box).for_each(drop));
        });
    }
}

/// Measures a look-up of a new 16-byte key each time. The compiler does not know its length.
fn look_up<'a, R, T>(b: &mut Bencher<'_>, ring: &'a R, find: impl Fn(&'a R, &[u8]) -> T) {
    let mut number = 0_u128;
    b.iter(|| {
        number += 1;
        find(ring, black_box(&number.to_le_bytes()[..]))
    });
}

/// Measures a change in place, without making or freeing the ring.
fn change<R, T>(b: &mut Bencher<'_>, ring: impl Fn() -> R, change: impl Fn(&mut R) -> T) {
    b.iter_batched_ref(ring, change, BatchSize::NumIterations(4));
}

/// Measures a change of our immutable rings, which makes one ring and frees one.
fn replace(row: &mut Row<'_>, rings: &Rings<'_>, members: &[Member]) {
    row.cell("partitions", |b| {
        let ring = rings.ours();
        b.iter(|| ring.next(rings.replicas, members.to_vec()).unwrap());
    });
    from_members(row, rings, members);
}

fn from_members(row: &mut Row<'_>, rings: &Rings<'_>, members: &[Member]) {
    row.cell("partitions, new", |b| {
        b.iter(|| PartitionRing::new(rings.partitions, rings.replicas, members.to_vec()).unwrap());
    });
    row.cell("tokens", |b| {
        b.iter(|| TokenRing::new(VNODES, rings.replicas, members.to_vec()).unwrap());
    });
}

/// The measurements of one job, for one number of nodes and replicas.
struct Row<'a> {
    group: BenchmarkGroup<'a, WallTime>,
    nodes: u64,
}

impl<'a> Row<'a> {
    fn new(c: &'a mut Criterion, job: &str, rings: &Rings<'_>) -> Self {
        Self {
            group: c.benchmark_group(format!("{job}, N = {}", rings.replicas)),
            nodes: rings.nodes,
        }
    }

    fn cell(&mut self, column: &str, mut bench: impl FnMut(&mut Bencher<'_>)) {
        // Behind `dyn`, criterion's code is compiled once for all cells.
        let bench: &mut dyn FnMut(&mut Bencher<'_>) = &mut bench;
        self.group
            .bench_function(BenchmarkId::new(column, self.nodes), bench);
    }
}

/// The same nodes in each ring. A ring is built at its first use, so a filtered run is short.
struct Rings<'a> {
    nodes: u64,
    partitions: u32,
    replicas: usize,
    ours: OnceCell<PartitionRing>,
    named: OnceCell<NamedRing>,
    tokens: OnceCell<TokenRing>,
    hashring: OnceCell<HashRing>,
    /// One ring serves all numbers of replicas.
    consistent: &'a OnceCell<ConsistentRing>,
}

impl Rings<'_> {
    fn ours(&self) -> &PartitionRing {
        self.ours.get_or_init(|| self.successive())
    }

    fn named(&self) -> &NamedRing {
        let names = (0..self.nodes).map(|number| format!("node-{number}"));
        let build = || NamedRing::new(self.partitions, self.replicas, names).unwrap();
        self.named.get_or_init(build)
    }

    fn tokens(&self) -> &TokenRing {
        let build = || TokenRing::new(VNODES, self.replicas, members(self.nodes)).unwrap();
        self.tokens.get_or_init(build)
    }

    fn hashring(&self) -> &HashRing {
        self.hashring.get_or_init(|| hashring(self.nodes))
    }

    fn consistent(&self) -> &ConsistentRing {
        self.consistent.get_or_init(|| consistent(self.nodes))
    }

    fn successive(&self) -> PartitionRing {
        let empty = PartitionRing::new(self.partitions, self.replicas, []).unwrap();
        empty.next(self.replicas, members(self.nodes)).unwrap()
    }
}

fn consistent(nodes: u64) -> ConsistentRing {
    let ring = consistent_hash_ring::RingBuilder::new(Xxh3::new());
    ring.vnodes(VNODES as usize).nodes_iter(ids(nodes)).build()
}

fn hashring(nodes: u64) -> HashRing {
    let mut ring = HashRing::with_hasher(Xxh3::new());
    ring.batch_add(ids(nodes).flat_map(virtual_nodes).collect());
    ring
}

fn anchor(nodes: u64, capacity: u64) -> Anchor<'static> {
    let anchor = anchorhash::Builder::with_hasher(Xxh3::new());
    anchor.with_resources(ids(nodes)).build(capacity as u16)
}

/// An entry of `hashring`, which leaves virtual nodes to the caller: an id, with the number of the
/// entry in its last byte.
#[derive(Clone, Copy, Hash)]
struct VirtualNode(u64);

fn virtual_nodes(node: NodeId) -> impl Iterator<Item = VirtualNode> {
    (0..VNODES).map(move |number| VirtualNode(node.0 | u64::from(number)))
}

fn members(nodes: u64) -> Vec<Member> {
    ids(nodes).map(Member::new).collect()
}

fn ids(nodes: u64) -> impl Iterator<Item = NodeId> {
    (0..nodes).map(id)
}

fn id(number: u64) -> NodeId {
    NodeId((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) << 8)
}

/// Uses the empty keyspace, as the peers have none.
fn token_of(key: &[u8]) -> Token {
    Token::of(b"", key)
}

/// A key that is hashed without its length, unlike a slice.
struct Key<'a>(&'a [u8]);

impl Hash for Key<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0);
    }
}

/// XXH3-64 for values that hash by one write. The streaming hasher would cost the peers a buffer.
#[derive(Default)]
struct OneWrite(u64);

impl Hasher for OneWrite {
    fn write(&mut self, bytes: &[u8]) {
        debug_assert_eq!(self.0, 0, "a second write would replace the first");
        self.0 = xxh3_64(bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
