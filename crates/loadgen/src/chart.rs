//! Line charts as SVG.

use std::fmt::Write as _;

/// A chart with any number of lines.
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    pub(crate) x: Axis<'a>,
    pub(crate) y: Axis<'a>,
    pub(crate) lines: Vec<Line>,
}

/// An axis.
pub(crate) struct Axis<'a> {
    pub(crate) label: &'a str,
    /// Logarithmic scale; all values must be greater than 0.
    pub(crate) logarithmic: bool,
    /// Formats a value.
    pub(crate) write: fn(f64) -> String,
}

/// One line.
pub(crate) struct Line {
    pub(crate) name: String,
    /// Index of the colour.
    pub(crate) colour: usize,
    /// For the baseline of a comparison.
    pub(crate) dashed: bool,
    /// The names of the points, if they are marked. Shown beside the marks and as tooltips.
    pub(crate) marks: Option<Vec<String>>,
    pub(crate) points: Vec<(f64, f64)>,
}

/// The range of an axis.
struct Scale {
    from: f64,
    to: f64,
    logarithmic: bool,
}

impl Scale {
    fn over(values: impl Iterator<Item = f64>, logarithmic: bool) -> Self {
        let mut least = f64::INFINITY;
        let mut greatest = f64::NEG_INFINITY;
        for value in values.filter(|value| value.is_finite()) {
            least = least.min(value);
            greatest = greatest.max(value);
        }
        if least > greatest {
            least = 0.0;
            greatest = 1.0;
        }
        let (from, to) = if logarithmic {
            (
                least.max(f64::MIN_POSITIVE).log10().floor(),
                greatest.max(f64::MIN_POSITIVE).log10().ceil(),
            )
        } else {
            (least.min(0.0), greatest * 1.05)
        };
        let to = if to > from { to } else { from + 1.0 };
        Self {
            from,
            to,
            logarithmic,
        }
    }

    /// Position of a value on the axis, 0 to 1.
    fn place(&self, value: f64) -> f64 {
        let value = if self.logarithmic {
            value.max(f64::MIN_POSITIVE).log10()
        } else {
            value
        };
        (value - self.from) / (self.to - self.from)
    }

    /// Values to label: powers of ten, or four to ten round numbers.
    fn ticks(&self) -> Vec<f64> {
        if self.logarithmic {
            let mut ticks = Vec::new();
            let mut power = self.from.ceil();
            while power <= self.to {
                ticks.push(10_f64.powf(power));
                power += 1.0;
            }
            return ticks;
        }
        let rough = (self.to - self.from) / 5.0;
        let magnitude = 10_f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0]
            .into_iter()
            .map(|factor| factor * magnitude)
            .find(|step| *step >= rough);
        let step = step.unwrap_or(magnitude * 10.0);
        let mut ticks = Vec::new();
        let mut at = (self.from / step).ceil();
        while at * step <= self.to {
            ticks.push(at * step);
            at += 1.0;
        }
        ticks
    }
}

impl Chart<'_> {
    /// Returns the chart as SVG; the style sheet of the page has the colours.
    pub(crate) fn svg(&self) -> String {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let x = Scale::over(points().map(|point| point.0), self.x.logarithmic);
        let y = Scale::over(points().map(|point| point.1), self.y.logarithmic);
        let height = HEIGHT + LEGEND_ROW * self.lines.len() as f64;
        let mut svg = format!(
            "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{title}\"><text class=\"title\" x=\"{LEFT}\" y=\"20\">{title}</text>\n",
            title = escape(self.title),
        );
        self.axes(&mut svg, &x, &y);
        let mut names = Labels::default();
        for (row, line) in self.lines.iter().enumerate() {
            line.draw(&mut svg, &x, &y, &mut names);
            legend(&mut svg, line, HEIGHT + LEGEND_ROW * row as f64);
        }
        svg.push_str("</svg>\n");
        svg
    }

    fn axes(&self, svg: &mut String, x: &Scale, y: &Scale) {
        let right = LEFT + ACROSS;
        let bottom = TOP + DOWN;
        for tick in x.ticks() {
            let at = LEFT + x.place(tick) * ACROSS;
            let text = escape(&(self.x.write)(tick));
            let _ = writeln!(
                svg,
                "<line class=\"grid\" x1=\"{at:.1}\" x2=\"{at:.1}\" y1=\"{TOP}\" y2=\"{bottom}\"/><text class=\"tick\" text-anchor=\"middle\" x=\"{at:.1}\" y=\"{:.1}\">{text}</text>",
                bottom + 16.0
            );
        }
        for tick in y.ticks() {
            let at = bottom - y.place(tick) * DOWN;
            let text = escape(&(self.y.write)(tick));
            let _ = writeln!(
                svg,
                "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{at:.1}\" y2=\"{at:.1}\"/><text class=\"tick\" text-anchor=\"end\" x=\"{:.1}\" y=\"{:.1}\">{text}</text>",
                LEFT - 6.0,
                at + 4.0
            );
        }
        let _ = writeln!(
            svg,
            "<text class=\"label\" text-anchor=\"end\" x=\"{right}\" y=\"{:.1}\">{}</text><text class=\"label\" x=\"{LEFT}\" y=\"{:.1}\">{}</text>",
            bottom + 32.0,
            escape(self.x.label),
            TOP - 8.0,
            escape(self.y.label)
        );
    }
}

impl Line {
    fn draw(&self, svg: &mut String, x: &Scale, y: &Scale, names: &mut Labels) {
        let at = |point: &(f64, f64)| {
            (
                LEFT + x.place(point.0) * ACROSS,
                TOP + DOWN - y.place(point.1) * DOWN,
            )
        };
        let path: Vec<String> = self
            .points
            .iter()
            .map(at)
            .map(|(x, y)| format!("{x:.1},{y:.1}"))
            .collect();
        let _ = writeln!(
            svg,
            "<polyline class=\"{}\" points=\"{}\"/>",
            self.class(),
            path.join(" ")
        );
        for (point, name) in self.points.iter().zip(self.marks.iter().flatten()) {
            let (across, down) = at(point);
            let _ = writeln!(
                svg,
                "<circle class=\"{}\" cx=\"{across:.1}\" cy=\"{down:.1}\" r=\"4\"><title>{}</title></circle>",
                self.class(),
                escape(name)
            );
            if let Some((left, base)) = names.place(name, across, down) {
                let _ = writeln!(
                    svg,
                    "<text class=\"tick\" x=\"{left:.1}\" y=\"{base:.1}\">{}</text>",
                    escape(name)
                );
            }
        }
    }

    fn class(&self) -> String {
        let dashed = if self.dashed { " dashed" } else { "" };
        format!("c{}{dashed}", self.colour % COLOURS)
    }
}

/// Labels of points. A label that would overlap another is left out; the tooltip remains.
#[derive(Default)]
struct Labels(Vec<Label>);

/// The place of a label.
#[derive(Clone, Copy)]
struct Label {
    left: f64,
    right: f64,
    base: f64,
}

impl Labels {
    /// Returns the left end and base line of a label: right of its point, or left of it at the
    /// edge.
    fn place(&mut self, name: &str, across: f64, down: f64) -> Option<(f64, f64)> {
        let width = LETTER_WIDTH * name.chars().count() as f64;
        let beside = across + 7.0;
        let left = if beside + width <= WIDTH {
            beside
        } else {
            (across - 7.0 - width).max(0.0)
        };
        let name = Label {
            left,
            right: left + width,
            base: down - 6.0,
        };
        let is_clear = |other: &Label| {
            name.right < other.left
                || other.right < name.left
                || (name.base - other.base).abs() >= LETTER_HEIGHT
        };
        if !self.0.iter().all(is_clear) {
            return None;
        }
        self.0.push(name);
        Some((name.left, name.base))
    }
}

fn legend(svg: &mut String, line: &Line, at: f64) {
    let _ = writeln!(
        svg,
        "<line class=\"{}\" x1=\"{LEFT}\" x2=\"{:.1}\" y1=\"{:.1}\" y2=\"{:.1}\"/><text class=\"tick\" x=\"{:.1}\" y=\"{at:.1}\">{}</text>",
        line.class(),
        LEFT + 24.0,
        at - 4.0,
        at - 4.0,
        LEFT + 30.0,
        escape(&line.name)
    );
}

/// Escapes text for HTML and SVG.
pub(crate) fn escape(text: &str) -> String {
    text.chars()
        .fold(String::with_capacity(text.len()), |mut out, letter| {
            match letter {
                '&' => out.push_str("&amp;"),
                '<' => out.push_str("&lt;"),
                '>' => out.push_str("&gt;"),
                '"' => out.push_str("&quot;"),
                other => out.push(other),
            }
            out
        })
}

/// Number of colours in the style sheet.
pub(crate) const COLOURS: usize = 8;
const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 48.0;
const ACROSS: f64 = 620.0;
const DOWN: f64 = 290.0;
const LEGEND_ROW: f64 = 18.0;
/// Approximate size of a letter in a common font of 12 pixels.
const LETTER_WIDTH: f64 = 6.5;
const LETTER_HEIGHT: f64 = 14.0;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn values_and_ticks_are_within_the_scale(
            values in proptest::collection::vec(0.001..1e9_f64, 1..50),
            logarithmic: bool,
        ) {
            let scale = Scale::over(values.iter().copied(), logarithmic);
            for value in values {
                prop_assert!((-1e-9..=1.0 + 1e-9).contains(&scale.place(value)));
            }
            let ticks = scale.ticks();
            prop_assert!((1..=12).contains(&ticks.len()), "{ticks:?}");
            for tick in ticks {
                prop_assert!((-1e-9..=1.0 + 1e-9).contains(&scale.place(tick)));
            }
        }
    }

    proptest! {
        #[test]
        fn labels_stay_in_the_chart_and_do_not_overlap(
            points in proptest::collection::vec(("[a-z ]{1,30}", LEFT..LEFT + ACROSS, TOP..TOP + DOWN), 1..40),
        ) {
            let mut names = Labels::default();
            let mut written: Vec<(f64, f64, f64)> = Vec::new();
            for (at, (name, across, down)) in points.iter().enumerate() {
                let width = LETTER_WIDTH * name.len() as f64;
                let Some((left, base)) = names.place(name, *across, *down) else {
                    prop_assert!(at > 0, "the first has room");
                    continue;
                };
                prop_assert!(left >= 0.0 && left + width <= WIDTH);
                let over = |(from, to, other): &(f64, f64, f64)| {
                    left <= *to && *from <= left + width && (base - other).abs() < LETTER_HEIGHT
                };
                prop_assert!(!written.iter().any(over));
                written.push((left, left + width, base));
            }
        }
    }

    #[test]
    fn markup_in_names_is_escaped() {
        assert_eq!(
            escape("<a href=\"x\">&"),
            "&lt;a href=&quot;x&quot;&gt;&amp;"
        );
    }
}
