//! A *step* of a pipeline: consecutive commands on one key that need the same role. They are sent
//! as one [`Program`], and so cost one request.
//!
//! The [window](crate::window) runs several steps together.
//!
//! A *stamp* identifies the state of a key. A *validation* fetches it again, to learn whether a
//! read that ran ahead of its turn still holds.

use bytes::Bytes;
use dynamokv_redis_core::{Answer, Command, Program, Protocol, Stamp};

use crate::fault::Fault;
use crate::heavy::LIGHT_ELEMENTS_MAX;

const COMMANDS_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;

pub(crate) struct Step {
    pub(crate) key: Bytes,
    pub(crate) program: Program,
    pub(crate) is_write: bool,
    pub(crate) state: State,
    /// Whether the store was told that this write will come, so that it can prepare the key.
    pub(crate) is_announced: bool,
    /// The number of names and arguments of its commands.
    words: usize,
    bytes: usize,
}

pub(crate) enum State {
    /// It may run together with others.
    Waiting,
    /// It runs by itself, when all before it are answered.
    Alone,
    /// It has read these replies, which count only if the key still has the stamp.
    Read(Vec<Bytes>, Stamp),
    Done(Result<Vec<Bytes>, Fault>),
}

impl Step {
    pub(crate) fn new(first: Command, protocol: Protocol) -> Self {
        let mut step = Self {
            key: first.keys().next().cloned().unwrap_or_default(),
            program: Program::new(Vec::with_capacity(1), protocol),
            is_write: first.spec().is_write,
            state: State::Waiting,
            is_announced: false,
            words: 0,
            bytes: 0,
        };
        step.push(first);
        step
    }

    /// Returns whether the next command of the pipeline may join this step.
    pub(crate) fn can_take(&self, next: &Command) -> bool {
        next.keys().next() == Some(&self.key)
            && next.spec().is_write == self.is_write
            && self.program.commands.len() < COMMANDS_MAX
            && self.bytes + length(next.words()) <= BYTES_MAX
    }

    pub(crate) fn push(&mut self, command: Command) {
        self.words += command.words().len();
        self.bytes += length(command.words());
        self.program.commands.push(command);
        // The Redis port answers for the empty key itself, without the store. A large step would
        // hold up the others of its batch.
        if self.key.is_empty() || self.words > LIGHT_ELEMENTS_MAX || self.bytes > BYTES_MAX {
            self.state = State::Alone;
        }
    }

    /// Takes the result of its program in a batch; `None` if that had no effect. `is_final` says
    /// that the replies need no validation.
    pub(crate) fn record_run(&mut self, result: Option<Result<Answer, Fault>>, is_final: bool) {
        self.state = match result {
            Some(Ok(answer)) if is_final => State::Done(Ok(answer.replies)),
            Some(Ok(Answer {
                replies,
                stamp: Some(stamp),
                ..
            })) => State::Read(replies, stamp),
            Some(Err(fault)) => State::Done(Err(fault)),
            _ => State::Alone,
        };
    }

    /// Takes the result of a validation. `is_next` tells whether all reads before it are done. If
    /// not, a read whose key is unchanged is validated again later.
    pub(crate) fn record_validation(
        &mut self,
        result: Option<Result<Answer, Fault>>,
        is_next: bool,
    ) {
        let State::Read(replies, then) = &mut self.state else {
            return;
        };
        self.state = match result.map(|result| result.map(|answer| answer.stamp)) {
            // The key has changed since the read, which must run again.
            Some(Ok(Some(now))) if !now.continues(then) => State::Waiting,
            Some(Ok(Some(_))) if is_next => State::Done(Ok(std::mem::take(replies))),
            Some(Ok(Some(_))) => return,
            Some(Err(fault)) => State::Done(Err(fault)),
            Some(Ok(None)) | None => State::Alone,
        };
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.state, State::Done(_))
    }
}

pub(crate) fn length(parts: &[Bytes]) -> usize {
    parts.iter().map(Bytes::len).sum()
}
