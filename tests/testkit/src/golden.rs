//! Golden bytes of protobuf messages that have no `.proto` file.

use std::fmt::Debug;

use prost::Message;

/// Checks a message against a table with a line `BYTES = FIELD: VALUE` for each field.
///
/// The bytes are hexadecimal. They must decode to that value, and be encoded again. The value is
/// the start of its `Debug` text, without the names of structs. A field may be renamed, but the
/// bytes of a release never change.
#[track_caller]
pub fn check_fields<M: Message + Default + Debug>(table: &str) {
    for line in table.lines() {
        let (digits, field) = line.split_once(" = ").unwrap();
        let bytes = from_hex(digits);

        let message = M::decode(bytes.as_slice()).expect(line);
        let shown = without_struct_names(&format!("{message:?}"));
        assert!(shown.contains(&format!(" {field}")), "{line}\n{shown}");

        // Required fields are encoded beside this one.
        let encoded = message.encode_to_vec();
        let is_encoded = encoded.windows(bytes.len()).any(|part| part == bytes);
        assert!(is_encoded, "{line}\n{encoded:02x?}");
    }

    let empty = format!("{:#?}", M::default());
    let fields = empty
        .lines()
        .filter_map(|line| line.strip_prefix("    ")?.split_once(':'))
        .filter(|(name, _)| !name.starts_with(' '));
    for (name, _) in fields {
        assert!(table.contains(&format!("= {name}:")), "{name} has no line");
    }
}

/// Returns the bytes of hexadecimal digits, which white space may separate.
pub fn from_hex(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn without_struct_names(text: &str) -> String {
    let parts: Vec<&str> = text
        .split(" {")
        .map(|part| part.trim_end_matches(char::is_alphanumeric).trim_end())
        .collect();
    parts.join(" {").replace("( {", "({").replace("[ {", "[{")
}
