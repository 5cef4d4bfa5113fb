//! Named writers set a topic, and the latest one wins in either order of arrival.

use dynamokv_vclock::{CausalContext, Dot, HybridTime, Mark, Siblings};

fn write(writer: &str, time: u64) -> Siblings<HybridTime, &str> {
    let time = HybridTime(time);
    let mut mark = Mark::default();
    mark.cut = Some(time);
    Siblings::marked_delta(Dot::new(writer, 1), time, &CausalContext::new(), &mark)
}

#[test]
fn main() {
    let mut here = write("ann", 20);
    let mut there = write("bob", 10);
    here.join_marked(&there, |time| *time);
    there.join_marked(&write("ann", 20), |time| *time);

    assert_eq!(here, there);
    assert_eq!(
        Vec::from_iter(here.values().map(|(dot, _)| dot.actor)),
        ["ann"]
    );
}
