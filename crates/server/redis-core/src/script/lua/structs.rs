//! The Lua library `struct` of Redis scripts, which packs numbers and strings in binary layouts. A
//! format such as `>I2s` has a letter for each field.
//!
//! Its work is *charged*: estimated nanoseconds count against the limit of the script.

use mlua::{Lua, MultiValue, Result, Value};

use super::args::{Args, as_number};
use super::errors::{raise, refuse};
use super::library::function;
use super::session::{self, append, charge};

/// Returns the function of `struct` that has this name, or nil.
pub(super) fn member(lua: &Lua, name: &str) -> Result<Value> {
    match name {
        "pack" => function(lua, pack),
        "unpack" => function(lua, unpack),
        "size" => function(lua, size),
        _ => Ok(Value::Nil),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A size of 0 packs a whole string, and unpacks as many bytes as the previous number says.
    Chars,
    ZeroTerminated,
}

struct Field {
    kind: Kind,
    size: usize,
    alignment: usize,
    is_big_endian: bool,
}

impl Field {
    fn start(&self, offset: usize) -> usize {
        offset.next_multiple_of(self.alignment)
    }
}

/// Reads the format in the first argument.
fn fields(args: &Args) -> Result<Vec<Field>> {
    let format = args.string(1)?.as_bytes();
    charge(args.lua, 100 * format.len())?;

    let mut letters = format.iter().copied().peekable();
    let mut fields = Vec::new();
    let mut alignment_max = 1;
    let mut is_big_endian = false;
    while let Some(letter) = letters.next() {
        let mut count_or = |default| {
            let digits = std::iter::from_fn(|| letters.next_if(u8::is_ascii_digit));
            let count = digits.map(|digit| u32::from(digit - b'0'));
            count
                .reduce(|all, digit| all.saturating_mul(10).saturating_add(digit))
                .unwrap_or(default) as usize
        };

        let integer = if letter.is_ascii_lowercase() {
            Kind::Signed
        } else {
            Kind::Unsigned
        };
        let (kind, size) = match letter {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match count_or(4) {
                size @ 1..=8 => (integer, size),
                size => {
                    return Err(refuse(
                        args.lua,
                        format!("integral size {size} is not between 1 and 8"),
                    ));
                }
            },
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Float, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Chars, count_or(1)),
            b's' => (Kind::ZeroTerminated, 0),
            _ => {
                // These letters are no fields: they set the byte order and alignment of the
                // following ones.
                match letter {
                    b'<' | b'>' => is_big_endian = letter == b'>',
                    b'!' => alignment_max = count_or(8),
                    b' ' => {}
                    _ => {
                        return Err(args.bad(
                            1,
                            &format!("invalid format option '{}'", char::from(letter)),
                        ));
                    }
                }
                continue;
            }
        };

        let alignment = if kind == Kind::Chars {
            1
        } else {
            size.min(alignment_max).max(1)
        };
        session::reserve(args.lua, &mut fields, 1)?;
        fields.push(Field {
            kind,
            size,
            alignment,
            is_big_endian,
        });
    }

    Ok(fields)
}

fn size(args: Args) -> Result<MultiValue> {
    let end = fields(&args)?
        .iter()
        .try_fold(0, |offset, field| match field.size {
            0 => Err(args.bad(1, "options 'c0' - 's' have undefined sizes")),
            size => Ok(field.start(offset) + size),
        });
    args.give(end?)
}

fn pack(args: Args) -> Result<MultiValue> {
    let mut out = Vec::new();
    let mut position = 1;
    for field in fields(&args)? {
        // Padding and number take at most 8 bytes each.
        session::reserve(args.lua, &mut out, 16)?;
        out.resize(field.start(out.len()), 0);
        // Padding takes no argument.
        position += usize::from(field.kind != Kind::Padding);

        let bits = match field.kind {
            Kind::Padding => 0,
            Kind::Float if field.size == 4 => (args.number(position)? as f32).to_bits().into(),
            Kind::Float => args.number(position)?.to_bits(),
            Kind::Signed | Kind::Unsigned => args.number(position)? as i128 as u64,
            Kind::Chars | Kind::ZeroTerminated => {
                let text = args.string(position)?.as_bytes();
                let part = if field.size == 0 {
                    Some(&*text)
                } else {
                    text.get(..field.size)
                };
                append(
                    args.lua,
                    &mut out,
                    part.ok_or_else(|| args.bad(position + 1, "string too short"))?,
                )?;
                if field.kind == Kind::ZeroTerminated {
                    append(args.lua, &mut out, &[0])?;
                }
                continue;
            }
        };

        match field.is_big_endian {
            true => out.extend(&bits.to_be_bytes()[8 - field.size..]),
            false => out.extend(&bits.to_le_bytes()[..field.size]),
        }
    }

    args.give(session::string(args.lua, &out)?)
}

fn unpack(args: Args) -> Result<MultiValue> {
    let lua = args.lua;
    let data = args.string(2)?.as_bytes();
    let offset = usize::try_from(args.integer_or(3, 1)?.saturating_sub(1));
    let mut offset = offset.map_err(|_| args.bad(3, "offset must be 1 or greater"))?;
    let too_short = || args.bad(2, "data string too short");

    let mut values = MultiValue::new();
    for field in fields(&args)? {
        offset = field.start(offset);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let size = match (field.kind, field.size) {
            (Kind::ZeroTerminated, _) => {
                let end = rest.iter().position(|&byte| byte == 0);
                end.ok_or_else(|| raise(lua, "unfinished string in data"))?
            }
            (Kind::Chars, 0) => {
                let size = values.pop_back().as_ref().and_then(as_number);
                size.ok_or_else(|| raise(lua, "format 'c0' needs a previous size"))? as usize
            }
            (_, size) => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset += size + usize::from(field.kind == Kind::ZeroTerminated);

        let shift_in = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = || match field.is_big_endian {
            true => bytes.iter().fold(0, shift_in),
            false => bytes.iter().rfold(0, shift_in),
        };
        args.expect_results(values.len() + 1)?;
        values.push_back(match field.kind {
            Kind::Padding => continue,
            Kind::Chars | Kind::ZeroTerminated => Value::String(session::string(lua, bytes)?),
            Kind::Float if size == 4 => Value::Number(f32::from_bits(bits() as u32).into()),
            Kind::Float => Value::Number(f64::from_bits(bits())),
            Kind::Unsigned => Value::Number(bits() as f64),
            Kind::Signed => {
                // Shifting up and back extends the sign.
                let unused = 64 - 8 * size;
                Value::Number(((bits() << unused).cast_signed() >> unused) as f64)
            }
        });
    }

    // The last result is the position after the data, counted from 1.
    values.push_back(lua.pack(offset + 1)?);
    Ok(values)
}
