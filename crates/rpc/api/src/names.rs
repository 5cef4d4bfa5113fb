//! Replaces the ids of nodes by their names, in messages that people read.

use std::collections::BTreeMap;

use dynamokv_ring::NodeId;

/// The names that can stand for the ids of nodes in a message.
///
/// A node keeps its id if another one has the same name, or if its name is not one word that a
/// shell takes unquoted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeNames(BTreeMap<NodeId, String>);

impl NodeNames {
    /// Creates the table from the id and the name of each node, and whether it has left the
    /// cluster. A node that has left yields its name to any other. O(nodes log nodes).
    pub fn new<'a>(nodes: impl IntoIterator<Item = (NodeId, &'a str, bool)>) -> Self {
        let mut bearers: BTreeMap<&str, (Vec<NodeId>, Vec<NodeId>)> = BTreeMap::new();
        for (id, name, has_left) in nodes.into_iter().filter(|(_, name, _)| is_word(name)) {
            let (present, left) = bearers.entry(name).or_default();
            if has_left { left } else { present }.push(id);
        }
        let unique = bearers.into_iter().filter_map(|(name, (present, left))| {
            match (present.as_slice(), left.as_slice()) {
                ([id], _) | ([], [id]) => Some((*id, name.to_owned())),
                _ => None,
            }
        });
        Self(unique.collect())
    }

    /// Returns the name of a node, or else its id.
    pub fn of(&self, node: NodeId) -> String {
        let name = self.0.get(&node);
        name.map_or_else(|| node.to_string(), String::clone)
    }

    /// Returns the nodes that have a name, ascending by id.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.0.iter().map(|(id, name)| (*id, name.as_str()))
    }

    /// Returns the text with names in place of ids. The crates that write most messages know only
    /// ids. O(length).
    pub fn in_text(&self, text: &str) -> String {
        // An id is a run of exactly 16 hexadecimal digits.
        let is_gap = |letter: char| !letter.is_ascii_hexdigit();
        let mut named = String::with_capacity(text.len());
        for piece in text.split_inclusive(is_gap) {
            let digits = piece.trim_end_matches(is_gap);
            let id = (digits.len() == ID_DIGITS).then(|| digits.parse().ok());
            let name = id.flatten().and_then(|id| self.0.get(&id));
            named.push_str(name.map_or(digits, String::as_str));
            named.push_str(&piece[digits.len()..]);
        }
        named
    }
}

const ID_DIGITS: usize = 16;

fn is_word(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-:/@+".contains(letter);
    name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unique_word_stands_for_an_id() {
        let nodes = [
            ("n1", false, true),
            ("twin", false, false),
            ("twin", false, false),
            ("replaced", true, false),
            ("replaced", false, true),
            ("gone", true, true),
            ("two words", false, false),
            ("", false, false),
        ];
        let nodes = || (0..).map(NodeId).zip(nodes);
        let names = NodeNames::new(nodes().map(|(id, (name, left, _))| (id, name, left)));
        for (id, (name, _, is_used)) in nodes() {
            let expected = if is_used { name } else { &id.to_string() };
            assert_eq!(names.of(id), expected);
        }
    }

    #[test]
    fn only_whole_ids_are_replaced() {
        let id = NodeId(0xa1);
        let other = NodeId(0xa2);
        let names = NodeNames::new([(id, "n1", false)]);
        let text = format!("{id}é4/{id}.1@2, {other} 0{id} a1 \x1b[0m{id}");
        let expected = format!("n1é4/n1.1@2, {other} 0{id} a1 \x1b[0mn1");
        assert_eq!(names.in_text(&text), expected);
    }
}
