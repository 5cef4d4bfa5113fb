use std::num::NonZeroUsize;
use std::sync::Arc;

use dynamokv_replication::testing::check_membership;
use dynamokv_replication::{Fence, Membership, NodeId, View};
use parking_lot::Mutex;

use crate::flaws::assert_each_fails;
use crate::support::members;
use Flaw::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    Sound,
    IsInNoRing,
    IsNotLive,
    RequiresMoreThanItHasSeen,
    ReadsMoreThanAllCopies,
    WritesMoreThanAllCopies,
    ShrinksTheRingForGood,
    ShrinksTheRingUntilTheNodeIsReached,
}

struct Flawed {
    flaw: Flaw,
    size: Mutex<usize>,
}

impl Membership for Flawed {
    fn view(&self) -> Arc<View> {
        let mut view = View::clone(&members(0, *self.size.lock()).view());
        match self.flaw {
            IsInNoRing => view.me = NodeId(99),
            IsNotLive => view.live = Arc::default(),
            RequiresMoreThanItHasSeen => view.required += 1,
            _ => {}
        }
        Arc::new(view)
    }

    fn read_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        NonZeroUsize::new(copies + usize::from(self.flaw == ReadsMoreThanAllCopies))
    }

    fn write_quorum(&self, copies: usize) -> Option<NonZeroUsize> {
        NonZeroUsize::new(copies + usize::from(self.flaw == WritesMoreThanAllCopies))
    }

    fn report(&self, _: NodeId, reached: bool) {
        *self.size.lock() = match self.flaw {
            ShrinksTheRingForGood => 3,
            ShrinksTheRingUntilTheNodeIsReached if !reached => 3,
            _ => 4,
        };
    }

    async fn catch_up(&self, _: NodeId, _: Fence) {}
}

#[test]
fn the_suite_fails_each_flaw() {
    let check = |flaw| {
        let size = Mutex::new(4);
        check_membership(&Flawed { flaw, size });
    };
    check(Sound);

    let flaws = [
        (IsInNoRing, "must be in a ring"),
        (IsNotLive, "must count as live"),
        (RequiresMoreThanItHasSeen, "must admit its own requests"),
        (ReadsMoreThanAllCopies, "must be at most N"),
        (WritesMoreThanAllCopies, "must be at most N"),
        (ShrinksTheRingForGood, "must not change the ring"),
        (ShrinksTheRingUntilTheNodeIsReached, "must not change"),
    ];
    assert_each_fails(&flaws, check);
}
