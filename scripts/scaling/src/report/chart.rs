//! Draws self-contained SVG charts. They are small and have few labels, so that they are readable on a phone. Their
//! colours come from the page's CSS and follow its light or dark theme.

use std::fmt::Write as _;
use std::ops::Range;

const WIDTH: f64 = 420.0;
const HEIGHT: f64 = 270.0;
const LEFT: f64 = 50.0;
const RIGHT: f64 = 14.0;
const TOP: f64 = 16.0;
const BOTTOM: f64 = 42.0;
const TICKS_MAX: f64 = 6.0;
/// The minimum distance between labels on the x axis.
const LABEL_WIDTH: f64 = 18.0;
/// The factor by which an axis extends beyond its largest value.
const HEADROOM: f64 = 1.06;
/// The number of line colours that the page's CSS defines.
const COLOURS: usize = 6;

pub(super) struct Chart {
    pub(super) x_label: String,
    pub(super) y_label: &'static str,
    /// Whether the y axis is logarithmic.
    pub(super) is_log: bool,
    /// The ticks of the x axis.
    pub(super) marks: Vec<f64>,
    pub(super) lines: Vec<Line>,
    /// The events to mark on the chart. Each has a range on the x axis and a label.
    pub(super) events: Vec<(Range<f64>, String)>,
}

pub(super) struct Line {
    pub(super) name: String,
    pub(super) colour: usize,
    pub(super) kind: Kind,
    pub(super) points: Vec<(f64, f64)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A line with a dot at each point.
    Measured,
    /// Hollow dots without a line, for invalid measurements.
    Invalid,
    /// A line without dots.
    Timeline,
    /// A dashed line without dots, for computed values.
    Expected,
}

/// The range of an axis.
struct Scale {
    from: f64,
    to: f64,
    is_log: bool,
}

impl Scale {
    fn of(values: impl Iterator<Item = f64>, is_log: bool) -> Self {
        let (least, most) = values
            .filter(|value| value.is_finite() && (!is_log || *value > 0.0))
            .fold((f64::INFINITY, 0.0_f64), |(least, most), value| (least.min(value), most.max(value)));
        match (is_log, least <= most) {
            (_, false) => Self { from: if is_log { 0.1 } else { 0.0 }, to: 1.0, is_log },
            (false, true) => Self { from: 0.0, to: (most * HEADROOM).max(f64::MIN_POSITIVE), is_log },
            (true, true) => {
                let power = |value: f64| 10_f64.powf(value);
                let to = power((most * HEADROOM).log10().ceil());
                Self { from: power(least.log10().floor()).min(to / 10.0), to, is_log }
            }
        }
    }

    /// Returns the position of `value` on the axis, from 0 to 1.
    fn place(&self, value: f64) -> f64 {
        let place = match self.is_log {
            true => (value.max(self.from) / self.from).log10() / (self.to / self.from).log10(),
            false => (value - self.from) / (self.to - self.from),
        };
        place.clamp(0.0, 1.0)
    }

    fn ticks(&self) -> Vec<f64> {
        if self.is_log {
            let powers = (self.to / self.from).log10().round() as i32;
            return (0..=powers).map(|power| self.from * 10_f64.powi(power)).collect();
        }
        let step = round_step(self.to / TICKS_MAX);
        (0..=(self.to / step) as u32).map(|count| step * f64::from(count)).collect()
    }
}

impl Chart {
    /// Returns an HTML figure with the `svg` element and its legend.
    pub(super) fn draw(&self) -> String {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let up = Scale::of(points().map(|(_, y)| *y), self.is_log);
        let across = Scale::of(points().map(|(x, _)| *x).chain(self.marks.iter().copied()), false);
        let x = |value: f64| LEFT + across.place(value) * (WIDTH - LEFT - RIGHT);
        let y = |value: f64| HEIGHT - BOTTOM - up.place(value) * (HEIGHT - TOP - BOTTOM);
        let (title, unit) = (escaped(&self.x_label), escaped(self.y_label));
        let mut text = format!(
            "<figure><svg class=\"chart\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{unit} over {title}\">\n"
        );
        for tick in up.ticks() {
            let (y, to) = (y(tick), WIDTH - RIGHT);
            let _ = writeln!(text, r#"<line class="grid" x1="{LEFT}" x2="{to}" y1="{y:.1}" y2="{y:.1}"/>"#);
            text += &label(LEFT - 6.0, y + 4.0, "end", &short(tick));
        }
        let mut free_from = 0.0;
        for mark in self.marks.iter().map(|mark| (x(*mark), *mark)) {
            if mark.0 >= free_from {
                text += &label(mark.0, HEIGHT - BOTTOM + 16.0, "middle", &short(mark.1));
                free_from = mark.0 + LABEL_WIDTH;
            }
        }
        text += &label((LEFT + WIDTH - RIGHT) / 2.0, HEIGHT - 8.0, "middle", &title);
        let mut free_from = 0.0;
        for (at, what) in &self.events {
            let (width, height) = (x(at.end) - x(at.start), HEIGHT - BOTTOM - TOP);
            let (x, floor) = (x(at.start), HEIGHT - BOTTOM);
            let _ = writeln!(
                text,
                r#"<rect class="period" x="{x:.1}" y="{TOP}" width="{width:.1}" height="{height}"/>"#
            );
            let _ =
                writeln!(text, r#"<line class="event" x1="{x:.1}" x2="{x:.1}" y1="{TOP}" y2="{floor}"/>"#);
            text += &label(x.max(free_from), TOP - 4.0, "middle", &escaped(what));
            free_from = x.max(free_from) + LABEL_WIDTH;
        }
        for line in &self.lines {
            text += &line.draw(x, y);
        }
        let names: String = self.lines.iter().filter(|line| !line.points.is_empty()).map(Line::key).collect();
        format!("{text}</svg>\n<figcaption class=\"key\"><b>{unit}</b>{names}</figcaption></figure>\n")
    }
}

impl Line {
    fn draw(&self, x: impl Fn(f64) -> f64, y: impl Fn(f64) -> f64) -> String {
        let class = self.class();
        let mut text = String::new();
        if self.kind != Kind::Invalid {
            let places = self.points.iter().map(|at| format!("{:.1},{:.1}", x(at.0), y(at.1)));
            let places = places.collect::<Vec<_>>().join(" ");
            let _ = writeln!(text, r#"<polyline class="{class}" points="{places}"/>"#);
        }
        if matches!(self.kind, Kind::Measured | Kind::Invalid) {
            for (across, up) in &self.points {
                let tooltip = format!("{}, {}: {}", escaped(&self.name), short(*across), figure(*up));
                let (x, y) = (x(*across), y(*up));
                let _ = writeln!(
                    text,
                    r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="4"><title>{tooltip}</title></circle>"#
                );
            }
        }
        text
    }

    fn key(&self) -> String {
        format!("<span><i class=\"{}\"></i>{}</span>", self.class(), escaped(&self.name))
    }

    fn class(&self) -> String {
        let kind = match self.kind {
            Kind::Measured | Kind::Timeline => "",
            Kind::Invalid => " refused",
            Kind::Expected => " expected",
        };
        format!("c{}{kind}", self.colour % COLOURS)
    }
}

fn label(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>\n")
}

/// Rounds up to 1, 2 or 5 times a power of ten.
pub(super) fn round_step(rough: f64) -> f64 {
    let power = 10_f64.powf(rough.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|times| times * power);
    steps.into_iter().find(|step| *step >= rough * 0.999).unwrap_or(rough)
}

/// Formats a number for an axis: `0.05`, `800`, `15k`, `1.5M`.
pub(super) fn short(value: f64) -> String {
    let (value, unit) = match value.abs() {
        millions if millions >= 1e6 => (value / 1e6, "M"),
        thousands if thousands >= 1e4 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let text = format!("{value:.3}");
    format!("{}{unit}", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats a number for text or a table, with at least three significant digits: `14,800`, `38.1`, `0.052`.
pub(super) fn figure(value: f64) -> String {
    if !value.is_finite() {
        return "–".to_owned();
    }
    if value.abs() < 100.0 {
        let digits = if value == 0.0 { 0 } else { (2 - value.abs().log10().floor() as i32).clamp(0, 6) };
        return format!("{value:.0$}", digits as usize);
    }
    let whole = format!("{value:.0}");
    let mut text = String::new();
    for (at, letter) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) && !text.ends_with('-') {
            text.push(',');
        }
        text.push(letter);
    }
    text
}

/// Escapes text for HTML content and quoted attributes.
pub(super) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_axes_and_tables() {
        assert_eq!([0.05, 800.0, 15_000.0, 1.5e6].map(short), ["0.05", "800", "15k", "1.5M"]);
        assert_eq!(
            [0.0517, 38.123, 14_800.4, 999.6, 1e6].map(figure),
            ["0.0517", "38.1", "14,800", "1,000", "1,000,000"]
        );
        assert_eq!([0.0, -4200.0, f64::INFINITY].map(figure), ["0", "-4,200", "–"]);
    }

    #[test]
    fn every_value_fits_its_scale() {
        for values in [vec![], vec![0.0], vec![5.0, 5.0], vec![0.05, 3000.0], vec![f64::NAN, 1e12]] {
            for is_log in [true, false] {
                let scale = Scale::of(values.iter().copied(), is_log);
                let ticks = scale.ticks();
                assert!((2..=14).contains(&ticks.len()), "{values:?}: {ticks:?}");
                assert!(
                    values.iter().all(|value| value.is_nan() || (0.0..=1.0).contains(&scale.place(*value)))
                );
            }
        }
    }

    #[test]
    fn names_are_escaped() {
        let line =
            Line { name: "<script>".into(), colour: 0, kind: Kind::Measured, points: vec![(1.0, 2.0)] };
        let events = vec![(1.0..1.0, "a&b".to_owned())];
        let chart = Chart {
            x_label: "\"x\"".into(),
            y_label: "y",
            is_log: false,
            marks: vec![1.0],
            lines: vec![line],
            events,
        };
        let text = chart.draw();
        assert!(
            !text.contains("<script>") && text.contains("a&amp;b") && text.contains("&quot;x&quot;"),
            "{text}"
        );
    }
}
