//! The output of `dynamokv counter`, `set` and `map`.
//!
//! A field of a map has two *halves*, a number and a value. It normally uses one, but concurrent
//! writes can leave both.

use dynamokv_client::Element;
use serde::Serialize;

use super::{span, yes_no};
use crate::content::Content;
use crate::output::{Ink, View};

/// An answer with the key that it is about.
#[derive(Debug, Serialize)]
pub(crate) struct Answered {
    pub(crate) keyspace: String,
    pub(crate) key: Content,
    #[serde(flatten)]
    pub(crate) answer: Answer,
    pub(crate) degraded: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Number(i64),
    Size(u64),
    Contains(bool),
    /// Number of written members or fields that did not exist.
    Added(u64),
    /// Number of removed counters, members or fields that existed.
    Removed(u64),
    /// Time until the whole key expires; `None` if it does not.
    TtlMs(Option<u64>),
    Field(ShownElement),
    Members(Vec<ShownElement>),
    Fields(Vec<ShownElement>),
}

/// A member or a field.
#[derive(Debug, Serialize)]
pub(crate) struct ShownElement {
    name: Content,
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Content>,
    expires_ms: Option<u64>,
}

impl From<Element> for ShownElement {
    fn from(element: Element) -> Self {
        Self {
            name: Content::of(&element.name),
            number: element.number,
            value: element.bytes.as_deref().map(Content::of),
            expires_ms: element.expires_ms,
        }
    }
}

impl ShownElement {
    /// Returns a line for a member, and one each for the number and the value of a field.
    pub(crate) fn lines(&self) -> String {
        let name = self.name.as_key();
        if self.number.is_none() && self.value.is_none() {
            return name + "\n";
        }
        self.halves()
            .map(|half| format!("{name}  {half}\n"))
            .collect()
    }

    /// Returns whether concurrent writes have left a number beside other bytes.
    pub(crate) fn has_both_halves(&self) -> bool {
        self.halves().count() > 1
    }

    fn halves(&self) -> impl Iterator<Item = String> {
        let number = self.number.map(|number| number.to_string());
        // A number that was set comes with its digits as the value.
        let value = self.value.as_ref().map(Content::on_one_line);
        let value = value.filter(|value| Some(value) != number.as_ref());
        number.into_iter().chain(value)
    }
}

impl View for Answered {
    fn human(&self, _: Ink) -> String {
        match &self.answer {
            Answer::Number(number) => format!("{number}\n"),
            Answer::Size(size) => format!("{size}\n"),
            Answer::Contains(is_member) => format!("{}\n", yes_no(*is_member)),
            Answer::Added(count) => format!("written, {count} new\n"),
            Answer::Removed(count) => format!("{count} removed\n"),
            Answer::TtlMs(Some(ms)) => format!("expires in {}\n", span(*ms)),
            Answer::TtlMs(None) => "never expires\n".to_owned(),
            // As for `get`, a text keeps its line breaks.
            Answer::Field(ShownElement {
                number: None,
                value: Some(Content::Text(text)),
                ..
            }) => {
                format!("{}\n", text.strip_suffix('\n').unwrap_or(text))
            }
            Answer::Field(field) => field.halves().map(|half| half + "\n").collect(),
            Answer::Members(all) | Answer::Fields(all) => {
                all.iter().map(ShownElement::lines).collect()
            }
        }
    }
}

#[cfg(test)]
impl Answered {
    /// Returns each kind of answer, with a command that gives it.
    pub(super) fn examples() -> [(&'static str, Self); 9] {
        let element = |name: &[u8], number, value: Option<&[u8]>| ShownElement {
            name: Content::of(name),
            number,
            value: value.map(Content::of),
            expires_ms: None,
        };
        let milk = || element(b"milk", Some(2), None);
        let coupon = element(b"coupon", None, Some(b"SPRING"));
        let ada = element(b"ada", None, None);

        let of = |key: &[u8], answer| Self {
            keyspace: "default".to_owned(),
            key: Content::of(key),
            answer,
            degraded: false,
        };
        [
            ("counter add", of(b"likes", Answer::Number(42))),
            ("set add", of(b"online", Answer::Added(2))),
            ("set remove", of(b"online", Answer::Removed(1))),
            ("set contains", of(b"online", Answer::Contains(true))),
            ("set size", of(b"online", Answer::Size(1))),
            ("set members", of(b"online", Answer::Members(vec![ada]))),
            ("map ttl", of(b"cart:ada", Answer::TtlMs(Some(1_800_000)))),
            ("map get", of(b"cart:ada", Answer::Field(milk()))),
            (
                "map fields",
                of(b"cart:ada", Answer::Fields(vec![coupon, milk()])),
            ),
        ]
    }
}
