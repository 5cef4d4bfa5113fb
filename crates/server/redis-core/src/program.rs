//! Programs: the Redis commands for one key, sent as one request to the node that runs them.
//!
//! The commands of a [`Program`] run atomically, and its [`Answer`] has their replies. A [`Stamp`]
//! identifies the state of a key, so that a later request can tell whether the key has changed. The
//! *words* of a command are its name and its arguments.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{self, WireType};

use crate::cost::ReplySize;
use crate::meter::Meter;
use crate::value::element;
use crate::{Allowance, Change, Command, Exceeded, Group, Key, Protocol, Reply};

/// The tag and length of a command take at most so many bytes, and so do the flags of a program.
const FRAME_BYTES_MAX: usize = 6;

/// Commands that run on one key with nothing between them. One without commands only looks at the
/// key, and is answered with its [`Stamp`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Program {
    /// The commands.
    pub commands: Vec<Command>,
    /// The protocol of the replies.
    pub protocol: Protocol,
    /// If set, the commands run only if the key has not changed since this stamp.
    pub watched: Option<Stamp>,
    /// Whether the commands only travel together: after a refusal, their sender tries each alone.
    /// If they only read, the answer has the stamp of their key.
    pub is_pipeline: bool,
}

/// The state of a key at one time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Stamp {
    /// Tells the keyspace from earlier ones of its name.
    #[prost(uint64, tag = "1")]
    pub incarnation: u64,
    /// The version of the last write or delete; 0 if the store knows none.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Whether the key has a value.
    #[prost(bool, tag = "3")]
    pub exists: bool,
    /// When the stamp was taken, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub at_ms: u64,
    /// How long the store remembers a delete, in milliseconds.
    #[prost(uint64, tag = "5")]
    pub memory_ms: u64,
}

/// The result of a program.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Answer {
    /// One encoded reply for each command.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub replies: Vec<Bytes>,
    /// Whether the watched key has changed, so that no command has run.
    #[prost(bool, tag = "2")]
    pub is_aborted: bool,
    /// The stamp of the key, for a program without commands and for the reads of a pipeline, if the
    /// store has versions.
    #[prost(message, optional, tag = "3")]
    pub stamp: Option<Stamp>,
    /// For a program without commands: whether its keyspace accepts that a transaction over several
    /// keys is not atomic.
    #[prost(bool, tag = "4")]
    pub is_non_atomic: bool,
    /// Whether the commands have created the key, in a store where that is quicker after an
    /// [announcement](Program::ANNOUNCEMENT).
    #[prost(bool, tag = "5")]
    pub is_new_key: bool,
}

/// A `Program` as a protobuf message.
#[derive(Message)]
struct Encoded {
    /// Required, so that no program is empty.
    #[prost(bool, required, tag = "1")]
    is_resp3: bool,
    #[prost(message, repeated, tag = "2")]
    commands: Vec<Words>,
    #[prost(message, optional, tag = "3")]
    watched: Option<Stamp>,
    #[prost(bool, tag = "4")]
    is_pipeline: bool,
}

#[derive(Message)]
struct Words {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    words: Vec<Bytes>,
}

impl Stamp {
    /// Returns whether the key is certainly as it was `then`. A key without a version may have been
    /// written and deleted since, unless `then` is so recent that the store would remember that.
    pub fn continues(&self, then: &Self) -> bool {
        let state = |of: &Self| (of.incarnation, of.version, of.exists);
        let is_remembered = self.at_ms.saturating_sub(then.at_ms) < self.memory_ms;
        state(self) == state(then) && (self.version > 0 || is_remembered)
    }
}

impl Program {
    /// Greatest size of all replies to one program. It is above that of any value.
    pub const REPLIES_BYTES_MAX: usize = 65 << 20;

    /// The encoded program by which a pipeline tells a store that it will soon write a key. It has
    /// no commands, and only a fifth field.
    pub const ANNOUNCEMENT: Bytes = Bytes::from_static(b"\x08\x00\x28\x01");

    /// Whether this build has the feature `scripts`.
    pub const CAN_RUN_SCRIPTS: bool = cfg!(feature = "scripts");

    /// Creates a program that watches nothing.
    pub fn new(commands: Vec<Command>, protocol: Protocol) -> Self {
        Self {
            commands,
            protocol,
            watched: None,
            is_pipeline: false,
        }
    }

    /// Creates the program by which a pipeline fetches the stamp of a key that it has read.
    pub fn validation() -> Self {
        Self {
            is_pipeline: true,
            ..Self::default()
        }
    }

    /// Returns whether a command can change the key.
    pub fn is_write(&self) -> bool {
        self.commands.iter().any(|command| command.spec().is_write)
    }

    /// Returns whether a command is a script.
    pub fn has_script(&self) -> bool {
        self.commands
            .iter()
            .any(|it| it.spec().group == Group::Scripts)
    }

    /// Returns the bytes in which it travels.
    pub fn encode(&self) -> Bytes {
        // The fields of `Encoded`, without a copy of the words.
        let words_len =
            |command: &Command| encoding::bytes::encoded_len_repeated(1, command.words());
        let commands_len = self
            .commands
            .iter()
            .map(words_len)
            .map(|len| len + FRAME_BYTES_MAX);
        let mut out = Vec::with_capacity(commands_len.sum::<usize>() + FRAME_BYTES_MAX);

        encoding::bool::encode(1, &(self.protocol == Protocol::Resp3), &mut out);
        for command in &self.commands {
            encoding::encode_key(2, WireType::LengthDelimited, &mut out);
            encoding::encode_varint(words_len(command) as u64, &mut out);
            for word in command.words() {
                encoding::encode_key(1, WireType::LengthDelimited, &mut out);
                element::put(word, &mut out);
            }
        }
        if let Some(watched) = &self.watched {
            encoding::message::encode(3, watched, &mut out);
        }
        if self.is_pipeline {
            encoding::bool::encode(4, &true, &mut out);
        }
        out.into()
    }

    /// Returns `None` if the bytes are no program, or have a command that this release lacks.
    pub fn decode(bytes: Bytes) -> Option<Self> {
        let encoded = Encoded::decode(bytes).ok()?;
        let commands = encoded.commands.into_iter();
        let commands = commands.map(|command| Command::parse(command.words).ok());
        Some(Self {
            commands: commands.collect::<Option<_>>()?,
            protocol: match encoded.is_resp3 {
                true => Protocol::Resp3,
                false => Protocol::Resp2,
            },
            watched: encoded.watched,
            is_pipeline: encoded.is_pipeline,
        })
    }

    /// Runs the commands on a key that has this stamp, and adds the [work](Key::work) to `work`.
    /// Returns `None` if the replies exceed their [limit](Self::REPLIES_BYTES_MAX); nothing changes
    /// then. Only scripts have limits of work and memory, as in [`Key::run`].
    pub fn run(&self, key: Key, stamp: Option<Stamp>, work: &mut u64) -> Option<(Answer, Change)> {
        self.run_within(key, stamp, Allowance::UNLIMITED, work).ok()
    }

    /// Runs the commands on a key that has this stamp, and adds the [work](Key::work) to `work`,
    /// also if it fails. A run that succeeds has the same result with any greater allowance.
    ///
    /// # Errors
    /// The program needs more than the allowance, or its replies are too long. Nothing has changed.
    pub fn run_within(
        &self,
        mut key: Key,
        stamp: Option<Stamp>,
        allowance: Allowance,
        work: &mut u64,
    ) -> Result<(Answer, Change), Exceeded> {
        key.meter.allow(allowance);
        let answer = self.answer(&mut key, stamp);
        *work = work.saturating_add(key.work());
        Ok((answer?, key.finish()))
    }

    /// Runs the commands unless the watched key has changed, and encodes their replies.
    fn answer(&self, key: &mut Key, stamp: Option<Stamp>) -> Result<Answer, Exceeded> {
        let is_kept = |then: &Stamp| stamp.is_some_and(|now| now.continues(then));
        let mut answer = Answer {
            is_aborted: !self.watched.as_ref().is_none_or(is_kept),
            stamp: stamp
                .filter(|_| self.commands.is_empty() || self.is_pipeline && !self.is_write()),
            ..Answer::default()
        };

        let mut room = Self::REPLIES_BYTES_MAX;
        for command in self.commands.iter().filter(|_| !answer.is_aborted) {
            let reply = key.run(command);
            let reply = self.encode_reply(&reply, room, &mut key.meter)?;
            room = room.checked_sub(reply.len()).ok_or(Exceeded::Replies)?;
            answer.replies.push(reply);
        }

        key.charge_finish()?;
        Ok(answer)
    }

    /// Encodes a reply that may fit into `room` bytes, and holds its memory.
    fn encode_reply(
        &self,
        reply: &Reply,
        room: usize,
        meter: &mut Meter,
    ) -> Result<Bytes, Exceeded> {
        let size = ReplySize::of(reply);
        let length = size.encoded_bytes();
        if *length.start() > room {
            return Err(meter.exceed(Exceeded::Replies));
        }

        // The reply counts only while it is encoded, and its encoding until the program ends.
        meter.hold(size.memory_bytes())?;
        meter.hold(length.end() + size_of::<Bytes>())?;
        let mut out = Vec::with_capacity(*length.end());
        reply.encode(self.protocol, &mut out);
        meter.release(size.memory_bytes());
        Ok(out.into())
    }
}

impl Reply {
    /// Returns the bytes of [`encode`](Self::encode).
    pub fn encoded(&self, protocol: Protocol) -> Bytes {
        let length = match self {
            Self::Bulk(bytes) => bytes.len(),
            _ => 0,
        };
        let mut out = Vec::with_capacity(length + 24);
        self.encode(protocol, &mut out);
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Context, Entry};

    fn program(lines: &[&'static str]) -> Program {
        let parse =
            |line: &&'static str| Command::parse(line.split(' ').map(Bytes::from).collect());
        let commands = lines.iter().map(|line| parse(line).unwrap()).collect();
        Program::decode(Program::new(commands, Protocol::Resp3).encode()).unwrap()
    }

    fn key(body: Option<Vec<u8>>) -> Key {
        let entry = body.map(|body| Entry::new(body.into(), None, None));
        Key::new("k".into(), entry, Context::at(0))
    }

    #[test]
    fn a_watch_ends_with_any_change_that_may_have_happened() {
        let stamp = |incarnation, version, exists, at_ms| Stamp {
            incarnation,
            version,
            exists,
            at_ms,
            memory_ms: 100,
        };
        for (then, now, runs) in [
            (stamp(0, 7, true, 0), Some(stamp(0, 7, true, 900)), true),
            (stamp(0, 7, true, 0), Some(stamp(0, 8, true, 1)), false),
            (stamp(0, 7, true, 0), Some(stamp(0, 7, false, 1)), false),
            (stamp(0, 0, false, 0), Some(stamp(0, 0, false, 99)), true),
            (stamp(0, 0, false, 0), Some(stamp(0, 9, false, 1)), false),
            (stamp(0, 0, false, 0), Some(stamp(0, 0, false, 100)), false),
            (stamp(0, 0, false, 0), Some(stamp(1, 0, false, 1)), false),
            (stamp(0, 0, false, 0), None, false),
        ] {
            let mut program = program(&["GET k", "INCR k"]);
            program.watched = Some(then);
            let (answer, change) = program.run(key(None), now, &mut 0).unwrap();
            let replies: &[&str] = if runs { &["_\r\n", ":1\r\n"] } else { &[] };
            assert_eq!(answer.replies, replies, "{then:?} {now:?}");
            assert_eq!([answer.is_aborted, change == Change::None], [!runs; 2]);
        }
    }

    #[test]
    fn a_program_has_the_bytes_of_its_message() {
        for lines in [&[][..], &["GET k"], &["SET k ", "INCR k"]] {
            let mut program = program(lines);
            program.watched = (lines.len() == 2).then(Stamp::default);
            program.is_pipeline = !lines.is_empty();

            let words = |command: &Command| Words {
                words: command.words().to_vec(),
            };
            let message = Encoded {
                is_resp3: true,
                commands: program.commands.iter().map(words).collect(),
                watched: program.watched,
                is_pipeline: program.is_pipeline,
            };
            assert_eq!(program.encode(), message.encode_to_vec());
        }
    }

    #[test]
    fn replies_are_bounded() {
        let large = || key(Some(vec![0; 4 << 20]));
        assert!(program(&["GET k"; 16]).run(large(), None, &mut 0).is_some());
        assert!(program(&["GET k"; 17]).run(large(), None, &mut 0).is_none());
    }
}
