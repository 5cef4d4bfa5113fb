//! Prints results: tables for people, and JSON for programs.
//!
//! A [`View`] is a result that can be printed in both ways. A [`Tone`] is the meaning of a colour,
//! such as a warning, and [`Ink`] applies it if colours are on.

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use comfy_table::{Cell, Color, Table, presets};
use indicatif::ProgressDrawTarget;
use serde::Serialize;
use tokio::io::AsyncBufReadExt;

use crate::error::Error;
use crate::escape;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Tables and text
    #[default]
    Table,
    /// One JSON document; see docs/reference/cli.md#json-output
    Json,
}

/// When to use colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Colours {
    /// On a terminal, unless NO_COLOR is set
    #[default]
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// A result that can be printed. Its serialization is the documented JSON shape.
pub(crate) trait View: Serialize {
    /// Returns the text for people. It ends with a line break.
    fn human(&self, ink: Ink) -> String;
}

/// What a colour expresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// As expected.
    Good,
    /// Worth attention.
    Warn,
    /// An error.
    Bad,
    /// Less important.
    Dim,
    /// No colour.
    Plain,
}

/// Whether to use colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ink {
    pub(crate) colours: bool,
}

impl Ink {
    #[cfg(test)]
    pub(crate) const NONE: Self = Self { colours: false };

    /// Colours a line, and escapes its control characters.
    pub(crate) fn paint(self, tone: Tone, text: &str) -> String {
        let text = escape::line(text);
        let Some(colour) = tone.ansi().filter(|_| self.colours) else {
            return text;
        };
        let style = anstyle::Style::new().fg_color(Some(colour.into()));
        format!("{style}{text}{style:#}")
    }

    /// Creates a table with these columns.
    pub(crate) fn table(self, columns: &[&str]) -> Table {
        let mut table = self.grid();
        table.set_header(columns.iter().map(|name| self.cell(Tone::Dim, name)));
        table
    }

    /// Creates a table without a header.
    pub(crate) fn grid(self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        if self.colours {
            // Padding stays plain, so that lines can be trimmed.
            table.enforce_styling().style_text_only();
        } else {
            table.force_no_tty();
        }
        table
    }

    /// Creates a coloured cell, and escapes its control characters.
    pub(crate) fn cell(self, tone: Tone, text: impl ToString) -> Cell {
        let cell = Cell::new(escape::line(&text.to_string()));
        match tone {
            Tone::Plain => cell,
            Tone::Good => cell.fg(Color::Green),
            Tone::Warn => cell.fg(Color::Yellow),
            Tone::Bad => cell.fg(Color::Red),
            Tone::Dim => cell.fg(Color::DarkGrey),
        }
    }
}

impl Tone {
    /// Returns [`Warn`](Self::Warn) under a condition, and otherwise no colour.
    pub(crate) fn warn_if(condition: bool) -> Self {
        if condition { Self::Warn } else { Self::Plain }
    }

    fn ansi(self) -> Option<anstyle::AnsiColor> {
        match self {
            Self::Plain => None,
            Self::Good => Some(anstyle::AnsiColor::Green),
            Self::Warn => Some(anstyle::AnsiColor::Yellow),
            Self::Bad => Some(anstyle::AnsiColor::Red),
            Self::Dim => Some(anstyle::AnsiColor::BrightBlack),
        }
    }
}

/// Returns the lines of a table without trailing blanks.
pub(crate) fn lines(mut table: Table) -> String {
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let mut text = String::new();
    for line in table.lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Standard output and standard error, with the output options.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Screen {
    pub(crate) format: Format,
    /// The colours of standard output.
    pub(crate) ink: Ink,
    /// The colours of standard error.
    pub(crate) error_ink: Ink,
    /// Whether a person can answer questions.
    pub(crate) interactive: bool,
}

impl Default for Screen {
    fn default() -> Self {
        Self::new(Format::default(), Colours::default())
    }
}

impl Screen {
    pub(crate) fn new(format: Format, colours: Colours) -> Self {
        let ink = |automatic: anstream::ColorChoice| Ink {
            colours: match colours {
                Colours::Always => true,
                Colours::Never => false,
                Colours::Auto => automatic != anstream::ColorChoice::Never,
            },
        };
        Self {
            format,
            ink: ink(anstream::AutoStream::choice(&io::stdout())),
            error_ink: ink(anstream::AutoStream::choice(&io::stderr())),
            interactive: io::stdin().is_terminal() && io::stderr().is_terminal(),
        }
    }

    /// Prints a view.
    pub(crate) fn show(&self, view: &impl View) -> io::Result<()> {
        let text = self.text(view)?;
        self.write(text.as_bytes())
    }

    /// Prints one of a series of views. Its JSON takes one line.
    pub(crate) fn show_in_series(&self, view: &impl View) -> io::Result<()> {
        if self.format == Format::Table {
            return self.show(view);
        }

        let line = escape::json(&serde_json::to_string(view)?) + "\n";
        self.write(line.as_bytes())
    }

    /// Prints a line of less importance that is no part of the result.
    pub(crate) fn remark(&self, line: &str) {
        print_escaped(&self.error_ink.paint(Tone::Dim, line));
    }

    /// Prints an error, and what to do about it.
    pub(crate) fn report(&self, error: &Error) {
        if self.format == Format::Json
            && let Ok(text) = json(&error.shape())
        {
            return print_escaped(text.trim_end());
        }

        let print = |tone, label, text: &str| {
            let label = self.error_ink.paint(tone, label);
            print_escaped(&format!("{label} {}", escape::line(text)));
        };
        print(Tone::Bad, "error:", &error.to_string());
        print(Tone::Dim, "try:", error.advice());
    }

    /// Writes bytes unchanged.
    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        out.flush()
    }

    /// Returns a view in the selected format.
    pub(crate) fn text(&self, view: &impl View) -> io::Result<String> {
        Ok(match self.format {
            Format::Table => escape::page(&view.human(self.ink), self.ink.colours),
            Format::Json => json(view)?,
        })
    }

    /// Returns where progress bars are drawn.
    pub(crate) fn progress_target(&self) -> ProgressDrawTarget {
        if self.interactive {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        }
    }
}

/// Prints a line that is no part of the result, and escapes its control characters.
pub(crate) fn note(line: &str) {
    print_escaped(&escape::line(line));
}

/// Prints text that is escaped already to standard error. A closed stream must not fail the
/// command.
fn print_escaped(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Where standard output goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Terminal,
    File,
    /// A pipe, a socket or a device.
    Stream,
}

impl Destination {
    pub(crate) fn of_output() -> Self {
        if io::stdout().is_terminal() {
            Self::Terminal
        } else if std::fs::metadata("/dev/stdout").is_ok_and(|output| output.is_file()) {
            Self::File
        } else {
            Self::Stream
        }
    }
}

/// Returns JSON that ends with a line break.
pub(crate) fn json(view: &impl Serialize) -> io::Result<String> {
    Ok(escape::json(&serde_json::to_string_pretty(view)?) + "\n")
}

/// Prints a line to standard output. It ignores errors, since a closed output must not stop a node.
pub(crate) fn print_line(line: &str) {
    let _ = writeln!(io::stdout(), "{}", escape::page(line, false));
}

/// Asks on the terminal for a confirmation.
///
/// # Errors
/// [`Error::Unconfirmed`] if the answer is not yes, or there is no terminal.
pub(crate) async fn ask(question: &str, screen: &Screen) -> Result<(), Error> {
    if screen.format == Format::Json || !screen.interactive {
        return Err(Error::Unconfirmed);
    }
    let question = escape::page(question, screen.error_ink.colours);
    write!(io::stderr(), "{question} [y/N] ").map_err(Error::io("standard error"))?;
    let mut line = String::new();
    let mut input = tokio::io::BufReader::new(tokio::io::stdin());
    let read = input.read_line(&mut line).await;
    read.map_err(Error::io("standard input"))?;
    match line.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Error::Unconfirmed),
    }
}
