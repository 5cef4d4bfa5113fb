//! Parses settings in the forms that people and programs write.

/// Returns a value without surrounding blanks, line ends and quotes. `docker --env-file` keeps the
/// quotes of a line.
pub fn bare(text: &str) -> &str {
    let text = text.trim();
    let quoted = QUOTES.iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(*open)?.strip_suffix(*close)?;
        // With further quotes inside, the text is a list of quoted values, and stays as it is.
        (!inner.contains([*open, *close])).then_some(inner)
    });
    quoted.unwrap_or(text).trim()
}

/// Returns the values of a list. They are separated by commas, each is [bare], and square brackets
/// are optional.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let text = bare(text);
    let inner = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    let items = inner.unwrap_or(text).split(',').map(bare);
    items.filter(|item| !item.is_empty())
}

/// Decodes a file.
///
/// # Errors
/// A description of the encoding if it is not UTF-8.
#[cfg(feature = "clap")]
pub(crate) fn decode(bytes: Vec<u8>) -> Result<String, String> {
    // In UTF-16, each ASCII character has a zero byte.
    if bytes.contains(&0) {
        return Err("the file is UTF-16: save it as UTF-8".to_owned());
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
        format!("line {line} is not UTF-8: save the file as UTF-8")
    })
}

const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Joins the wrapped lines of a doc comment.
pub(crate) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_and_quotes_around_a_value_are_removed() {
        for text in ["a b", " a b\r", "\"a b\"\r\n", "' a b '", "“a b”"] {
            assert_eq!(bare(text), "a b", "{text:?}");
        }
        for text in ["\"a", "a'", "\"a\" \"b\"", "it's"] {
            assert_eq!(bare(text), text);
        }
        assert_eq!(bare("\" \""), "");
    }

    #[test]
    fn lists_may_have_blanks_quotes_and_brackets() {
        for text in [
            "a:1,b:2",
            " a:1, b:2 ,\r",
            "\"a:1, b:2\"",
            "\"a:1\",\"b:2\"",
            "[\"a:1\", 'b:2']",
        ] {
            assert_eq!(items(text).collect::<Vec<_>>(), ["a:1", "b:2"], "{text:?}");
        }
        assert_eq!(items("[::1]:7070").collect::<Vec<_>>(), ["[::1]:7070"]);
        assert_eq!(items("\"\"").count(), 0);
    }

    #[test]
    #[cfg(feature = "clap")]
    fn other_encodings_are_reported() {
        assert_eq!(decode(b"a = 1".to_vec()).as_deref(), Ok("a = 1"));
        let utf16 = "a = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(decode(utf16).is_err_and(|error| error.contains("UTF-16")));
        let latin1 = decode(b"a = 1\nname = \"caf\xe9\"".to_vec());
        assert!(latin1.is_err_and(|error| error.contains("line 2 is not UTF-8")));
    }
}
