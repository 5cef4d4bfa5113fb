//! A router sends jobs to named workers by weight. A new worker takes jobs, and no others move.

use dynamokv_ring::{NamedRing, Result};

#[test]
fn main() -> Result<()> {
    let workers = [("ash", 1), ("birch", 2), ("cedar", 4)];
    let ring = NamedRing::new(1024, 1, workers)?;
    let jobs = || (0..7000).map(|number| format!("job {number}"));

    let count = |(worker, _)| jobs().filter(|job| ring.owner(job) == Some(worker)).count();
    assert_eq!(workers.map(count), [958, 2027, 4015]);
    assert_eq!(ring.ranking("job 7"), ["birch", "cedar", "ash"]);

    let next = ring.next(1, workers.into_iter().chain([("elm", 1)]))?;
    let moved = jobs().filter(|job| ring.owner(job) != next.owner(job));
    let takers: Vec<_> = moved.filter_map(|job| next.owner(job)).collect();
    assert_eq!(takers, ["elm"; 919]);
    Ok(())
}
