//! Rings, clocks and Merkle trees without the standard library.
#![no_std]

use core::panic::PanicInfo;

use dlmalloc::GlobalDlmalloc;
use dynamokv_antientropy::{HashTrees, Prefix, SubtreeHash};
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Token};
use dynamokv_vclock::{ActorId, CausalContext};

#[global_allocator]
static MEMORY: GlobalDlmalloc = GlobalDlmalloc;

#[panic_handler]
fn stop(_: &PanicInfo<'_>) -> ! {
    loop {}
}

/// Returns how many nodes own a token, if a ring can be built, whether an empty context is empty,
/// and the hash of a tree with one key.
pub fn look(members: impl Iterator<Item = Member>) -> (Option<usize>, bool, SubtreeHash) {
    let ring = PartitionRing::new(8, 3, members.chain([Member::new(NodeId(1))]));
    let owners = ring.ok().map(|ring| ring.owners(Token(0)).len());
    let trees = HashTrees::new(true);
    trees.change(Token(0), None, Some(1));
    let hash = trees.hash_of(Prefix::ROOT);
    (owners, CausalContext::<ActorId>::new().is_empty(), hash)
}
