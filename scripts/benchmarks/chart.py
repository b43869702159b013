"""Draws ratios and their confidence intervals as an SVG bar chart.

The axis is logarithmic, so the bars for the ratios 2 and 1/2 have the same length.
"""

import math
from html import escape

from ratios import PER_CPU_SECOND, PER_SECOND, Figure

WIDTH = 880
PLOT_LEFT = 390
PLOT_RIGHT = 825
PLOT_TOP = 76
ROW_HEIGHT = 32
BAR_HEIGHT = 12
# The axis extends at most from 2**POWER_MIN to 2**POWER_MAX. Bars and intervals beyond that range are cut off.
POWER_MIN, POWER_MAX = -4, 7
OTHER = "time or memory"
COLOURS = {PER_CPU_SECOND: "#5b9bd5", PER_SECOND: "#eda63a", OTHER: "#5cbf9f"}


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(content)}</text>'


def box(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height}" fill="{colour}"/>'


def draw(title: str, rows: dict[str, dict[str, Figure]]) -> str:
    """Returns the SVG text of a chart. `rows` maps the label of each row to a dictionary from unit to figure."""
    everything = [figure for row in rows.values() for figure in row.values()]
    first = math.floor(math.log2(max(2**POWER_MIN, min(0.5, *(figure.low for figure in everything)))))
    last = math.ceil(math.log2(min(2**POWER_MAX, max(2, *(figure.high for figure in everything)))))
    bottom = PLOT_TOP + ROW_HEIGHT * len(rows)

    def x_of(ratio: float) -> float:
        power = math.log2(min(max(ratio, 2**first), 2**last))
        return PLOT_LEFT + (PLOT_RIGHT - PLOT_LEFT) * (power - first) / (last - first)

    parts = [box(0, 0, WIDTH, bottom + 30, "#fff"), text(12, 24, title, 'font-size="16" font-weight="bold"')]
    parts.append(text(12, 43, "Above 1×, Ringwise is better. The lines are 95 % confidence intervals."))
    units = {unit if unit in COLOURS else OTHER for row in rows.values() for unit in row}
    for index, unit in enumerate(unit for unit in COLOURS if unit in units):
        x = PLOT_LEFT + 145 * index
        parts += [box(x, 55, BAR_HEIGHT, BAR_HEIGHT, COLOURS[unit]), text(x + 17, 66, unit)]
    parts += [box(0, y, WIDTH, ROW_HEIGHT, "#f4f5f7") for y in range(PLOT_TOP, bottom, 2 * ROW_HEIGHT)]
    for ratio in (2**power for power in range(first, last + 1)):
        parts.append(box(x_of(ratio) - 0.5, PLOT_TOP, 1, bottom - PLOT_TOP, "#222" if ratio == 1 else "#d5d8dc"))
        tick = f"{ratio}×" if ratio >= 1 else f"1/{1 / ratio:g}"
        parts.append(text(x_of(ratio), bottom + 18, tick, 'text-anchor="middle" font-size="11"'))
    for index, (label, row) in enumerate(rows.items()):
        middle = PLOT_TOP + ROW_HEIGHT * (index + 0.5)
        parts.append(text(12, middle + 4, label))
        for position, (unit, figure) in enumerate(row.items()):
            y = middle + (BAR_HEIGHT + 1) * (position - len(row) / 2)
            left, right = sorted([x_of(1), x_of(figure.ratio)])
            parts.append(box(left, y, right - left, BAR_HEIGHT, COLOURS.get(unit, COLOURS[OTHER])))
            parts.append(box(x_of(figure.low), y + 5.25, x_of(figure.high) - x_of(figure.low), 1.5, "#222"))
            value = f"{figure.ratio:.2f}" + "*" * bool(figure.invalid)
            parts.append(text(x_of(max(figure.high, 1)) + 5, y + 10, value, 'font-size="11"'))
    if any(figure.invalid for figure in everything):
        parts.append(text(12, bottom + 18, "* Some rounds were disturbed, or limited by the client.", 'font-size="11"'))
    size = f'width="{WIDTH}" viewBox="0 0 {WIDTH} {bottom + 30}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" font-family="sans-serif" font-size="13">'
    return "\n".join([head, f"<title>{escape(title)}</title>", *parts, "</svg>\n"])
