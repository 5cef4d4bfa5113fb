//! Keeps the names of keys out of the texts that every caller gets. A name may be a secret, as
//! that of a session is.
//!
//! Errors pass from node to node as text, so the text itself marks a name: `key "NAME"`. The errors
//! of the store have that form too.

/// Names a key in an error, in the form that [`redact`] removes.
pub(crate) use dynamokv_handoff::repair::node::KeyName;

const OPENING: &str = "key \"";

/// Returns the text with "a key" in place of each named key.
pub(crate) fn redact(mut text: &str) -> String {
    let mut redacted = String::new();
    while let Some((before, name)) = text.split_once(OPENING) {
        redacted.push_str(before);
        redacted.push_str("a key");
        text = after_closing_quote(name);
    }
    redacted + text
}

/// Returns nothing if the text was cut short before that quote.
fn after_closing_quote(text: &str) -> &str {
    let mut letters = text.chars();
    while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
        if letter == '\\' {
            letters.next();
        }
    }
    letters.as_str()
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::{Damage, Error, ObjectKey};
    use proptest::prelude::*;

    use super::*;

    /// Returns a text with every error that names the key.
    fn errors(key: &ObjectKey) -> String {
        let errors = [
            Error::Damaged {
                key: key.clone(),
                reason: Damage::Disk,
            },
            Error::TooManySiblings {
                key: key.clone(),
                count: 2,
                limit: 1,
            },
            Error::SiblingsTooLarge {
                key: key.clone(),
                bytes: 2,
                limit: 1,
            },
            Error::ContextTooLarge {
                key: key.clone(),
                entries: 2,
                limit: 1,
            },
            Error::InvalidObjectKey {
                bytes: key.encode(),
            },
        ];
        errors
            .map(|error| format!("{}: {error}", KeyName(key)))
            .join("; ")
    }

    proptest! {
        #[test]
        fn a_redacted_text_does_not_depend_on_the_key(name in r#"(key |["\\ aé\n]){1,80}"#) {
            let plain = ObjectKey::new("blog", "k").unwrap();
            let key = ObjectKey::new("shop", name.clone()).unwrap();
            let item = key.clone().with_sort(name).unwrap();

            for key in [key, item] {
                prop_assert_eq!(redact(&errors(&key)), redact(&errors(&plain)));
            }
        }
    }

    #[test]
    fn the_words_around_a_name_stay_and_half_a_name_goes() {
        assert_eq!(redact(r#"n2: key "shop/a": busy"#), "n2: a key: busy");
        assert_eq!(redact(r#"n2: key "shop/sess"#), "n2: a key");
    }
}
