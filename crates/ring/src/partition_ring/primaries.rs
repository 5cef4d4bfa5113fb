//! Balances how often each member is the *primary*, the first in a partition's list of owners. It
//! only reorders the lists, so no data moves. This is the last step of `rebalance.rs`.
//!
//! `owners` has the lists one after the other, each with `copies` members. Members are named by
//! their *number*, which is their position in the order of ids.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use super::step::Step;

/// Makes every member the first owner in its fair part of the lists that contain it, rounded up or
/// down. The lists must be complete.
///
/// First positions are passed on along the shortest chains of partitions. Such a chain always
/// exists: if each owner were first in an equal part of each list, this would be a flow within the
/// limits, so there is an integral one too.
pub(super) fn balance_primaries(owners: &mut [u32], copies: usize, members: usize) {
    let mut table = Table::new(owners, copies, members);
    while let Some(chain) = table.chain() {
        for step in chain {
            table.pass(step);
        }
    }
}

struct Table<'a> {
    owners: &'a mut [u32],
    copies: usize,
    /// Number of lists that contain each member.
    held: Vec<u32>,
    /// The partitions of which each member is the first owner.
    firsts: Vec<Vec<u32>>,
}

impl<'a> Table<'a> {
    fn new(owners: &'a mut [u32], copies: usize, members: usize) -> Self {
        let mut held = vec![0; members];
        let mut firsts = vec![Vec::new(); members];
        for (list, partition) in owners.chunks_exact(copies).zip(0..) {
            firsts[list[0] as usize].push(partition);
            for &owner in list {
                held[owner as usize] += 1;
            }
        }
        Table {
            owners,
            copies,
            held,
            firsts,
        }
    }

    /// Returns the shortest chain from a member that is first too often, or to one that is first
    /// too rarely. The steps are returned from the end backwards.
    fn chain(&self) -> Option<Vec<Step>> {
        let members = 0..self.held.len() as u32;
        let above: Vec<u32> = members
            .clone()
            .filter(|&member| self.first(member) > self.most(member))
            .collect();
        if !above.is_empty() {
            return self.shortest(above, |member| self.first(member) < self.most(member));
        }
        let below = |member: u32| self.first(member) < self.least(member);
        if !members.clone().any(below) {
            return None;
        }
        let spare = members.filter(|&member| self.first(member) > self.least(member));
        self.shortest(spare.collect(), below)
    }

    /// Searches breadth-first from the members `from` to one for which `is_end` holds. Each step
    /// makes another owner the primary of a partition.
    fn shortest(&self, from: Vec<u32>, is_end: impl Fn(u32) -> bool) -> Option<Vec<Step>> {
        let mut step_to: Vec<Option<Step>> = vec![None; self.held.len()];
        let mut reached = vec![false; self.held.len()];
        for &start in &from {
            reached[start as usize] = true;
        }

        let mut queue = VecDeque::from(from);
        while let Some(from) = queue.pop_front() {
            for &partition in &self.firsts[from as usize] {
                for &to in &self.owners[partition as usize * self.copies..][1..self.copies] {
                    if core::mem::replace(&mut reached[to as usize], true) {
                        continue;
                    }
                    step_to[to as usize] = Some(Step {
                        partition,
                        from,
                        to,
                    });

                    if is_end(to) {
                        let step_before = |step: &Step| step_to[step.from as usize];
                        return Some(
                            core::iter::successors(step_to[to as usize], step_before).collect(),
                        );
                    }
                    queue.push_back(to);
                }
            }
        }
        None
    }

    fn pass(&mut self, step: Step) {
        let list = &mut self.owners[step.partition as usize * self.copies..][..self.copies];
        if let Some(place) = list.iter().position(|&owner| owner == step.to) {
            list.swap(0, place);
        }
        self.firsts[step.from as usize].retain(|&partition| partition != step.partition);
        self.firsts[step.to as usize].push(step.partition);
    }

    /// Returns the number of partitions whose primary the member is.
    fn first(&self, member: u32) -> u32 {
        self.firsts[member as usize].len() as u32
    }

    /// Returns the member's fair number of first positions, rounded down. `most` rounds it up.
    fn least(&self, member: u32) -> u32 {
        self.held[member as usize] / self.copies as u32
    }

    fn most(&self, member: u32) -> u32 {
        self.held[member as usize].div_ceil(self.copies as u32)
    }
}
