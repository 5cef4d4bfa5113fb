//! Formats a number with its noun, for messages.

use std::fmt::Display;

/// Returns `1 copy` or `2 copies`.
pub(crate) fn counted<N: Display + PartialEq + From<u8>>(
    count: N,
    one: &str,
    many: &str,
) -> String {
    let noun = if count == N::from(1_u8) { one } else { many };
    format!("{count} {noun}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [0_u64, 1, 2].map(|count| counted(count, "copy", "copies"));
        assert_eq!(texts, ["0 copies", "1 copy", "2 copies"]);
    }
}
