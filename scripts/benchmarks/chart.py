"""Draws the SVG charts of the benchmarks and of the scaling runs.

As a program, it reads the arguments of `lines` as JSON from the standard input, and prints the chart.
"""

import json
import math
import sys
from html import escape

from benchmarks.ratios import LOWER_IS_BETTER, Figure, number

# The dimensions of a bar chart, in pixels.
WIDTH = 880
PLOT_LEFT = 390
PLOT_RIGHT = 825
ROW_HEIGHT = 32
BAR_HEIGHT = 12
OUR_COLOUR, PEER_COLOUR = "#5b9bd5", "#b4b9c0"
# A comparison has a title and two bars, whose labels need room on both sides.
COMPARISON_HEIGHT = 62
BAR_LEFT, BAR_LENGTH = 140, 480

# The dimensions of a line chart. It is small and has few labels, so that it is readable on a phone.
LINES_WIDTH, LINES_HEIGHT = 420, 270
LEFT, RIGHT, TOP, BOTTOM = 50, 406, 16, 228
TICKS_MAX = 6
# The minimum distance between labels on the x axis.
LABEL_WIDTH = 18
# The factor by which an axis extends beyond its largest value.
HEADROOM = 1.06
# The number of line colours that the page's stylesheet defines.
LINE_COLOURS = 6
LINE_CLASSES = {"Invalid": " refused", "Expected": " expected"}
MIDDLE = 'text-anchor="middle"'


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(content)}</text>'


def box(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height}" fill="{colour}"/>'


def comparisons(title: str, rows: dict[str, tuple[str, Figure]]) -> str:
    """Returns the SVG text of a chart with our figure and the best peer's. `rows` maps titles to a unit and a figure."""
    bottom = ROW_HEIGHT + COMPARISON_HEIGHT * len(rows)
    parts = [box(0, 0, WIDTH, bottom + 30, "#fff"), text(12, 22, title, 'font-size="16" font-weight="bold"')]
    for index, (label, (unit, figure)) in enumerate(rows.items()):
        top = ROW_HEIGHT + COMPARISON_HEIGHT * index
        parts.append(box(0, top, WIDTH, COMPARISON_HEIGHT, "#fff" if index % 2 else "#f4f5f7"))
        parts.append(text(12, top + 17, label + " (less is better)" * (unit in LOWER_IS_BETTER), 'font-weight="bold"'))
        parts.append(text(WIDTH - 12, top + 17, f"{figure}" + "*" * bool(figure.invalid), 'text-anchor="end"'))
        contestants = [("Ringwise", figure.ours, OUR_COLOUR), (figure.peer, figure.theirs, PEER_COLOUR)]
        for y, (name, value, colour) in zip((top + 25, top + 42), contestants, strict=True):
            length = BAR_LENGTH * value / max(figure.ours, figure.theirs)
            parts += [
                text(BAR_LEFT - 8, y + 11, name, 'text-anchor="end"'),
                box(BAR_LEFT, y, length, BAR_HEIGHT, colour),
            ]
            parts.append(text(BAR_LEFT + length + 6, y + 11, f"{number(value)} {unit}"))
    note = "On the right: how many times better Ringwise is, with the 95 % interval."
    if any(figure.invalid for _, figure in rows.values()):
        note += " * Some rounds were disturbed, or limited by the client."
    return document(title, bottom + 30, [*parts, text(12, bottom + 19, note, 'font-size="11"')])


def bars(title: str, groups: dict[str, list[float]]) -> str:
    """Returns the SVG text of a bar chart. Each group has a label, and a bar for each of its values."""
    x = Axis([value for values in groups.values() for value in values], False, PLOT_LEFT, PLOT_RIGHT)
    parts, y = [text(12, 24, title, 'font-size="16" font-weight="bold"')], ROW_HEIGHT + BAR_HEIGHT
    for label, values in groups.items():
        parts.append(text(12, y + 10, label))
        for value in values:
            parts.append(box(PLOT_LEFT, y, x(value) - PLOT_LEFT, BAR_HEIGHT, OUR_COLOUR))
            parts.append(text(x(value) + 5, y + 10, short(value), 'font-size="11"'))
            y += BAR_HEIGHT + 1
        y += BAR_HEIGHT
    return document(title, y, [box(0, 0, WIDTH, y, "#fff"), *parts])


def document(title: str, height: int, parts: list[str]) -> str:
    size = f'width="{WIDTH}" viewBox="0 0 {WIDTH} {height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" font-family="sans-serif" font-size="13">'
    return "\n".join([head, f"<title>{escape(title)}</title>", *parts, "</svg>\n"])


class Axis:
    """An axis that spans `values`, and maps them to the pixels from `first` to `last`."""

    def __init__(self, values: list[float], is_log: bool, first: float, last: float) -> None:
        self.is_log, self.first, self.last = is_log, first, last
        values = [value for value in values if value > 0] or [1 / HEADROOM]
        self.low, self.high = 0, max(values) * HEADROOM
        if is_log:
            self.high = math.ceil(math.log10(self.high))
            self.low = min(math.floor(math.log10(min(values))), self.high - 1)

    def __call__(self, value: float) -> float:
        value = math.log10(max(value, 10.0**self.low)) if self.is_log else value
        return self.first + (self.last - self.first) * min(max((value - self.low) / (self.high - self.low), 0), 1)

    def ticks(self) -> list[float]:
        """Returns powers of ten, or multiples of a step that is 1, 2 or 5 times a power of ten."""
        if self.is_log:
            return [10.0**power for power in range(self.low, self.high + 1)]
        power = 10.0 ** math.floor(math.log10(self.high / TICKS_MAX))
        step = next(times * power for times in (1, 2, 5, 10, 20) if times * power * TICKS_MAX >= self.high)
        return [step * count for count in range(int(self.high / step) + 1)]


def short(value: float) -> str:
    """Formats a number for an axis: 0.05, 800, 15k, 1.5M."""
    return f"{value / 1e6:.4g}M" if value >= 1e6 else f"{value / 1e3:.4g}k" if value >= 1e4 else f"{value:.4g}"


def lines(x_label: str, y_label: str, is_log: bool, marks: list[float], lines: list[dict], events: list) -> str:
    """Returns an HTML figure with a line chart and its legend. The colours come from the page's stylesheet.

    scripts/scaling/src/report/chart.rs describes the arguments. A point with a coordinate of None is omitted.
    """
    lines = [line | {"points": [point for point in line["points"] if None not in point]} for line in lines]
    points = [point for line in lines for point in line["points"]]
    x = Axis([across for across, _ in points] + marks, False, LEFT, RIGHT)
    y = Axis([up for _, up in points], is_log, BOTTOM, TOP)
    parts = [text((LEFT + RIGHT) / 2, LINES_HEIGHT - 8, x_label, MIDDLE)]
    for tick in y.ticks():
        parts.append(f'<line class="grid" x1="{LEFT}" x2="{RIGHT}" y1="{y(tick):.1f}" y2="{y(tick):.1f}"/>')
        parts.append(text(LEFT - 6, y(tick) + 4, short(tick), 'text-anchor="end"'))
    free_from = 0
    for mark in marks or x.ticks():
        if x(mark) >= free_from:
            parts.append(text(x(mark), BOTTOM + 16, short(mark), MIDDLE))
            free_from = x(mark) + LABEL_WIDTH
    free_from = 0
    for period, label in events:
        start, width = x(period["start"]), x(period["end"]) - x(period["start"])
        parts.append(f'<rect class="period" x="{start:.1f}" y="{TOP}" width="{width:.1f}" height="{BOTTOM - TOP}"/>')
        parts.append(f'<line class="event" x1="{start:.1f}" x2="{start:.1f}" y1="{TOP}" y2="{BOTTOM}"/>')
        parts.append(text(max(start, free_from), TOP - 4, label, MIDDLE))
        free_from = max(start, free_from) + LABEL_WIDTH
    legend = f"<b>{escape(y_label)}</b>"
    for line in (line for line in lines if line["points"]):
        name, kind = escape(line["name"]), line["kind"]
        style = f'class="c{line["colour"] % LINE_COLOURS}{LINE_CLASSES.get(kind, "")}"'
        legend += f"<span><i {style}></i>{name}</span>"
        if kind != "Invalid":
            places = " ".join(f"{x(across):.1f},{y(up):.1f}" for across, up in line["points"])
            parts.append(f'<polyline {style} points="{places}"/>')
        for across, up in line["points"] if kind in ("Measured", "Invalid") else []:
            tooltip = f"<title>{name}, {short(across)}: {short(up)}</title>"
            parts.append(f'<circle {style} cx="{x(across):.1f}" cy="{y(up):.1f}" r="4">{tooltip}</circle>')
    title = escape(f"{y_label} over {x_label}")
    head = f'<figure><svg class="chart" viewBox="0 0 {LINES_WIDTH} {LINES_HEIGHT}" role="img" aria-label="{title}">'
    return "\n".join([head, *parts, f'</svg>\n<figcaption class="key">{legend}</figcaption></figure>'])


if __name__ == "__main__":
    print(lines(**json.load(sys.stdin)))
