//! Implements `cjson.decode` for Redis scripts: a recursive descent parser from JSON to Lua values,
//! with the messages of that library.
//!
//! It *charges* its work, in estimated nanoseconds, and *holds* the memory of its buffers. Both
//! count against the limits of the script.

use mlua::{Error, Lua, Result, Table, Value};

use super::Settings;
use crate::script::lua::errors::raise;
use crate::script::lua::session::{self, charge};

pub(super) fn decode(lua: &Lua, text: &[u8]) -> Result<Value> {
    charge(lua, 5 * text.len())?;
    // The buffer of a string doubles as it grows.
    session::hold(lua, 2 * text.len())?;

    let depth_max = Settings::of(lua).decode_depth_max;
    let mut decoder = Decoder {
        lua,
        text,
        start: 0,
        at: 0,
        depth_max,
    };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

enum Token {
    /// A bracket, a brace, a comma or a colon.
    Mark(u8),
    Scalar(Value),
    Invalid(&'static str),
    End,
}

struct Decoder<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    /// The offset of the last token, or of what made it invalid.
    start: usize,
    at: usize,
    depth_max: usize,
}

impl Decoder<'_> {
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        match first {
            Token::Scalar(value) => Ok(value),
            Token::Mark(b'[' | b'{') if depth == self.depth_max => Err(self.too_deep()),
            Token::Mark(b'[') => self.table(b']', depth + 1).map(Value::Table),
            Token::Mark(b'{') => self.table(b'}', depth + 1).map(Value::Table),
            other => Err(self.unexpected("value", &other)),
        }
    }

    /// Reads an array or an object, from after its opening mark up to `close`.
    fn table(&mut self, close: u8, depth: usize) -> Result<Table> {
        let table = self.lua.create_table()?;
        let is_array = close == b']';
        let mut token = self.token()?;
        if matches!(token, Token::Mark(mark) if mark == close) {
            return Ok(table);
        }
        for index in 1.. {
            let mut name = Value::Integer(index);
            if !is_array {
                name = self.name(token)?;
                token = self.token()?;
            }
            table.raw_set(name, self.value(token, depth)?)?;
            token = match self.token()? {
                Token::Mark(b',') => self.token()?,
                Token::Mark(mark) if mark == close => break,
                other if is_array => return Err(self.unexpected("comma or array end", &other)),
                other => return Err(self.unexpected("comma or object end", &other)),
            };
        }
        Ok(table)
    }

    /// Reads the key of an object's entry, and the colon after it.
    fn name(&mut self, token: Token) -> Result<Value> {
        let Token::Scalar(name @ Value::String(_)) = token else {
            return Err(self.unexpected("object key string", &token));
        };
        match self.token()? {
            Token::Mark(b':') => Ok(name),
            other => Err(self.unexpected("colon", &other)),
        }
    }

    fn token(&mut self) -> Result<Token> {
        charge(self.lua, 100)?;
        self.start = self.text.len() - self.text[self.at..].trim_ascii_start().len();
        self.at = self.start;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [mark @ (b'[' | b']' | b'{' | b'}' | b',' | b':'), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => match self.string() {
                Ok(bytes) => (
                    Token::Scalar(Value::String(session::string(self.lua, &bytes)?)),
                    1,
                ),
                Err(why) => {
                    self.start = self.at;
                    (Token::Invalid(why), 0)
                }
            },
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ => number(rest),
        };
        self.at += length;
        Ok(token)
    }

    /// Reads from the opening quote up to the closing one.
    fn string(&mut self) -> std::result::Result<Vec<u8>, &'static str> {
        let mut bytes = Vec::new();
        self.at += 1;
        loop {
            self.at += match &self.text[self.at..] {
                [] | [0, ..] => return Err("unexpected end of string"),
                [b'"', ..] => return Ok(bytes),
                rest @ [b'\\', b'u', ..] => {
                    let character = unicode(rest).ok_or("invalid unicode escape code")?;
                    bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    6 * character.len_utf16()
                }
                [b'\\', rest @ ..] => {
                    let index = b"\"\\/bfnrt"
                        .iter()
                        .position(|letter| Some(letter) == rest.first());
                    bytes.push(b"\"\\/\x08\x0c\n\r\t"[index.ok_or("invalid escape code")?]);
                    2
                }
                [byte, ..] => {
                    bytes.push(*byte);
                    1
                }
            };
        }
    }

    fn too_deep(&self) -> Error {
        let depth = self.depth_max + 1;
        let at = self.at;
        super::too_deep(
            self.lua,
            self.depth_max,
            format!("Found too many nested data structures ({depth}) at character {at}"),
        )
    }

    fn unexpected(&self, expected: &str, token: &Token) -> Error {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(why) => why,
            Token::End => "T_END",
        };
        let at = self.start + 1;
        raise(
            self.lua,
            format!("Expected {expected} but found {found} at character {at}"),
        )
    }
}

/// Reads a number, which may be `inf` or `nan`, and returns it with its length.
fn number(text: &[u8]) -> (Token, usize) {
    let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
    let length = text.iter().take_while(is_part).count();
    let number = str::from_utf8(&text[..length])
        .ok()
        .and_then(|word| word.parse().ok());
    match (number, text) {
        (Some(number), _) => (Token::Scalar(Value::Number(number)), length),
        (None, [b'-' | b'+' | b'0'..=b'9', ..]) => (Token::Invalid("invalid number"), 0),
        (None, _) => (Token::Invalid("invalid token"), 0),
    }
}

/// Reads one escape such as `\u00e9`, or the two of a surrogate pair.
fn unicode(text: &[u8]) -> Option<char> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        u16::from_str_radix(str::from_utf8(escape.strip_prefix(b"\\u")?).ok()?, 16).ok()
    });
    char::decode_utf16(units).next()?.ok()
}
