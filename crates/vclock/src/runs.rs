//! Sets of dots, stored as runs of consecutive counters.
//!
//! A *dot* names one write, by its writer (the *actor*) and a counter. `Changes` uses runs for the
//! dots of the values that a replica has already.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::wire::{self, Format};
use crate::{Actor, CausalContext, Dot, Error, varint};

/// A set of dots whose size is that of its runs. A [`CausalContext`] lists each dot after a missing
/// one, and so suits only sets that lack few dots.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub(crate) struct Runs<A>(Vec<ActorRuns<A>>);

/// The runs of one actor: at least one, ascending.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
struct ActorRuns<A> {
    actor: A,
    runs: Vec<Run>,
}

/// Consecutive counters. Both numbers are differences, so most take one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
struct Run {
    /// The first counter, minus the last one of the previous run if there is one.
    step: u64,
    /// The last counter minus the first.
    span: u64,
}

impl<A: Ord + Clone> Runs<A> {
    /// Returns the set of `dots`, which must ascend.
    pub(crate) fn of(dots: &[&Dot<A>]) -> Self {
        let by_actor = dots.chunk_by(|a, b| a.actor == b.actor);
        Self(by_actor.map(ActorRuns::of).collect())
    }

    /// Returns the first and the last dot of each run, ascending.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = RangeInclusive<Dot<&A>>> {
        self.0.iter().flat_map(|ActorRuns { actor, runs }| {
            runs.iter().scan(0, move |last, run| {
                let first = *last + run.step;
                *last = first + run.span;
                Some(Dot::new(actor, first)..=Dot::new(actor, *last))
            })
        })
    }

    /// Returns whether `context` has all these dots. O((runs + gaps) x log entries).
    ///
    /// The *gaps* of a context are dots that it has, but that follow a missing dot of their actor.
    /// Its version vector covers all its other dots.
    pub(crate) fn is_within(&self, context: &CausalContext<A>) -> bool {
        self.ranges().all(|range| {
            let (first, last) = range.into_inner();
            let contiguous = context.vector().get(first.actor);
            let is_known = |counter| context.covers(&Dot::new(first.actor.clone(), counter));

            // The context lists its gaps one by one, and `all` stops at the first dot that is not
            // among them. So even a huge run takes at most one step more than there are gaps.
            last.counter <= contiguous
                || (first.counter.max(contiguous + 1)..=last.counter).all(is_known)
        })
    }

    /// Refuses runs that were read in another form than the canonical one.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if !self.0.is_sorted_by(|a, b| a.actor < b.actor) {
            return Err(not_canonical("actors must ascend"));
        }
        self.0.iter().try_for_each(ActorRuns::check)
    }
}

/// Format: the count of actors, each followed by the count of its runs, and their steps and spans.
impl<A: Actor> Runs<A> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        varint::put(out, self.0.len() as u64);
        let mut previous = None;
        for ActorRuns { actor, runs } in &self.0 {
            actor.encode_after(previous, out);
            previous = Some(actor);

            varint::put(out, runs.len() as u64);
            for run in runs {
                varint::put(out, run.step);
                varint::put(out, run.span);
            }
        }
    }

    /// Reads the output of [`Self::encode`]. [`Self::check`] must follow.
    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let mut actors: Vec<ActorRuns<A>> = Vec::new();
        for _ in 0..wire::take_count(input)? {
            let previous = actors.last().map(|previous| &previous.actor);
            let actor = A::decode_after(previous, input)?;

            let mut runs = Vec::new();
            for _ in 0..wire::take_count(input)? {
                let step = varint::take(input, "step of a run")?;
                let span = varint::take(input, "span of a run")?;
                runs.push(Run { step, span });
            }
            actors.push(ActorRuns { actor, runs });
        }
        Ok(Self(actors))
    }
}

impl<A: Clone> ActorRuns<A> {
    /// Returns the runs of `dots`: at least one dot, all of one actor, ascending.
    fn of(dots: &[&Dot<A>]) -> Self {
        let mut runs = Vec::new();
        let mut last = 0;
        for consecutive in dots.chunk_by(|a, b| b.counter - a.counter == 1) {
            let first = consecutive[0].counter;
            let step = first - last;
            let span = consecutive.len() as u64 - 1;
            runs.push(Run { step, span });
            last = first + span;
        }

        let actor = dots[0].actor.clone();
        Self { actor, runs }
    }

    fn check(&self) -> Result<(), Error> {
        let Some((_, later)) = self.runs.split_first() else {
            return Err(not_canonical("an actor must have a run"));
        };
        if later.iter().any(|run| run.step < 2) {
            return Err(not_canonical("runs must not touch"));
        }

        let mut differences = self.runs.iter().flat_map(|run| [run.step, run.span]);
        match differences.try_fold(0, u64::checked_add) {
            Some(_) => Ok(()),
            None => Err(not_canonical("counters must fit into 64 bits")),
        }
    }
}

fn not_canonical(rule: &'static str) -> Error {
    let field = Format::Changes.name();
    Error::NotCanonical { field, rule }
}
