//! Draws an SVG chart that compares balancers. Each balancer has one line, which shows the discrepancy (the highest load minus
//! the lowest load) after each round. The colours follow the viewer's light or dark theme. Both axes are logarithmic, because the
//! discrepancy falls quickly at first and slowly later.

use super::compare::BalancerRun;
use core::fmt::Write as _;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;
const LEFT: f64 = 56.0;
const RIGHT: f64 = 130.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 44.0;

/// The lower end of the y axis. Smaller discrepancies are drawn at this value.
const LEAST: f64 = 0.1;

/// Lines differ in dash pattern as well as colour, for colour-blind readers.
const STROKES: [(&str, &str); 3] = [("a", "none"), ("b", "7 4"), ("c", "2 3")];

const STYLE: &str = "text{font:12px system-ui,sans-serif;fill:#333}.t{font-size:14px;font-weight:600}\
.g{stroke:#ddd}.p{fill:#fff}.a{stroke:#1765c1}.b{stroke:#b4430e}.c{stroke:#1c7a4d}.l{fill:none;stroke-width:2}\
@media(prefers-color-scheme:dark){text{fill:#ddd}.g{stroke:#3a3f45}.p{fill:#15181c}.a{stroke:#6cb2ff}\
.b{stroke:#ff9a63}.c{stroke:#5fd39b}}";

/// Renders the chart as SVG. Characters in `title` that are special in XML are escaped.
#[must_use]
pub fn svg(title: &str, runs: &[BalancerRun]) -> String {
    let rounds = runs.iter().map(|run| run.discrepancies.len()).max().unwrap_or(2).max(2) - 1;
    let highest = runs.iter().flat_map(|run| &run.discrepancies).fold(1.0f64, |a, b| a.max(*b));
    let axes = Axes { rounds: rounds as f64, highest };
    let mut text = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\">\
         <title>{0}</title><style>{STYLE}</style><rect class=\"p\" width=\"{WIDTH}\" height=\"{HEIGHT}\"/>\
         <text class=\"t\" x=\"{LEFT}\" y=\"24\">{0}</text>",
        html_escape::encode_quoted_attribute(title)
    );
    axes.draw(&mut text);
    let mut taken: Vec<f64> = Vec::new();
    for (run, (class, dashes)) in runs.iter().zip(STROKES.iter().cycle()) {
        line(run, &axes, (class, dashes), &mut taken, &mut text);
    }
    text.push_str("</svg>\n");
    text
}

struct Axes {
    rounds: f64,
    highest: f64,
}

impl Axes {
    /// Returns the x coordinate of a round. Rounds are shifted by one, because the logarithm of 0 is undefined.
    fn x(&self, round: f64) -> f64 {
        LEFT + (WIDTH - LEFT - RIGHT) * (round + 1.0).ln() / (self.rounds + 1.0).ln()
    }

    fn y(&self, value: f64) -> f64 {
        let span = (self.highest / LEAST).ln();
        HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * (value.max(LEAST) / LEAST).ln() / span
    }

    fn draw(&self, text: &mut String) {
        let right = WIDTH - RIGHT;
        let tens = |from: i32| (from..9).map(|power| 10f64.powi(power));
        for value in tens(-1).take_while(|value| *value <= self.highest * 1.001) {
            let y = self.y(value);
            let _ = write!(
                text,
                "<line class=\"g\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
                 <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{value}</text>",
                LEFT - 6.0,
                y + 4.0
            );
        }
        for round in [0.0].into_iter().chain(tens(0)).take_while(|round| *round <= self.rounds) {
            let (x, y) = (self.x(round), HEIGHT - BOTTOM + 18.0);
            let _ = write!(text, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{round}</text>");
        }
        let _ = write!(
            text,
            "<text x=\"{:.1}\" y=\"{}\" text-anchor=\"middle\">round</text>\
             <text x=\"{LEFT}\" y=\"38\">highest minus lowest load, in tasks per CPU</text>",
            (LEFT + right) / 2.0,
            HEIGHT - 8.0
        );
    }
}

fn line(
    run: &BalancerRun,
    axes: &Axes,
    (class, dashes): (&str, &str),
    taken: &mut Vec<f64>,
    text: &mut String,
) {
    let _ = write!(text, "<path class=\"l {class}\" stroke-dasharray=\"{dashes}\" d=\"");
    for (round, value) in run.discrepancies.iter().enumerate() {
        let character = if round == 0 { 'M' } else { 'L' };
        let _ = write!(text, "{character}{:.1} {:.1}", axes.x(round as f64), axes.y(*value));
    }
    // The balancer's name is drawn at the end of its line. Move the name up while it would overlap another name.
    let mut y = axes.y(run.discrepancies.last().copied().unwrap_or(LEAST)) + 4.0;
    while taken.iter().any(|other| (other - y).abs() < 14.0) {
        y -= 14.0;
    }
    taken.push(y);
    let x = axes.x(axes.rounds) + 8.0;
    let _ = write!(
        text,
        "\"/><line class=\"l {class}\" stroke-dasharray=\"{dashes}\" x1=\"{x:.1}\" x2=\"{:.1}\" y1=\"{:.1}\" y2=\"{:.1}\"/>\
         <text x=\"{:.1}\" y=\"{y:.1}\">{}</text>",
        x + 22.0,
        y - 4.0,
        y - 4.0,
        x + 28.0,
        run.balancer.name()
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancing::compare::{Scenario, all_balancers, run};
    use crate::topology::generator::Family;

    #[test]
    fn a_chart_has_a_line_for_each_balancer_within_its_frame() {
        let scenario = Scenario { family: Family::Ring, units: 20, tasks: 4, rounds: 50, seed: 3 };
        let text = svg("a <ring> & more", &run(&scenario, &all_balancers()));
        assert_eq!(text.matches("<path").count(), 3);
        assert!(text.contains("a &lt;ring&gt; &amp; more") && !text.contains("NaN"));
        let paths = text.split(" d=\"").skip(1).map(|path| path.split('"').next().unwrap());
        for number in paths.flat_map(|path| path.split(['M', 'L', ' '])).filter(|part| !part.is_empty()) {
            let number: f64 = number.parse().unwrap();
            assert!((0.0..=WIDTH).contains(&number), "{number}");
        }
    }
}
