//! The *width* of a pipeline or a snapshot: how many of its requests run together. It adapts like
//! the congestion window of TCP.
//!
//! A *step* is one request: the consecutive commands of a pipeline on one key, or one key of a
//! snapshot. A *round* is a group of steps that run together; see `window`.

/// The greatest width.
pub(crate) const STEPS_MAX: usize = 128;
/// The width after a step that has run alone.
const FIRST_STEPS: usize = 8;
/// The factor by which the width grows after a successful round.
const GROWTH: usize = 4;
/// After a setback the width does not grow for so many rounds, which pay for the wasted requests.
const HELD_ROUNDS: usize = 64;
/// Other clients wait behind the values of a round, so its replies should have about this size.
pub(crate) const ROUND_BYTES: usize = 256 << 10;

/// The present width, and the number of rounds for which it must not grow.
pub(crate) struct Width {
    steps: usize,
    held_rounds: usize,
}

impl Width {
    /// The first step runs alone, and tells the size of the values.
    pub(crate) fn new() -> Self {
        Self {
            steps: 1,
            held_rounds: 0,
        }
    }

    pub(crate) fn steps(&self) -> usize {
        self.steps
    }

    /// Records a round that has answered all its steps, with replies of so many bytes.
    pub(crate) fn record_success(&mut self, steps: usize, bytes: usize) {
        self.held_rounds = self.held_rounds.saturating_sub(1);
        if self.held_rounds == 0 {
            self.steps = (steps * GROWTH).clamp(self.steps.max(FIRST_STEPS), STEPS_MAX);
        }

        // Narrow the width to the number of replies of this size that fit into `ROUND_BYTES`.
        let fitting = ROUND_BYTES * steps / bytes.max(1);
        self.steps = fitting.clamp(1, self.steps);
        if fitting < FIRST_STEPS {
            self.held_rounds = HELD_ROUNDS;
        }
    }

    /// Records a round that was slow, or has not answered all its steps.
    pub(crate) fn record_setback(&mut self, steps: usize) {
        self.steps = steps.div_ceil(2);
        self.held_rounds = HELD_ROUNDS;
    }
}
