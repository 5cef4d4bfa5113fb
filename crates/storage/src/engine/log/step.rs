//! The encoding of *steps*. A step is one entry of a record in the log: a put without its value, a
//! delete, or a note for recovery.
//!
//! A step begins with its kind, in one byte. A change of a key has two encodings:
//!
//! | | kind | family | lengths |
//! |---|---|---|---|
//! | long, which all releases read | 1 to 3 | its name | 4 bytes |
//! | short, from format 8 on | the same, or 4 for a lost value, in the upper half | in the lower half, by its number | 7 bits in each byte |
//!
//! A put ends with the offset, the length and the CRC-32C of its value. A short one has the length
//! first, and only that if the value is empty.
//!
//! A *segment* is one file of the log. A *lost* value was found damaged: its step keeps an older
//! value of the key from coming back.

use super::position::Position;
use crate::engine::Op;

/// One entry of a record. `V` is the value of a put: its extent if it is read, its content if it is
/// written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step<'a, V = Extent> {
    Put {
        family: &'a str,
        key: &'a [u8],
        value: V,
    },
    Delete {
        family: &'a str,
        key: &'a [u8],
    },
    /// `end` is excluded.
    DeleteRange {
        family: &'a str,
        start: &'a [u8],
        end: &'a [u8],
    },
    /// The log was synced up to `synced` when this was written, and is to be replayed from the
    /// segment `oldest` on.
    Mark {
        synced: Position,
        oldest: u32,
    },
    /// The segment is complete. The log continues in the next one.
    End,
    /// Synced writes of unknown keys were found to be missing. Valid until the next write.
    Loss,
    /// The earlier segments that are still in use: a [manifest](super::usage::Usage::manifest).
    Manifest(&'a [u8]),
    /// The segment continues in format 8.
    Format,
}

/// A step that is to be written.
pub(super) type NewStep<'a> = Step<'a, Content<'a>>;

/// The value of a put that is to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content<'a> {
    Bytes(&'a [u8]),
    /// It was in this segment, and cannot be read.
    LostIn(u32),
}

/// Where a value is in the log: segment, offset and length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) at: Position,
    pub(super) length: u32,
    /// The CRC-32C of the value, which is 0 for an empty one. A lost value has no bytes either, and
    /// stores here the number of its old segment.
    checksum: u32,
    /// Number of earlier puts in the segment.
    pub(super) nth: u32,
}

impl Extent {
    /// Returns the segment in which the value was lost, if it was.
    pub(super) fn lost_in(self) -> Option<u32> {
        (self.length == 0 && self.checksum != 0).then_some(self.checksum)
    }

    /// Offset of the first byte after the value.
    pub(super) fn end(self) -> u32 {
        self.at.offset.saturating_add(self.length)
    }

    /// Returns the value if `bytes`, a part of its segment from the offset `from` on, have it
    /// undamaged.
    pub(super) fn within(self, from: u32, bytes: &[u8]) -> Option<&[u8]> {
        if self.length == 0 {
            return Some(&[]);
        }
        let start = self.at.offset.checked_sub(from)? as usize;
        let found = bytes.get(start..)?.get(..self.length as usize)?;
        (crc_fast::crc32_iscsi(found) == self.checksum).then_some(found)
    }
}

/// How changes of keys are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Long,
    Short,
}

const PUT: u8 = 1;
const DELETE: u8 = 2;
const DELETE_RANGE: u8 = 3;
const MARK: u8 = 4;
const END: u8 = 5;
const LOSS: u8 = 6;
const MANIFEST: u8 = 7;
/// The kind of a lost value. It exists only in the short encoding, so it cannot be taken for
/// `MARK`.
const LOST: u8 = 4;

/// Families by their numbers in short steps. After any other number the name follows.
const FAMILIES: [&str; 7] = [
    "objects",
    "tombstones",
    "hints",
    "meta",
    "default",
    "lock",
    "write",
];
/// The number that says that the name of the family follows.
const NAMED: u8 = 0x0f;

/// [`Step::Format`] is a long put to this family. Earlier releases take the steps of format 8 for
/// damage, but refuse a directory with an unknown family before they change it.
const FORMAT_FAMILY: &str = "format-8-of-a-newer-release";

impl<'a> From<&'a Op> for NewStep<'a> {
    fn from(op: &'a Op) -> Self {
        let family = op.family().as_str();
        match op {
            Op::Put { key, value, .. } => {
                let value = Content::Bytes(value);
                Self::Put { family, key, value }
            }
            Op::Delete { key, .. } => Self::Delete { family, key },
            Op::DeleteRange { start, end, .. } => Self::DeleteRange { family, start, end },
        }
    }
}

impl<'a> NewStep<'a> {
    /// The bytes that follow the steps of the record.
    pub(super) fn value(self) -> &'a [u8] {
        match self {
            Self::Put {
                value: Content::Bytes(value),
                ..
            } => value,
            _ => &[],
        }
    }

    /// Returns whether only format 8 has this step.
    pub(super) fn needs_format_8(self) -> bool {
        match self {
            Self::Put { value, .. } => matches!(value, Content::LostIn(_)),
            other => matches!(other, Self::Manifest(_)),
        }
    }

    /// Size of the step.
    pub(super) fn length(self, encoding: Encoding) -> usize {
        let mut length = Count(0);
        self.write(&mut length, encoding, 0);
        length.0
    }

    /// Writes the step. Its value will be at the offset `value_at`.
    pub(super) fn write(self, out: &mut impl Sink, encoding: Encoding, value_at: u32) {
        let mut out = Writer { out, encoding };
        match self {
            Self::Put { family, key, value } => match value {
                Content::Bytes(value) => {
                    out.key(PUT, family, key);
                    out.extent(value_at, value);
                }
                Content::LostIn(segment) => {
                    out.key(LOST, family, key);
                    out.number(segment);
                }
            },
            Self::Delete { family, key } => out.key(DELETE, family, key),
            Self::DeleteRange { family, start, end } => {
                out.key(DELETE_RANGE, family, start);
                out.counted(end);
            }
            Self::Mark { synced, oldest } => {
                out.out.bytes(&[MARK]);
                for number in [synced.segment, synced.offset, oldest] {
                    out.number(number);
                }
            }
            Self::End => out.out.bytes(&[END]),
            Self::Loss => out.out.bytes(&[LOSS]),
            Self::Manifest(manifest) => {
                out.out.bytes(&[MANIFEST]);
                out.encoding = Encoding::Long;
                out.counted(manifest);
            }
            Self::Format => {
                out.encoding = Encoding::Long;
                out.key(PUT, FORMAT_FAMILY, &[]);
                out.extent(value_at, &[]);
            }
        }
    }
}

/// Takes the bytes of steps.
pub(super) trait Sink {
    fn bytes(&mut self, bytes: &[u8]);

    fn checksum_of(&mut self, value: &[u8]);
}

impl Sink for Vec<u8> {
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn checksum_of(&mut self, value: &[u8]) {
        self.bytes(&crc_fast::crc32_iscsi(value).to_le_bytes());
    }
}

/// A sink that only counts the bytes.
struct Count(usize);

impl Sink for Count {
    fn bytes(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn checksum_of(&mut self, _: &[u8]) {
        self.0 += 4;
    }
}

struct Writer<'a, S> {
    out: &'a mut S,
    encoding: Encoding,
}

impl<S: Sink> Writer<'_, S> {
    fn key(&mut self, kind: u8, family: &str, key: &[u8]) {
        // A name has at most 64 bytes.
        let named = |out: &mut S, kind| {
            out.bytes(&[kind, family.len() as u8]);
            out.bytes(family.as_bytes());
        };
        let number = || FAMILIES.iter().position(|known| *known == family);
        match self.encoding {
            Encoding::Long => named(self.out, kind),
            Encoding::Short => match number() {
                Some(number) => self.out.bytes(&[kind << 4 | number as u8]),
                None => named(self.out, kind << 4 | NAMED),
            },
        }
        self.counted(key);
    }

    fn extent(&mut self, offset: u32, value: &[u8]) {
        if self.encoding == Encoding::Long {
            self.number(offset);
            self.length(value.len());
        } else {
            self.length(value.len());
            if value.is_empty() {
                return;
            }
            self.number(offset);
        }
        self.out.checksum_of(value);
    }

    /// Writes bytes behind their length.
    fn counted(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.out.bytes(bytes);
    }

    fn length(&mut self, mut length: usize) {
        if self.encoding == Encoding::Long {
            return self.number(length as u32);
        }
        while length >= 0x80 {
            self.out.bytes(&[length as u8 | 0x80]);
            length >>= 7;
        }
        self.out.bytes(&[length as u8]);
    }

    fn number(&mut self, number: u32) {
        self.out.bytes(&number.to_le_bytes());
    }
}

/// Iterator over steps. Invalid bytes are returned as `None` and end it.
#[derive(Clone)]
pub(super) struct Steps<'a> {
    segment: u32,
    /// Number of puts in the segment before the next step.
    puts: u32,
    bytes: &'a [u8],
}

impl<'a> Iterator for Steps<'a> {
    type Item = Option<Step<'a>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.bytes.is_empty() {
            return None;
        }
        let step = self.step();
        if step.is_none() {
            self.bytes = &[];
        }
        Some(step)
    }
}

impl<'a> Steps<'a> {
    /// The first steps of a segment, or all of them.
    pub(super) fn of(segment: u32, bytes: &'a [u8]) -> Self {
        Self {
            segment,
            puts: 0,
            bytes,
        }
    }

    /// The same steps, behind this number of puts in their segment.
    pub(super) fn after(self, puts: u32) -> Self {
        Self { puts, ..self }
    }

    /// The puts among the steps.
    pub(super) fn puts(self) -> impl Iterator<Item = (&'a str, &'a [u8], Extent)> {
        self.filter_map(|step| match step? {
            Step::Put { family, key, value } => Some((family, key, value)),
            _ => None,
        })
    }

    /// The offsets of the values that are damaged in `segment`, all bytes of their file.
    pub(super) fn damaged_in(self, segment: &[u8]) -> impl Iterator<Item = u32> {
        let values = self.puts().map(|(.., value)| value);
        let damaged = values.filter(|value| value.within(0, segment).is_none());
        damaged.map(|value| value.at.offset)
    }

    fn step(&mut self) -> Option<Step<'a>> {
        let first = self.take(1)?[0];
        let (kind, encoding, family) = match first {
            MARK => {
                let segment = self.number()?;
                let offset = self.number()?;
                let synced = Position { segment, offset };
                let oldest = self.number()?;
                return Some(Step::Mark { synced, oldest });
            }
            END => return Some(Step::End),
            LOSS => return Some(Step::Loss),
            MANIFEST => return self.counted(Encoding::Long).map(Step::Manifest),
            ..0x10 => (first, Encoding::Long, NAMED),
            _ => (first >> 4, Encoding::Short, first & NAMED),
        };

        let family = if family == NAMED {
            let length = self.take(1)?[0];
            std::str::from_utf8(self.take(length.into())?).ok()?
        } else {
            FAMILIES.get(usize::from(family))?
        };

        let key = self.counted(encoding)?;
        let (offset, length, checksum) = match (kind, encoding) {
            (DELETE, _) => return Some(Step::Delete { family, key }),
            (DELETE_RANGE, _) => {
                let start = key;
                let end = self.counted(encoding)?;
                return Some(Step::DeleteRange { family, start, end });
            }
            (PUT, Encoding::Long) => (self.number()?, self.number()?, self.number()?),
            (PUT, Encoding::Short) => match self.length(encoding)? {
                0 => (0, 0, 0),
                length => (self.number()?, length, self.number()?),
            },
            (LOST, _) => (0, 0, self.number()?),
            _ => return None,
        };

        if family == FORMAT_FAMILY {
            return Some(Step::Format);
        }
        let segment = self.segment;
        let nth = self.puts;
        self.puts += 1;
        let value = Extent {
            at: Position { segment, offset },
            length,
            checksum,
            nth,
        };
        Some(Step::Put { family, key, value })
    }

    fn counted(&mut self, encoding: Encoding) -> Option<&'a [u8]> {
        let length = self.length(encoding)?;
        self.take(length as usize)
    }

    fn length(&mut self, encoding: Encoding) -> Option<u32> {
        if encoding == Encoding::Long {
            return self.number();
        }
        let mut length = 0;
        for shift in (0..32).step_by(7) {
            let byte = self.take(1)?[0];
            length |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(length);
            }
        }
        None
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(*self.take(4)?.first_chunk()?))
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(length)?;
        self.bytes = rest;
        Some(taken)
    }
}
