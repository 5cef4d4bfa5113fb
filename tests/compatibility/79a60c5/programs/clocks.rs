//! Two devices write at the same time, and a third write replaces both values.

use dynamokv_vclock::{CausalContext, Dot, Siblings, VersionVector};

#[test]
fn main() {
    let nothing = CausalContext::new();
    let mut note = Siblings::delta(Dot::new(1_u64, 1), "laptop", &nothing);
    note.join(Siblings::delta(Dot::new(2, 1), "phone", &nothing));
    assert_eq!(note.len(), 2);

    let mut saved = Vec::new();
    note.context().encode(&mut saved);
    assert_eq!(saved, [0x21, 2, 1, 1, 1, 1, 0]);

    let seen = CausalContext::decode(&saved).unwrap();
    note.join(Siblings::delta(Dot::new(1, 2), "both", &seen));
    assert_eq!(note.len(), 1);

    let mut tablet = VersionVector::new();
    tablet.increment(3);
    assert_eq!(tablet.partial_cmp(seen.vector()), None);
}
