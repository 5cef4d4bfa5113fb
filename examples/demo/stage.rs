//! The narrator: prints what happens, checks the claims, and counts them.

use std::fmt::{Debug, Display};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

/// A false claim.
#[derive(Debug)]
pub(crate) struct Failure {
    claim: String,
    expected: String,
    seen: String,
}

impl Failure {
    pub(crate) fn new(claim: impl Display, expected: impl Display, seen: impl Display) -> Self {
        Self {
            claim: claim.to_string(),
            expected: expected.to_string(),
            seen: seen.to_string(),
        }
    }
}

/// What [`Stage::until`] shows while a call fails that may succeed later.
impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        format!("not so: {} ({})", failure.claim, failure.seen)
    }
}

/// Prints the demo and checks it.
pub(crate) struct Stage {
    scenes: Vec<Scene>,
    step: bool,
    colours: bool,
}

struct Scene {
    title: &'static str,
    begun: Option<Instant>,
    took: Duration,
    checks: usize,
    verdict: Verdict,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    NotPlayed,
    Playing,
    Holds,
    Fails,
}

impl Stage {
    pub(crate) fn new(program: &[&'static str], step: bool) -> Self {
        let scene = |title: &&'static str| Scene {
            title,
            begun: None,
            took: Duration::ZERO,
            checks: 0,
            verdict: Verdict::NotPlayed,
        };
        let colours = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        Self {
            scenes: program.iter().map(scene).collect(),
            step,
            colours,
        }
    }

    pub(crate) fn prologue(&self, cast: &str) {
        self.line(&self.paint(Colour::Bold, "DynamoKV in six scenes"));
        self.block("", Colour::Plain, cast);
        self.block("", Colour::Plain, LEGEND);
    }

    /// Ends the previous scene, if any, and begins the next one.
    pub(crate) async fn begin(&mut self, title: &str, idea: &str) {
        self.end(Verdict::Holds);
        if self.step
            && self
                .scenes
                .first()
                .is_some_and(|first| first.title != title)
        {
            self.line("\nPress Enter for the next scene.");
            wait_for_enter().await;
        }
        if let Some(scene) = self.scenes.iter_mut().find(|scene| scene.title == title) {
            scene.begun = Some(Instant::now());
            scene.verdict = Verdict::Playing;
        }
        let at = self
            .scenes
            .iter()
            .position(|scene| scene.title == title)
            .unwrap_or_default();
        self.line("");
        self.line(&self.paint(Colour::Bold, &format!("{}. {title}", letter(at))));
        self.block("", Colour::Plain, idea);
        self.line("");
    }

    /// Prints an action.
    pub(crate) fn act(&self, text: impl Display) {
        self.block("do", Colour::Cyan, &text.to_string());
    }

    /// Prints an observation.
    pub(crate) fn see(&self, text: impl Display) {
        self.block("see", Colour::Plain, &text.to_string());
    }

    /// Prints the mechanism behind it.
    pub(crate) fn how(&self, text: impl Display) {
        self.block("how", Colour::Yellow, &text.to_string());
    }

    /// Checks that two values are equal.
    pub(crate) fn same<T: PartialEq + Debug>(
        &mut self,
        claim: impl Display,
        expected: T,
        seen: T,
    ) -> Result<(), Failure> {
        let holds = expected == seen;
        self.holds(
            claim,
            holds,
            format_args!("{expected:?}"),
            format_args!("{seen:?}"),
        )
    }

    /// Checks a claim. `expected` and `seen` are printed if it is false.
    pub(crate) fn holds(
        &mut self,
        claim: impl Display,
        holds: bool,
        expected: impl Display,
        seen: impl Display,
    ) -> Result<(), Failure> {
        if !holds {
            return Err(Failure::new(claim, expected, seen));
        }
        self.checked(&claim.to_string());
        Ok(())
    }

    /// Checks that a claim becomes true in time. `look` returns the result, or what it sees
    /// instead.
    pub(crate) async fn until<T>(
        &mut self,
        claim: impl Display,
        expected: impl Display,
        mut look: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, Failure> {
        let begun = Instant::now();
        let mut reported = begun;
        loop {
            match look().await {
                Ok(found) => {
                    let millis = begun.elapsed().as_millis();
                    self.checked(&format!("{claim} (after {millis} ms)"));
                    return Ok(found);
                }
                Err(seen) if begun.elapsed() > TIMEOUT => {
                    let expected = format!("{expected}, within {} s", TIMEOUT.as_secs());
                    return Err(Failure::new(claim, expected, seen));
                }
                Err(seen) if reported.elapsed() > REPORT_EVERY => {
                    reported = Instant::now();
                    let text = format!("for this: {claim}. So far: {seen}");
                    self.block("wait", Colour::Plain, &text);
                }
                Err(_) => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Prints the summary. Returns whether every scene has passed.
    pub(crate) fn epilogue(mut self, played: Result<(), Failure>) -> bool {
        match played {
            Ok(()) => self.end(Verdict::Holds),
            Err(failure) => {
                self.block("FAIL", Colour::Red, &failure.claim);
                self.block(
                    "",
                    Colour::Plain,
                    &format!("expected: {}", failure.expected),
                );
                self.block("", Colour::Plain, &format!("seen: {}", failure.seen));
                self.end(Verdict::Fails);
            }
        }
        self.line("");
        self.line(&self.paint(Colour::Bold, &row("scene", "verdict", "checks", "time")));
        for (at, scene) in self.scenes.iter().enumerate() {
            let (verdict, colour) = match scene.verdict {
                Verdict::Holds => ("holds", Colour::Green),
                Verdict::Fails => ("FAILS", Colour::Red),
                Verdict::NotPlayed | Verdict::Playing => ("not played", Colour::Yellow),
            };
            let title = format!("{}. {}", letter(at), scene.title);
            let (checks, time) = match scene.verdict {
                Verdict::NotPlayed => (String::new(), String::new()),
                _ => (
                    scene.checks.to_string(),
                    format!("{:.2} s", scene.took.as_secs_f64()),
                ),
            };
            self.line(&self.paint(colour, &row(&title, verdict, &checks, &time)));
        }
        let holding = self
            .scenes
            .iter()
            .filter(|scene| scene.verdict == Verdict::Holds)
            .count();
        let all = self.scenes.len();
        let took: Duration = self.scenes.iter().map(|scene| scene.took).sum();
        self.line(&format!(
            "\n{holding} of {all} scenes hold ({:.1} s).",
            took.as_secs_f64()
        ));
        holding == all
    }

    fn checked(&mut self, claim: &str) {
        if let Some(scene) = self.playing() {
            scene.checks += 1;
        }
        self.block("ok", Colour::Green, claim);
    }

    fn end(&mut self, verdict: Verdict) {
        if let Some(scene) = self.playing() {
            scene.verdict = verdict;
            scene.took = scene.begun.map(|begun| begun.elapsed()).unwrap_or_default();
        }
    }

    fn playing(&mut self) -> Option<&mut Scene> {
        self.scenes
            .iter_mut()
            .find(|scene| scene.verdict == Verdict::Playing)
    }

    /// Prints a wrapped text with a word in the margin.
    fn block(&self, margin: &str, colour: Colour, text: &str) {
        let mut line = String::new();
        let mut margin = format!("  {margin:<4} ");
        for word in text.split_whitespace() {
            if !line.is_empty() && line.chars().count() + word.chars().count() >= TEXT_WIDTH {
                self.line(&format!("{}{line}", self.paint(colour, &margin)));
                margin = " ".repeat(margin.len());
                line.clear();
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        self.line(&format!("{}{line}", self.paint(colour, &margin)));
    }

    fn paint(&self, colour: Colour, text: &str) -> String {
        match colour {
            _ if !self.colours => text.to_owned(),
            Colour::Plain => text.to_owned(),
            Colour::Bold => format!("\x1b[1m{text}\x1b[0m"),
            Colour::Red => format!("\x1b[31m{text}\x1b[0m"),
            Colour::Green => format!("\x1b[32m{text}\x1b[0m"),
            Colour::Yellow => format!("\x1b[33m{text}\x1b[0m"),
            Colour::Cyan => format!("\x1b[36m{text}\x1b[0m"),
        }
    }

    /// A closed output is no reason to stop, since the exit code shows the result as well.
    fn line(&self, text: &str) {
        let _ = writeln!(std::io::stdout(), "{}", text.trim_end());
    }
}

#[derive(Clone, Copy)]
enum Colour {
    Plain,
    Bold,
    Red,
    Green,
    Yellow,
    Cyan,
}

/// Waits on a separate thread, which does not keep the process alive. Does not wait if the input is
/// closed.
async fn wait_for_enter() {
    let (entered, enter) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_line(&mut String::new());
        drop(entered);
    });
    // Nothing is sent. This ends when the thread drops its side.
    let _ = enter.await;
}

fn letter(at: usize) -> char {
    ('a'..='z').nth(at).unwrap_or('?')
}

fn row(scene: &str, verdict: &str, checks: &str, time: &str) -> String {
    format!("  {scene:<34} {verdict:<10} {checks:>8} {time:>9}")
}

const LEGEND: &str = "The demo talks to them over gRPC. \"do\" is an action, \"see\" is their \
    answer, \"ok\" is a claim that was checked, and \"how\" explains the mechanism.";
const TEXT_WIDTH: usize = 92;
/// Long enough for a slow and busy machine. Every wait ends as soon as its claim holds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// A longer wait is explained to the reader.
const REPORT_EVERY: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(25);
