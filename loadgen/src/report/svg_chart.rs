//! Draws self-contained SVG charts. They are narrow and have a few large labels, so that they are readable on a phone.
//! Larger screens scale them up.

use html_escape::encode_quoted_attribute as escaped;
use std::fmt::Write as _;

const WIDTH: f64 = 440.0;
const HEIGHT: f64 = 300.0;
const LEFT: f64 = 58.0;
/// The right margin. The last label of the x axis is centred on its tick, so half of the label may extend into this margin.
const RIGHT: f64 = 32.0;
const TOP: f64 = 14.0;
const BOTTOM: f64 = 44.0;
const TICKS_MAX: usize = 6;

pub(super) struct Axis {
    title: String,
    /// Must be positive on a logarithmic axis.
    min: f64,
    max: f64,
    is_log: bool,
    label: fn(f64) -> String,
}

impl Axis {
    /// Returns an axis that covers `values`. Values that cannot be plotted are ignored.
    pub(super) fn fitting(
        title: &str,
        values: impl Iterator<Item = f64>,
        is_log: bool,
        label: fn(f64) -> String,
    ) -> Self {
        let fits = |value: &f64| value.is_finite() && (!is_log || *value > 0.0);
        let (mut min, mut max) = (f64::INFINITY, f64::NEG_INFINITY);
        for value in values.filter(fits) {
            (min, max) = (min.min(value), max.max(value));
        }
        if min > max {
            (min, max) = (1.0, 10.0);
        }
        if is_log {
            min = 10_f64.powf(min.log10().floor());
            max = 10_f64.powf((max.log10() + 0.02).ceil());
        } else {
            min = min.min(0.0);
            max = if max > min { min + (max - min) * 1.05 } else { min + 1.0 };
        }
        Self { title: title.to_owned(), min, max, is_log, label }
    }

    /// Returns the position of a value along the axis, from 0 at `min` to 1 at `max`.
    fn position(&self, value: f64) -> f64 {
        let position = match self.is_log {
            true => (value.max(self.min).log10() - self.min.log10()) / (self.max.log10() - self.min.log10()),
            false => (value - self.min) / (self.max - self.min),
        };
        position.clamp(0.0, 1.0)
    }

    fn ticks(&self) -> Vec<f64> {
        if self.is_log {
            let (first, last) = (self.min.log10().round() as i32, self.max.log10().round() as i32);
            let step = ((last - first) as usize).div_ceil(TICKS_MAX).max(1);
            return (first..=last).step_by(step).map(|power| 10_f64.powi(power)).collect();
        }
        let rough = (self.max - self.min) / TICKS_MAX as f64;
        let power = 10_f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0].map(|times| times * power).into_iter().find(|step| *step >= rough);
        let step = step.unwrap_or(rough);
        let first = (self.min / step).ceil() as i64;
        let ticks = (first..).map(|count| count as f64 * step).take(2 * TICKS_MAX);
        ticks.take_while(|value| *value <= self.max).collect()
    }
}

pub(super) struct Line {
    pub(super) name: String,
    pub(super) points: Vec<(f64, f64)>,
    /// The index of the colour, from 0 to 5.
    pub(super) colour: usize,
}

pub(super) enum Mark {
    /// A vertical line with a label.
    Event(f64, String),
    /// A grey band from the start of the x axis to the end of the warm-up.
    WarmUp(f64),
    /// A circle that represents one run. The fields are x, y, whether the run is valid, and the colour. The circle is
    /// filled for a valid run, and hollow otherwise.
    Point(f64, f64, bool, usize),
}

pub(super) struct Chart {
    pub(super) x: Axis,
    pub(super) y: Axis,
    pub(super) lines: Vec<Line>,
    pub(super) marks: Vec<Mark>,
}

impl Chart {
    /// Returns the chart as an `svg` element, followed by an HTML legend.
    pub(super) fn draw(&self) -> String {
        let (x, y) = (escaped(&self.x.title), escaped(&self.y.title));
        let mut text =
            format!("<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{y} over {x}\">\n");
        let (shades, marks): (Vec<_>, Vec<_>) =
            self.marks.iter().partition(|mark| matches!(mark, Mark::WarmUp(_)));
        shades.iter().for_each(|mark| self.mark(mark, &mut text));
        self.axes(&mut text);
        self.lines.iter().for_each(|line| self.line(line, &mut text));
        marks.into_iter().for_each(|mark| self.mark(mark, &mut text));
        text += "</svg>\n<p class=\"names\">";
        for line in &self.lines {
            let _ = write!(text, "<span class=\"c{}\">■</span>&nbsp;{} ", line.colour, escaped(&line.name));
        }
        if !shades.is_empty() {
            text += "<span class=\"shade\">■</span>&nbsp;warm-up (not in the results)";
        }
        text + "</p>\n"
    }

    fn x(&self, value: f64) -> f64 {
        LEFT + self.x.position(value) * (WIDTH - LEFT - RIGHT)
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT - BOTTOM - self.y.position(value) * (HEIGHT - TOP - BOTTOM)
    }

    fn axes(&self, text: &mut String) {
        let (floor, right) = (HEIGHT - BOTTOM, WIDTH - RIGHT);
        for value in self.y.ticks() {
            let (x, y) = (LEFT - 5.0, self.y(value));
            let text_y = y + 4.0;
            let label = escaped(&(self.y.label)(value)).into_owned();
            *text += &format!(r#"<line class="grid" x1="{LEFT}" x2="{right}" y1="{y:.1}" y2="{y:.1}"/>"#);
            *text += &format!("\n<text x=\"{x}\" y=\"{text_y:.1}\" text-anchor=\"end\">{label}</text>\n");
        }
        for value in self.x.ticks() {
            let (x, y) = (self.x(value), floor + 15.0);
            let label = escaped(&(self.x.label)(value)).into_owned();
            *text += &format!(r#"<line class="grid" x1="{x:.1}" x2="{x:.1}" y1="{TOP}" y2="{floor}"/>"#);
            *text += &format!("\n<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{label}</text>\n");
        }
        let (x, y, title) = ((LEFT + right) / 2.0, HEIGHT - 8.0, escaped(&self.x.title));
        *text += &format!(r#"<text class="title" x="{x}" y="{y}" text-anchor="middle">{title}</text>"#);
        text.push('\n');
    }

    fn line(&self, line: &Line, text: &mut String) {
        let points = line.points.iter().map(|(x, y)| format!("{:.1},{:.1}", self.x(*x), self.y(*y)));
        let points = points.collect::<Vec<_>>().join(" ");
        let _ = writeln!(text, "<polyline class=\"s{}\" points=\"{points}\"/>", line.colour);
    }

    fn mark(&self, mark: &Mark, text: &mut String) {
        let floor = HEIGHT - BOTTOM;
        *text += &match mark {
            Mark::Event(x, label) => {
                let (x, y, label) = (self.x(*x), TOP + 10.0, escaped(label));
                let (anchor, text_x) = if x > WIDTH * 0.7 { ("end", x - 3.0) } else { ("start", x + 3.0) };
                format!(
                    "<line class=\"event\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{TOP}\" y2=\"{floor}\"/>\
                     <text class=\"event\" x=\"{text_x:.1}\" y=\"{y}\" text-anchor=\"{anchor}\">{label}</text>"
                )
            }
            Mark::WarmUp(end) => {
                let (width, height) = (self.x(*end) - LEFT, floor - TOP);
                format!(r#"<rect class="shade" x="{LEFT}" y="{TOP}" width="{width:.1}" height="{height}"/>"#)
            }
            Mark::Point(x, y, valid, colour) => {
                let (x, y, kind) = (self.x(*x), self.y(*y), if *valid { "full" } else { "hollow" });
                format!(r#"<circle class="{kind} p{colour}" cx="{x:.1}" cy="{y:.1}" r="4"/>"#)
            }
        };
        text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(value: f64) -> String {
        value.to_string()
    }

    #[test]
    fn values_fit_on_axes_with_few_ticks() {
        let log = Axis::fitting("t", [3.0, 700.0, 0.0, f64::NAN].into_iter(), true, plain);
        assert_eq!((log.min, log.max), (1.0, 1000.0));
        assert_eq!(log.ticks(), [1.0, 10.0, 100.0, 1000.0]);
        assert!((log.position(10.0) - 1.0 / 3.0).abs() < 1e-9);
        let even = Axis::fitting("t", [0.0, 57.0].into_iter(), false, plain);
        assert_eq!(even.ticks(), [0.0, 10.0, 20.0, 30.0, 40.0, 50.0]);
        let empty = Axis::fitting("t", [].into_iter(), true, plain);
        assert!(empty.max > empty.min);
        for values in [vec![0.0], vec![5.0, 5.0], vec![1e12], vec![-3.0, 4.0]] {
            for log in [true, false] {
                let axis = Axis::fitting("t", values.iter().copied(), log, plain);
                let ticks = axis.ticks();
                assert!((1..=2 * TICKS_MAX).contains(&ticks.len()), "{values:?} {log}: {ticks:?}");
            }
        }
    }

    #[test]
    fn text_is_escaped() {
        let chart = Chart {
            x: Axis::fitting("<x>", [1.0, 2.0].into_iter(), false, plain),
            y: Axis::fitting("y\"", [1.0, 2.0].into_iter(), false, plain),
            lines: vec![Line { name: "<script>".to_owned(), points: vec![(1.0, 2.0)], colour: 0 }],
            marks: vec![
                Mark::Event(1.0, "a&b".to_owned()),
                Mark::Point(1.0, 1.0, false, 0),
                Mark::WarmUp(1.0),
            ],
        };
        let text = chart.draw();
        assert!(!text.contains("<script>") && text.contains("a&amp;b") && text.contains("&lt;x&gt;"));
        assert!(text.contains("hollow") && text.contains("aria-label=\"y&quot;"));
    }
}
