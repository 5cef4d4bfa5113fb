use dynamokv_replication::Merge;
use dynamokv_replication::testing::check_merge;

use crate::flaws::assert_each_fails;
use Flaw::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    Sound,
    Adds,
    KeepsItsOwn,
    PlaysRockPaperScissors,
    IsAlwaysSame,
    IsSameOnlyAtOneAddress,
    MissesNothing,
}

/// The greatest number, but for its flaw.
#[derive(Debug, Clone, PartialEq)]
struct Flawed(Flaw, u32);

impl Merge for Flawed {
    fn merge(&mut self, other: &Self) {
        self.1 = match self.0 {
            Adds => self.1 + other.1,
            KeepsItsOwn => self.1,
            PlaysRockPaperScissors if self.1.abs_diff(other.1) == 2 => self.1.min(other.1),
            _ => self.1.max(other.1),
        };
    }

    fn is_same(&self, other: &Self) -> bool {
        match self.0 {
            IsAlwaysSame => true,
            IsSameOnlyAtOneAddress => std::ptr::eq(self, other),
            _ => self == other,
        }
    }

    fn missing_in(&self, older: &Self) -> Self {
        match self.0 {
            MissesNothing => older.clone(),
            _ => self.clone(),
        }
    }
}

#[test]
fn the_suite_fails_each_flaw() {
    let check = |flaw| check_merge(&[1, 2, 3].map(|number| Flawed(flaw, number)));
    check(Sound);

    let flaws = [
        (Adds, "merge must be idempotent"),
        (KeepsItsOwn, "merge must be commutative"),
        (PlaysRockPaperScissors, "merge must be associative"),
        (IsAlwaysSame, "is_same must agree"),
        (IsSameOnlyAtOneAddress, "is_same must agree"),
        (MissesNothing, "missing_in must bring"),
    ];
    assert_each_fails(&flaws, check);
}
