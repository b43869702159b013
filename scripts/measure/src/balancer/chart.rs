//! Minimal bar and line charts in SVG. They need no scripts or fonts, and their colours are distinguishable on both
//! white and black backgrounds.

use std::fmt::Write as _;

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 420.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 54.0;
/// The right margins of bar charts and of line charts. A line chart needs room there for its legend.
const RIGHT_OF_BARS: f64 = 20.0;
const RIGHT_OF_LINES: f64 = 255.0;
/// The maximum number of ticks on the y axis.
const TICKS_MAX: f64 = 6.0;
const NAME_HEIGHT: f64 = 18.0;
/// Lines with more points than this are drawn without dots.
const DOTS_MAX: usize = 50;
const COLOURS: [&str; 8] =
    ["#777777", "#c0392b", "#d98200", "#8e5bb5", "#1f77b4", "#1a9988", "#b0527a", "#4d8c2b"];

/// A grouped bar chart.
pub(super) struct Bars {
    pub(super) title: String,
    pub(super) unit: String,
    /// Each group's name and the values of its bars. Values range from 0 to 1.
    pub(super) groups: Vec<(String, Vec<f64>)>,
    /// The height of every bar under a perfectly even distribution.
    pub(super) even: f64,
}

/// A line chart.
pub(crate) struct Lines {
    pub(crate) title: String,
    pub(crate) x_label: &'static str,
    /// The ticks of the x axis, with their labels.
    pub(crate) marks: Vec<(f64, String)>,
    pub(crate) unit: &'static str,
    /// Each line's name and its points, in drawing order.
    pub(crate) lines: Vec<(String, Vec<(f64, f64)>)>,
}

/// Draws a bar chart as SVG.
pub(super) fn bars(bars: &Bars) -> String {
    let most = 1.0;
    let mut text = begin_chart(&bars.title, &bars.unit, most, RIGHT_OF_BARS, |value| format!("{value:.1}"));
    let room = WIDTH - LEFT - RIGHT_OF_BARS;
    let each = room / bars.groups.len().max(1) as f64;
    for (index, (name, values)) in bars.groups.iter().enumerate() {
        let left = LEFT + each * index as f64;
        let width = each * 0.8 / values.len().max(1) as f64;
        for (at, value) in values.iter().enumerate() {
            let (x, y) = (left + each * 0.1 + width * at as f64, y_position(*value, most));
            let (colour, wide, high) =
                (COLOURS[1 + at % (COLOURS.len() - 1)], width - 2.0, HEIGHT - BOTTOM - y);
            let _ = writeln!(
                text,
                "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{wide:.1}\" height=\"{high:.1}\" fill=\"{colour}\">\
                 <title>{name}: {value:.3}</title></rect>"
            );
            text += &label(x + width / 2.0 - 1.0, y - 3.0, "middle", 10, &format!("{value:.2}"));
        }
        text += &label(left + each / 2.0, HEIGHT - BOTTOM + 18.0, "middle", 11, name);
    }
    let (even, right) = (y_position(bars.even, most), WIDTH - RIGHT_OF_BARS);
    let _ = writeln!(
        text,
        r##"<line x1="{LEFT}" x2="{right}" y1="{even:.1}" y2="{even:.1}" stroke="#444" stroke-dasharray="5 4"/>"##
    );
    text + &label(right, TOP + 16.0, "end", 12, &format!("dashed: equal share, {:.3}", bars.even))
        + "</svg>\n"
}

/// Draws a line chart as SVG.
pub(crate) fn lines(lines: &Lines) -> String {
    let points = || lines.lines.iter().flat_map(|(_, points)| points.iter().copied());
    let most = points().map(|(_, y)| y).fold(1.0, f64::max) * 1.05;
    let (first, last) =
        points().fold((f64::INFINITY, 0.0_f64), |(first, last), (x, _)| (first.min(x), last.max(x)));
    let room = WIDTH - LEFT - RIGHT_OF_LINES;
    let across = |x: f64| LEFT + room * (x - first) / (last - first).max(1.0);
    let mut text = begin_chart(&lines.title, lines.unit, most, RIGHT_OF_LINES, |value| format!("{value:.0}"));
    for (x, mark) in &lines.marks {
        text += &label(across(*x), HEIGHT - BOTTOM + 18.0, "middle", 12, mark);
    }
    text += &label(LEFT + room / 2.0, HEIGHT - 12.0, "middle", 12, lines.x_label);
    for (index, (name, points)) in lines.lines.iter().enumerate() {
        let colour = COLOURS[index % COLOURS.len()];
        let dash = if index == 0 { r#" stroke-dasharray="6 4""# } else { "" };
        let places: Vec<String> =
            points.iter().map(|(x, y)| format!("{:.1},{:.1}", across(*x), y_position(*y, most))).collect();
        let places = places.join(" ");
        let _ = writeln!(
            text,
            r#"<polyline points="{places}" fill="none" stroke="{colour}" stroke-width="2"{dash}/>"#
        );
        for (x, y) in points.iter().filter(|_| points.len() <= DOTS_MAX) {
            let (at, down) = (across(*x), y_position(*y, most));
            let _ = writeln!(
                text,
                r#"<circle cx="{at:.1}" cy="{down:.1}" r="3" fill="{colour}"><title>{name}, {x}: {y:.0}</title></circle>"#
            );
        }
        let (x, y) = (WIDTH - RIGHT_OF_LINES + 18.0, TOP + 10.0 + NAME_HEIGHT * index as f64);
        let to = x + 22.0;
        let _ = writeln!(
            text,
            r#"<line x1="{x}" x2="{to}" y1="{y}" y2="{y}" stroke="{colour}" stroke-width="3"{dash}/>"#
        );
        text += &label(x + 28.0, y + 4.0, "start", 12, name);
    }
    text + "</svg>\n"
}

fn label(x: f64, y: f64, anchor: &str, size: u32, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" font-size=\"{size}\">{text}</text>\n")
}

/// Returns the SVG y coordinate of `value` on an axis that ends at `most`.
fn y_position(value: f64, most: f64) -> f64 {
    HEIGHT - BOTTOM - (HEIGHT - BOTTOM - TOP) * value / most
}

/// Starts a chart with its background, title and y axis.
fn begin_chart(title: &str, unit: &str, most: f64, right: f64, shown: fn(f64) -> String) -> String {
    let middle = HEIGHT / 2.0;
    let mut text = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" font-family=\"sans-serif\" \
         fill=\"#222\">\n<rect width=\"{WIDTH}\" height=\"{HEIGHT}\" fill=\"#fff\"/>\n\
         <text x=\"{LEFT}\" y=\"22\" font-size=\"15\">{title}</text>\n\
         <text x=\"16\" y=\"{middle:.0}\" font-size=\"12\" text-anchor=\"middle\" transform=\"rotate(-90 16 {middle:.0})\">{unit}</text>\n"
    );
    let step = round_step(most / TICKS_MAX);
    for count in 0..=(most / step) as u32 {
        let value = step * f64::from(count);
        let (y, right) = (y_position(value, most), WIDTH - right);
        let _ =
            writeln!(text, r##"<line x1="{LEFT}" x2="{right:.1}" y1="{y:.1}" y2="{y:.1}" stroke="#ddd"/>"##);
        text += &label(LEFT - 6.0, y + 4.0, "end", 11, &shown(value));
    }
    text
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_step(rough: f64) -> f64 {
    let power = 10_f64.powf(rough.log10().floor());
    [1.0, 2.0, 5.0, 10.0]
        .map(|times| times * power)
        .into_iter()
        .find(|step| *step >= rough * 0.999)
        .unwrap_or(rough)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_as_high_as_its_value() {
        let text = bars(&Bars {
            title: "t".into(),
            unit: "u".into(),
            groups: vec![("a".into(), vec![0.5, 0.25])],
            even: 0.5,
        });
        let heights: Vec<f64> = text
            .lines()
            .filter(|line| line.contains("<title>"))
            .filter_map(|line| line.split("height=\"").nth(1)?.split('"').next()?.parse().ok())
            .collect();
        assert_eq!(heights.len(), 2);
        assert!((heights[0] / heights[1] - 2.0).abs() < 0.01, "{heights:?}");
    }

    #[test]
    fn axis_steps_are_rounded_up_to_round_numbers() {
        assert_eq!([round_step(0.16), round_step(900.0), round_step(1.0)], [0.2, 1000.0, 1.0]);
    }
}
