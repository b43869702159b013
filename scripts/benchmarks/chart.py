"""Draws the SVG charts of the benchmarks and of the scaling runs.

As a program, it reads JSON from the standard input: the fields of a `LineChart`, or a `title` and several `charts`.
It prints an HTML figure for the former, and an SVG picture for the latter.
"""

import dataclasses
import itertools
import json
import math
import sys
from collections.abc import Iterator
from html import escape
from typing import Any

# The dimensions of a bar chart, in pixels.
WIDTH = 880
PLOT_LEFT = 390
PLOT_RIGHT = 825
ROW_HEIGHT = 32
BAR_HEIGHT = 12
OUR_COLOUR = "#5b9bd5"

# The dimensions of a line chart. It is small and has few labels, so that it is readable on a phone.
LINES_WIDTH, LINES_HEIGHT = 420, 270
LEFT, RIGHT, TOP, BOTTOM = 50, 406, 16, 228
TICKS_MAX = 6
# The minimum distance between labels on the x axis.
LABEL_WIDTH = 18
# The factor by which an axis extends beyond its largest value.
HEADROOM = 1.06
# The radius of a dot, and the distance by which curves are moved apart if their dots or whiskers would overlap.
DOT_RADIUS, SHIFT = 3, 7
# The number of line colours that the page's stylesheet defines.
LINE_COLOURS = 6
LINE_CLASSES = {"Invalid": " refused", "Expected": " expected"}
# The kinds of lines that have dots, and those whose points are connected. Independent `Samples` are not connected.
WITH_DOTS, CONNECTED = ("Measured", "Invalid", "Samples"), ("Measured", "Timeline", "Expected")
MIDDLE = 'text-anchor="middle"'
# A picture is a file of its own, so it cannot use the stylesheet of a page.
PICTURE_STYLE = """<style>
.grid { stroke: #dde1e6 } polyline, circle, .key { stroke: currentColor; stroke-width: 2 } polyline { fill: none }
circle { fill: currentColor } circle.refused { fill: #fff } .expected { stroke-dasharray: 6 5; stroke-width: 1.5 }
.whisker { fill: none; stroke: currentColor; stroke-width: 1.2 }
.c0 { color: #2458c5 } .c1 { color: #b4540a } .c2 { color: #1a7f4b }
.c3 { color: #8a3ab9 } .c4 { color: #555b63 } .c5 { color: #b3266b }
</style>"""
PICTURE_COLUMNS = 2
PICTURE_TOP = 60
LEGEND_LINE_HEIGHT = 18


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(content)}</text>'


def box(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height}" fill="{colour}"/>'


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
            return [10.0**power for power in range(self.low, int(self.high) + 1)]
        power = 10.0 ** math.floor(math.log10(self.high / TICKS_MAX))
        step = next(times * power for times in (1, 2, 5, 10, 20) if times * power * TICKS_MAX >= self.high)
        return [step * count for count in range(int(self.high / step) + 1)]


def short(value: float) -> str:
    """Formats a number for an axis: 0.05, 800, 15k, 1.5M."""
    return f"{value / 1e6:.4g}M" if value >= 1e6 else f"{value / 1e3:.4g}k" if value >= 1e4 else f"{value:.4g}"


def style(line: dict[str, Any]) -> str:
    return f"c{line['colour'] % LINE_COLOURS}{LINE_CLASSES.get(line['kind'], '')}"


@dataclasses.dataclass
class LineChart:
    """scripts/scaling/src/report/chart.rs describes the fields. A point with a coordinate of None is omitted."""

    x_label: str
    y_label: str
    is_log: bool
    marks: list[float]
    lines: list[dict[str, Any]]
    events: list[Any] = dataclasses.field(default_factory=list)
    whiskers: str = ""

    def __post_init__(self) -> None:
        def drawable(line: dict[str, Any]) -> dict[str, Any]:
            return line | {
                key: [each for each in line.get(key, []) if None not in each] for key in ("points", "ranges")
            }

        self.lines = [line for line in map(drawable, self.lines) if line["points"]]
        points = [point for line in self.lines for point in line["points"] + line["ranges"]]
        self.x = Axis([across for across, *_ in points] + self.marks, False, LEFT, RIGHT)
        self.y = Axis([up for _, *ups in points for up in ups], self.is_log, BOTTOM, TOP)

    def shifts(self) -> dict[int, float]:
        """Returns the pixels by which each colour is moved sideways, so that no curve hides another."""
        spans = [
            (line["colour"], across, self.y(max(ups)) - DOT_RADIUS, self.y(min(ups)) + DOT_RADIUS)
            for line in self.lines
            if line["kind"] in WITH_DOTS
            for across, *ups in line["points"] + line["ranges"]
        ]
        hidden = {
            colour
            for (colour, across, top, bottom), other in itertools.permutations(spans, 2)
            if colour != other[0] and across == other[1] and top <= other[3] and other[2] <= bottom
        }
        return {colour: SHIFT * (index - (len(hidden) - 1) / 2) for index, colour in enumerate(sorted(hidden))}

    def remark(self) -> str:
        """Returns the legend's explanation of the whiskers, or an empty string if there are none."""
        return f"whiskers: {self.whiskers}" * any(line["ranges"] for line in self.lines)

    def axes(self) -> Iterator[str]:
        x, y = self.x, self.y
        yield text((LEFT + RIGHT) / 2, LINES_HEIGHT - 8, self.x_label, MIDDLE)
        for tick in y.ticks():
            yield f'<line class="grid" x1="{LEFT}" x2="{RIGHT}" y1="{y(tick):.1f}" y2="{y(tick):.1f}"/>'
            yield text(LEFT - 6, y(tick) + 4, short(tick), 'text-anchor="end"')
        free_from = 0.0
        for mark in self.marks or x.ticks():
            if x(mark) >= free_from:
                yield text(x(mark), BOTTOM + 16, short(mark), MIDDLE)
                free_from = x(mark) + LABEL_WIDTH

    def periods(self) -> Iterator[str]:
        free_from = 0.0
        for period, label in self.events:
            start, width = self.x(period["start"]), self.x(period["end"]) - self.x(period["start"])
            yield f'<rect class="period" x="{start:.1f}" y="{TOP}" width="{width:.1f}" height="{BOTTOM - TOP}"/>'
            yield f'<line class="event" x1="{start:.1f}" x2="{start:.1f}" y1="{TOP}" y2="{BOTTOM}"/>'
            yield text(max(start, free_from), TOP - 4, label, MIDDLE)
            free_from = max(start, free_from) + LABEL_WIDTH

    def curves(self) -> Iterator[str]:
        y, shifts = self.y, self.shifts()
        for line in self.lines:
            shift = shifts.get(line["colour"], 0) if line["kind"] in WITH_DOTS else 0
            for across, low, high in line["ranges"]:
                start, top = f"{self.x(across) + shift - DOT_RADIUS:.1f},{y(low):.1f}", f"{y(high):.1f}"
                path = f"M{start}h{2 * DOT_RADIUS}h-{DOT_RADIUS}V{top}h-{DOT_RADIUS}h{2 * DOT_RADIUS}"
                yield f'<path class="whisker {style(line)}" d="{path}"/>'
            if line["kind"] in CONNECTED:
                places = " ".join(f"{self.x(across) + shift:.1f},{y(up):.1f}" for across, up in line["points"])
                # Of two curves at the same height, the one that is drawn first is wider, so that its edges show.
                width = f' style="stroke-width: {2.4 - math.copysign(0.9, shift):.1f}"' if shift else ""
                yield f'<polyline class="{style(line)}" points="{places}"{width}/>'
            for across, up in line["points"] if line["kind"] in WITH_DOTS else []:
                place = f'cx="{self.x(across) + shift:.1f}" cy="{y(up):.1f}" r="{DOT_RADIUS}"'
                tooltip = f"<title>{escape(line['name'])}, {short(across)}: {short(up)}</title>"
                yield f'<circle class="{style(line)}" {place}>{tooltip}</circle>'

    def figure(self) -> str:
        """Returns an HTML figure with the chart and its legend. The colours come from the page's stylesheet."""
        keys = "".join(f'<span><i class="{style(line)}"></i>{escape(line["name"])}</span>' for line in self.lines)
        keys += f"<span>{escape(self.remark())}</span>" * bool(self.remark())
        title = escape(f"{self.y_label} over {self.x_label}")
        head = f'<svg class="chart" viewBox="0 0 {LINES_WIDTH} {LINES_HEIGHT}" role="img" aria-label="{title}">'
        caption = f'<figcaption class="key"><b>{escape(self.y_label)}</b>{keys}</figcaption>'
        return "\n".join(
            [f"<figure>{head}", *self.axes(), *self.periods(), *self.curves(), f"</svg>\n{caption}</figure>"]
        )

    def legend(self) -> Iterator[str]:
        for index, line in enumerate(self.lines):
            y = LINES_HEIGHT + LEGEND_LINE_HEIGHT * (index + 0.5)
            if line["kind"] not in CONNECTED:
                yield f'<circle class="{style(line)}" cx="{LEFT + 11}" cy="{y}" r="{DOT_RADIUS}"/>'
            else:
                yield f'<line class="key {style(line)}" x1="{LEFT}" x2="{LEFT + 22}" y1="{y}" y2="{y}"/>'
            yield text(LEFT + 30, y + 4, line["name"])
        if remark := self.remark():
            yield text(LEFT, LINES_HEIGHT + LEGEND_LINE_HEIGHT * (len(self.lines) + 0.5) + 4, remark, 'fill="#555b63"')


def picture(title: str, charts: list[LineChart]) -> str:
    """Returns the SVG text of line charts side by side, each with its legend."""
    row_height = PICTURE_TOP + LINES_HEIGHT + LEGEND_LINE_HEIGHT * max(len(chart.lines) + 1 for chart in charts)
    height = row_height * math.ceil(len(charts) / PICTURE_COLUMNS) + LEGEND_LINE_HEIGHT
    parts = [PICTURE_STYLE, box(0, 0, WIDTH, height, "#fff"), text(12, 24, title, 'font-size="16" font-weight="bold"')]
    for index, chart in enumerate(charts):
        row, column = divmod(index, PICTURE_COLUMNS)
        parts.append(f'<g transform="translate({column * WIDTH // PICTURE_COLUMNS} {PICTURE_TOP + row * row_height})">')
        parts += [
            text(12, 0, chart.y_label, 'font-weight="bold"'),
            *chart.axes(),
            *chart.curves(),
            *chart.legend(),
            "</g>",
        ]
    return document(title, height, parts)


if __name__ == "__main__":
    fields = json.load(sys.stdin)
    if "charts" in fields:
        print(picture(fields["title"], [LineChart(**chart) for chart in fields["charts"]]))
    else:
        print(LineChart(**fields).figure())
