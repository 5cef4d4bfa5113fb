//! Random faults, against the sets of numbers that were sent and that were acknowledged.

use std::time::Duration;

use dynamokv_replication::{Config, Options};
use futures_util::stream::{StreamExt, select_all};

use crate::support::*;
use crate::tier::by_tier;

const KEYS: usize = 3;

#[tokio::test(start_paused = true)]
async fn strict_reads_see_strict_writes_and_hints_alone_bring_all_owners_up_to_date() {
    let mut reads = 0;
    let mut failures = 0;
    for seed in 0..by_tier(50, 150) {
        let mut random = fastrand::Rng::with_seed(seed);
        let (network, nodes) = cluster(random.usize(3..=6), &Config::default());
        let [mut sent, mut acknowledged, mut strict] = [(); 3].map(|()| vec![Set::new(); KEYS]);
        for round in 0..12 {
            network.heal();
            for _ in 0..random.usize(0..=3) {
                let slow = Fault::Slow(Duration::from_millis(random.u64(1..3000)));
                let faults = [Fault::Down, Fault::Silent, Fault::AnswerLost, slow];
                network.fail(
                    random.choice(&nodes).unwrap(),
                    random.choice(faults).unwrap(),
                );
            }
            let writes: Vec<_> = (0..3)
                .map(|nth| (round * 3 + nth, random.usize(..KEYS), random.bool()))
                .collect();
            let put = |&(number, key, is_strict): &(u32, usize, bool)| {
                let options = Options::default();
                let options = if is_strict { options } else { options.sloppy() };
                (key as u64, [number].into(), options)
            };
            let size = random.usize(1..=3);
            let batches = writes.chunks(size).enumerate().map(|(nth, batch)| {
                let results = random
                    .choice(&nodes)
                    .unwrap()
                    .put_all(batch.iter().map(put));
                results.map(move |(at, result)| (nth * size + at, result))
            });
            for (at, result) in select_all(batches).collect::<Vec<_>>().await {
                let (number, key, is_strict) = writes[at];
                sent[key].insert(number);
                acknowledged[key].extend(result.is_ok().then_some(number));
                strict[key].extend((result.is_ok() && is_strict).then_some(number));
                failures += usize::from(result.is_err());
            }
            // Half of the runs have no reads, whose repairs could hide a lost hint.
            if seed % 2 == 0 {
                network.heal();
                network.fail(random.choice(&nodes).unwrap(), Fault::Down);
                let key = random.usize(..KEYS);
                let reader = random.choice(&nodes).unwrap();
                let read = reader.get_with(key as u64, Options::default()).await;
                let read = read.unwrap().value.unwrap_or_default();
                assert!(
                    read.is_superset(&strict[key]) && read.is_subset(&sent[key]),
                    "seed {seed}"
                );
                reads += 1;
            }
        }
        network.heal();
        settled(&nodes).await;
        for key in 0..KEYS {
            let (owners, others) = owners(&nodes, key as u64);
            let first = stored(owners[0], key as u64);
            assert!(
                owners.iter().all(|node| stored(node, key as u64) == first),
                "seed {seed}"
            );
            assert!(
                others.iter().all(|node| stored(node, key as u64).is_none()),
                "seed {seed}"
            );
            let kept = first.unwrap_or_default();
            assert!(
                kept.is_superset(&acknowledged[key]) && kept.is_subset(&sent[key]),
                "seed {seed}"
            );
        }
    }
    assert!(
        reads > 0 && failures > by_tier(30, 100),
        "{reads} reads, {failures} failed writes"
    );
}
