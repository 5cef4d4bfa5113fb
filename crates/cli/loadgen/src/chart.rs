//! Draws the line charts of a benchmark's HTML report as SVG, with `plotters`.

use std::error::Error;
use std::ops::Range;

use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::element::DashedPathElement;
use plotters::prelude::*;

const WIDTH: u32 = 720;
/// The height without the legend, which has a row for each line.
const HEIGHT: u32 = 400;
const LEGEND_ROW: u32 = 18;
const FONT: (&str, u32) = ("sans-serif", 15);
/// Visible on a light and on a dark page.
const GRID: RGBAColor = RGBAColor(128, 128, 128, 0.3);
const COLOURS: [RGBColor; 8] = [
    RGBColor(51, 102, 204),
    RGBColor(220, 57, 18),
    RGBColor(16, 150, 24),
    RGBColor(255, 153, 0),
    RGBColor(153, 0, 153),
    RGBColor(0, 153, 198),
    RGBColor(221, 68, 119),
    RGBColor(102, 170, 0),
];

type Drawn = Result<(), Box<dyn Error>>;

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
    pub(crate) write: fn(&f64) -> String,
}

/// One line.
pub(crate) struct Line {
    pub(crate) name: String,
    /// Index of the colour.
    pub(crate) colour: usize,
    /// Whether it is dashed, as the baseline of a comparison is.
    pub(crate) dashed: bool,
    /// The names of the points, if they are marked.
    pub(crate) marks: Option<Vec<String>>,
    pub(crate) points: Vec<(f64, f64)>,
}

impl Chart<'_> {
    /// Returns the chart as SVG.
    pub(crate) fn svg(&self) -> Result<String, Box<dyn Error>> {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let x = self.x.range(points().map(|point| point.0));
        let y = self.y.range(points().map(|point| point.1));

        let mut svg = String::new();
        // Each scale is a type of its own in `plotters`, so each combination needs a call.
        match (self.x.logarithmic, self.y.logarithmic) {
            (true, true) => self.draw(&mut svg, x.log_scale(), y.log_scale())?,
            (true, false) => self.draw(&mut svg, x.log_scale(), y)?,
            (false, true) => self.draw(&mut svg, x, y.log_scale())?,
            (false, false) => self.draw(&mut svg, x, y)?,
        }
        Ok(svg)
    }

    fn draw<X, Y>(&self, svg: &mut String, x: X, y: Y) -> Drawn
    where
        X: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
        Y: AsRangedCoord<Value = f64, CoordDescType: ValueFormatter<f64>>,
    {
        let legend_height = LEGEND_ROW * (self.lines.len() as u32 + 1);
        let page = SVGBackend::with_string(svg, (WIDTH, HEIGHT + legend_height));
        let page = page.into_drawing_area();
        let mut chart = ChartBuilder::on(&page)
            .caption(self.title, ("sans-serif", 19))
            .set_left_and_bottom_label_area_size(60)
            .margin_right(100)
            .margin_bottom(legend_height)
            .build_cartesian_2d(x, y)?;

        (chart.configure_mesh())
            .axis_style(GRID)
            .bold_line_style(GRID)
            .max_light_lines(0)
            .x_labels(if self.x.logarithmic { 7 } else { 10 })
            .label_style(FONT)
            .x_desc(self.x.label)
            .y_desc(self.y.label)
            .x_label_formatter(&self.x.write)
            .y_label_formatter(&self.y.write)
            .draw()?;

        for (row, line) in (0..).zip(&self.lines) {
            let style = COLOURS[line.colour % COLOURS.len()].stroke_width(2);
            let points = || line.points.iter().copied();

            // A solid line is one without gaps between its dashes.
            let (dash, gap) = if line.dashed { (5, 4) } else { (WIDTH, 0) };
            chart.draw_series(DashedLineSeries::new(points(), dash, gap, style))?;

            if let Some(names) = &line.marks {
                chart.draw_series(points().map(|point| Circle::new(point, 4, style)))?;
                // All lines have the same names, which would cover each other.
                let named = points().zip(names).filter(|_| row == 0);
                chart.draw_series(named.map(|(point, name)| {
                    EmptyElement::at(point) + Text::new(name.clone(), (4, 8), FONT)
                }))?;
            }

            // The library's own legend would lie on the lines.
            let top = (HEIGHT + LEGEND_ROW * row) as i32;
            let sample = [(60, top + 5), (84, top + 5)];
            page.draw(&DashedPathElement::new(sample, dash, gap, style))?;
            page.draw(&Text::new(line.name.as_str(), (90, top), FONT))?;
        }
        Ok(page.present()?)
    }
}

impl Axis<'_> {
    /// Returns whole powers of ten around the values if the scale is logarithmic, or else a range
    /// from 0. It is never empty.
    fn range(&self, values: impl Iterator<Item = f64> + Clone) -> Range<f64> {
        let values = values.filter(|value| value.is_finite() && *value > 0.0);
        let least = values.clone().reduce(f64::min).unwrap_or(1.0);
        let greatest = values.reduce(f64::max).unwrap_or(1.0);

        match self.logarithmic {
            true => 10_f64.powf(least.log10().floor())..10_f64.powf(greatest.log10().floor() + 1.0),
            false => 0.0..greatest * 1.05,
        }
    }
}
