//! Selects the wording of advice: commands for an operator, or methods for a program that embeds
//! the node.

/// Who acts on the advice of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Audience {
    /// An operator, who has the command line.
    #[default]
    Operator,
    /// The program that embeds the node, which has the methods of `Node`.
    Host,
}
