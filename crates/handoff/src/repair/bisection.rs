//! Finds the one item that makes a whole batch fail, so that repair can go on with the others. The
//! items are partitions in anti-entropy, and keys in hint delivery and cleanup.

/// Tries batches, and splits those that fail in halves until the failing item is alone. As an
/// iterator it returns the next batch to try; the caller reports each outcome.
pub(super) struct Bisection<'a, I> {
    /// The batches that are still to try, the next one last.
    left: Vec<&'a [I]>,
    /// Whether the previous batch was a single item and failed.
    has_failed: bool,
}

/// The cause of a failure.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Blame<'a, I> {
    /// One item of several. The halves are tried next.
    Undecided,
    /// This item. The others continue.
    Item(&'a I),
    /// No single item: two in a row have failed alone.
    NoItem,
}

impl<'a, I> Bisection<'a, I> {
    /// Tries the given batches, one after the other.
    pub(super) fn of(together: impl IntoIterator<Item = &'a [I]>) -> Self {
        let mut left: Vec<&[I]> = together.into_iter().collect();
        left.reverse();
        Self {
            left,
            has_failed: false,
        }
    }

    /// Records that a batch has succeeded.
    pub(super) fn worked(&mut self) {
        self.has_failed = false;
    }

    /// Records that a batch has failed.
    pub(super) fn failed(&mut self, tried: &'a [I]) -> Blame<'a, I> {
        match tried {
            [_] if self.has_failed => Blame::NoItem,
            [one] => {
                self.has_failed = true;
                Blame::Item(one)
            }
            _ => {
                let (first, second) = tried.split_at(tried.len() / 2);
                self.left.extend([second, first]);
                Blame::Undecided
            }
        }
    }
}

impl<'a, I> Iterator for Bisection<'a, I> {
    type Item = &'a [I];

    fn next(&mut self) -> Option<&'a [I]> {
        self.left.pop()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the items that succeeded, in order, the items that were blamed, and the number of
    /// tries; `None` if no single item was the cause.
    fn run(items: &[usize], bad: &[usize]) -> Option<(Vec<usize>, Vec<usize>, usize)> {
        let mut through = Vec::new();
        let mut blamed = Vec::new();
        let mut tries = 0;
        let mut bisection = Bisection::of([items]);
        while let Some(some) = bisection.next() {
            tries += 1;
            if some.iter().all(|item| !bad.contains(item)) {
                bisection.worked();
                through.extend(some);
                continue;
            }
            match bisection.failed(some) {
                Blame::Undecided => {}
                Blame::Item(item) => blamed.push(*item),
                Blame::NoItem => return None,
            }
        }
        Some((through, blamed, tries))
    }

    proptest! {
        #[test]
        fn all_items_but_the_bad_one_succeed_in_order(count in 1..200_usize, bad in any::<prop::sample::Index>()) {
            let items: Vec<usize> = (0..count).collect();
            let bad = bad.index(count);
            let (through, blamed, tries) = run(&items, &[bad]).unwrap_or_default();
            prop_assert_eq!(blamed, [bad]);
            prop_assert_eq!(through, items.iter().copied().filter(|item| *item != bad).collect::<Vec<_>>());
            prop_assert!(tries <= 2 * count.next_power_of_two().ilog2() as usize + 1);
        }
    }

    #[test]
    fn two_failures_in_a_row_blame_no_item_and_stop_the_search() {
        let items: Vec<usize> = (0..1_000).collect();
        assert_eq!(run(&items, &items), None);
        assert_eq!(run(&items, &[]), Some((items.clone(), vec![], 1)));
    }
}
