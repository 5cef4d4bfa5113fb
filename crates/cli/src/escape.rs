//! Escapes control characters, so that text from files, keys and servers cannot command a terminal
//! or pass for a line of this program.

use std::io::{self, Write};

/// Returns the text on one line, without any control character.
pub(crate) fn line(text: &str) -> String {
    except(text, |_| false)
}

/// Like [`line()`], but keeps line breaks and tabs, and if wanted the colours of this program.
pub(crate) fn page(text: &str, keeps_colours: bool) -> String {
    except(text, |rest| {
        rest.starts_with(['\n', '\t'])
            || rest.starts_with("\r\n")
            || (keeps_colours && starts_with_colour(rest))
    })
}

/// Returns equal JSON without the control characters that JSON allows in strings: DEL and C1.
pub(crate) fn json(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\u{7f}'..='\u{9f}' => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
    escaped
}

/// Applies [`json()`] to all that is written. No write may end within a character.
pub(crate) struct Json<W>(pub(crate) W);

impl<W: Write> Write for Json<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let escaped = json(&String::from_utf8_lossy(bytes));
        self.0.write_all(escaped.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes each control character, unless `keeps` accepts the text that begins with it.
fn except(text: &str, keeps: impl Fn(&str) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        if letter.is_control() && !keeps(&text[at..]) {
            escaped.extend(letter.escape_default());
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Returns whether text begins with one of the ANSI colour codes that this program prints.
fn starts_with_colour(text: &str) -> bool {
    const OF_LINES: [&str; 5] = ["0m", "31m", "32m", "33m", "90m"];
    const OF_CELLS: [&str; 6] = ["m", "39m", "38;5;8m", "38;5;9m", "38;5;10m", "38;5;11m"];

    let mut colours = OF_LINES.iter().chain(&OF_CELLS);
    text.strip_prefix("\x1b[")
        .is_some_and(|rest| colours.any(|colour| rest.starts_with(colour)))
}

#[cfg(test)]
mod tests {
    use dynamokv_rows::{Format, Options, Reader, Record, Value, Writer};

    use super::*;
    use crate::output::{Ink, Tone, lines};

    #[test]
    fn an_escaped_export_has_the_same_records_and_no_control_characters() {
        let mut record = Record::default();
        record.key = "\u{9b}2J\x7f\x1b".into();
        record.values = vec![Value::default()];
        record.values[0].bytes = "€\u{85}".repeat(20_000).into();

        for format in [Format::JsonLines, Format::Csv] {
            let mut writer = Writer::new(Json(Vec::new()), format).unwrap();
            writer.write(&record).unwrap();
            let text = String::from_utf8(writer.finish().unwrap().0).unwrap();
            assert!(!text.lines().any(|line| line.contains(char::is_control)));

            let mut rows = Reader::new(text.as_bytes(), &Options::default()).unwrap();
            let read = rows.next().unwrap().unwrap().record.unwrap();
            assert_eq!(read.key, record.key);
            assert_eq!(read.values[0].bytes, record.values[0].bytes);
        }
    }

    #[test]
    fn a_page_keeps_the_own_colours_and_no_other_sequence() {
        let ink = Ink { colours: true };
        for tone in [Tone::Good, Tone::Warn, Tone::Bad, Tone::Dim] {
            let mut table = ink.grid();
            table.add_row([ink.cell(tone, "a")]);
            let text = lines(table) + &ink.paint(tone, "b");

            assert_eq!(page(&text, true), text);
            assert!(!page(&text, false).contains('\x1b'));
        }
        assert_eq!(page("\x1b[8m\r\u{9b}", true), r"\u{1b}[8m\r\u{9b}");
    }
}
