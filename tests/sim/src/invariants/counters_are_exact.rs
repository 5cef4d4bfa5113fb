//! A counter is the number of its increments. Each answer has a number of its own, numbers follow
//! real time and versions, and only increments with an unknown outcome fill the gaps between them.

use std::time::Duration;

pub(crate) const NAME: &str = "counters_are_exact";

/// The answer to an increment by 1, or to a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Told {
    pub(crate) number: u64,
    pub(crate) is_read: bool,
    pub(crate) version: u64,
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
}

/// Returns what is wrong. `unknown` has the beginnings of the increments that may count or not.
pub(crate) fn check(told: &[Told], unknown: &[Duration]) -> Result<(), String> {
    // The reads of a number follow its increment, in the order of their beginnings.
    let mut told = told.to_vec();
    told.sort_unstable();
    for pair in told.windows(2) {
        let one = pair[0];
        let next = pair[1];
        if one.number == next.number && !next.is_read {
            return Err(format!("two increments have one number: {pair:?}"));
        }
        if one.number.cmp(&next.number) != one.version.cmp(&next.version) {
            return Err(format!("the versions do not follow the numbers: {pair:?}"));
        }
    }

    let mut applied = 0;
    let mut latest = Duration::ZERO;
    for told in told {
        if told.ended < latest {
            return Err(format!("a call of {latest:?} is placed before {told:?}"));
        }
        latest = latest.max(told.began);
        applied += u64::from(!told.is_read);
        let possible = unknown.iter().filter(|began| **began <= told.ended).count() as u64;
        if !(applied..=applied + possible).contains(&told.number) {
            return Err(format!(
                "{applied} applied and {possible} unknown increments do not explain {told:?}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The calls follow each other, and have their numbers as versions. `true` marks a read.
    fn calls(answers: &[(u64, bool)]) -> Vec<Told> {
        let call = |(at, &(number, is_read))| Told {
            number,
            is_read,
            version: number,
            began: Duration::from_secs(at),
            ended: Duration::from_secs(at),
        };
        (0..).zip(answers).map(call).collect()
    }

    #[test]
    fn only_an_earlier_unknown_increment_fills_a_gap() {
        let told = calls(&[(0, true), (1, false), (3, false), (3, true)]);
        assert_eq!(check(&told, &[Duration::ZERO; 2]), Ok(()));
        assert!(check(&told, &[]).is_err());
        assert!(check(&told, &[Duration::from_secs(3)]).is_err());
    }

    #[test]
    fn no_increment_is_lost_or_overtaken() {
        for answers in [
            [(1, false), (1, false)],
            [(2, false), (1, false)],
            [(1, false), (0, true)],
            [(1, true), (1, false)],
        ] {
            let unknown = [Duration::ZERO];
            assert!(check(&calls(&answers), &unknown).is_err(), "{answers:?}");
        }
    }

    #[test]
    fn each_number_has_a_version_of_its_own() {
        let mut told = calls(&[(1, false), (2, false)]);
        told[1].version = 1;
        assert!(check(&told, &[]).is_err());
    }
}
