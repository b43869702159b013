"""Draws the samples of a soak test: a panel for each resource, with a line for each server."""

from benchmarks.chart import WIDTH, Axis, box, document, short, text

# The title of each panel, and whether its axis is logarithmic.
PANELS = {
    "memory": ("Memory, in MB", False),
    "descriptors": ("File descriptors", False),
    "disk": ("Disk use, in MB", False),
    "p99": ("p99 of the checked requests in each round, in ms", True),
}
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#555", "#56b4e9")
PANEL_WIDTH, PANEL_HEIGHT = WIDTH // 2, 250
LEGEND_HEIGHT = 60


def draw(samples: list[dict]) -> str:
    """Returns the SVG text of the chart."""
    height = LEGEND_HEIGHT + 2 * PANEL_HEIGHT
    colours = dict(zip(dict.fromkeys(sample["server"] for sample in samples), COLOURS, strict=False))
    parts = [box(0, 0, WIDTH, height, "#fff"), text(12, 48, "Grey lines mark the rounds in which servers are killed.")]
    for index, (server, colour) in enumerate(colours.items()):
        parts += [box(12 + 115 * index, 14, 12, 12, colour), text(30 + 115 * index, 25, server)]
    for index, resource in enumerate(PANELS):
        row, column = divmod(index, 2)
        parts += panel(samples, resource, colours, column * PANEL_WIDTH, LEGEND_HEIGHT + row * PANEL_HEIGHT)
    return document("A soak test of all servers", height, parts)


def panel(samples: list[dict], resource: str, colours: dict[str, str], left: int, top: int) -> list[str]:
    title, is_log = PANELS[resource]
    samples = [sample for sample in samples if sample[resource] is not None]
    x = Axis([sample["minute"] for sample in samples], False, left + 50, left + PANEL_WIDTH - 24)
    y = Axis([sample[resource] for sample in samples], is_log, top + PANEL_HEIGHT - 40, top + 28)
    parts = [text(x.first, top + 18, title, 'font-weight="bold"')]
    for minute in {sample["minute"] for sample in samples if sample["action"] == "kills"}:
        parts.append(box(x(minute), y.last, 1, y.first - y.last, "#d5d8dc"))
    for tick in y.ticks():
        parts.append(box(x.first, y(tick), x.last - x.first, 1, "#eceef0"))
        parts.append(text(x.first - 6, y(tick) + 4, short(tick), 'text-anchor="end" font-size="11"'))
    for tick in x.ticks():
        parts.append(text(x(tick), y.first + 16, f"{short(tick)} min", 'text-anchor="middle" font-size="11"'))
    for server, colour in colours.items():
        points = " ".join(f"{x(s['minute']):.0f},{y(s[resource]):.1f}" for s in samples if s["server"] == server)
        parts.append(f'<polyline fill="none" stroke="{colour}" stroke-width="1.2" points="{points}"/>')
    return parts
