//! Ends the help of each command with its examples from `examples.txt`.

use std::fmt::Write as _;

use clap::Command;

/// Each example is a comment line and a command line. Empty lines separate the examples.
const EXAMPLES: &str = include_str!("examples.txt");

struct Example {
    comment: &'static str,
    line: &'static str,
}

/// Adds examples to all commands. A command with subcommands shows the examples of the visible ones.
pub(super) fn with_examples(program: Command) -> Command {
    let examples = examples();
    program.mut_subcommands(|command| add_examples(command, "dynamokv", &examples))
}

fn examples() -> Vec<Example> {
    EXAMPLES
        .split("\n\n")
        .filter_map(|paragraph| paragraph.trim_end().split_once('\n'))
        .map(|(comment, line)| Example { comment, line })
        .collect()
}

fn add_examples(command: Command, parent: &str, examples: &[Example]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let header = command.get_styles().get_header();

    let is_of_hidden = |line| {
        let mut hidden = command
            .get_subcommands()
            .filter(|inner| inner.is_hide_set());
        hidden.any(|inner| starts_with_words(line, &format!("{path} {}", inner.get_name())))
    };

    let mut text = match command.get_after_help() {
        Some(remark) => format!("{remark}\n\n"),
        None => String::new(),
    };
    let _ = write!(text, "{header}Examples:{header:#}");
    for Example { comment, line } in examples {
        if starts_with_words(line, &path) && !is_of_hidden(line) {
            let _ = writeln!(text, "\n  {comment}\n  {line}");
        }
    }

    command
        .after_help(text)
        .mut_subcommands(|inner| add_examples(inner, &path, examples))
}

/// Compares whole words, so that `set` does not get the examples of `settings`.
fn starts_with_words(line: &str, words: &str) -> bool {
    line.strip_prefix(words)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::lookup::levels;
    use crate::args::parse::command_line;

    /// Parses an example, and returns the names of the program, the command and its subcommand.
    fn parsed_path(program: &mut Command, line: &str) -> Vec<String> {
        let words = line.split_whitespace().take_while(|word| *word != ">");
        let matches = program
            .try_get_matches_from_mut(words)
            .unwrap_or_else(|error| panic!("{line}: {error}"));

        levels(program, &matches)
            .iter()
            .map(|(command, _)| command.get_name().to_owned())
            .collect()
    }

    fn check_help(program: &mut Command, command: &Command, parent: &[String]) {
        let mut path = parent.to_vec();
        path.push(command.get_name().to_owned());

        // At this width, a command line that is too long wraps, and so fails the test.
        let help = command.clone().term_width(80).render_help().to_string();
        let (_, section) = help.split_once("Examples:").unwrap();
        let lines: Vec<&str> = section
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();

        assert!(!lines.is_empty(), "{path:?} has no example");
        for line in lines {
            assert!(parsed_path(program, line).starts_with(&path), "{line}");
        }
        for inner in command.get_subcommands() {
            check_help(program, inner, &path);
        }
    }

    #[test]
    fn the_help_of_each_command_has_examples_that_parse_as_that_command() {
        let mut program = command_line();
        for command in command_line().get_subcommands() {
            check_help(&mut program, command, &["dynamokv".to_owned()]);
        }
    }

    #[test]
    fn each_example_in_the_file_belongs_to_a_command() {
        assert_eq!(examples().len(), EXAMPLES.split("\n\n").count());

        let mut program = command_line();
        for Example { comment, line } in examples() {
            let path = parsed_path(&mut program, line).join(" ");
            assert!(comment.starts_with("# "), "{comment}");
            assert!(starts_with_words(line, &path), "{line}");
        }
    }
}
