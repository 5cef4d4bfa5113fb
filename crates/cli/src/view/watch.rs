//! The output of `dynamokv watch`: one state of the watched key after each change.

use serde::Serialize;

use super::crdt::Answered;
use super::{Items, Read};
use crate::output::{Ink, Tone, View};

/// One state, with the JSON of the command that reads it once.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum State {
    Absent(Read),
    Values(Read),
    Items(Items),
    Number(Answered),
    Elements(Answered),
}

impl View for State {
    fn human(&self, ink: Ink) -> String {
        let page = match self {
            Self::Absent(_) => return ink.paint(Tone::Dim, "(no value)") + "\n",
            Self::Values(read) => return read.human(ink),
            Self::Number(number) => return number.human(ink),
            Self::Items(items) => items.human(ink),
            Self::Elements(elements) => elements.human(ink),
        };

        // An empty line ends each page.
        match page.is_empty() {
            true => ink.paint(Tone::Dim, "(empty)") + "\n\n",
            false => page + "\n",
        }
    }
}
