"""Draws sampled call stacks as a small SVG flame graph, with the callers at the top.

As a program, it reads a JSON object with `title` and `folded` from the standard input, and prints the graph.
"""

import json
import sys
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from html import escape
from typing import NamedTuple

from benchmarks.chart import box, text

WIDTH = 1200
TOP = 50
FRAME_HEIGHT = 15
CHARACTER_WIDTH = 6.1
# Frames that are narrower than this many pixels are omitted, which keeps a graph small enough for the repository.
FRAME_WIDTH_MIN = 12
KERNEL_COLOURS = ["#f3b562", "#f0a04b", "#f6c98a"]
USER_COLOURS = ["#9cc3e6", "#82b3df", "#b7d4ed"]
# In folded stacks, this suffix marks the frames of the kernel.
KERNEL = "_[k]"


class Frame(NamedTuple):
    is_kernel: bool
    name: str


# The number of samples of each call stack. The outermost frame comes first.
Stacks = Counter[tuple[Frame, ...]]


def fold(stacks: Stacks) -> str:
    """Returns the usual input of flame graph tools: a line for each stack, with its frames and its sample count."""
    lines = {";".join(name + KERNEL * is_kernel for is_kernel, name in stack): count for stack, count in stacks.items()}
    return "".join(f"{line} {count}\n" for line, count in sorted(lines.items()))


def unfold(folded: str) -> Stacks:
    """Parses the output of `fold`. Malformed lines are skipped."""
    stacks: Stacks = Counter()
    for line, _, count in (line.rpartition(" ") for line in folded.splitlines()):
        if count.isdecimal():
            stacks[tuple(Frame(name.endswith(KERNEL), name.removesuffix(KERNEL)) for name in line.split(";"))] += int(
                count
            )
    return stacks


def layout(stacks: Stacks, scale: float, x: float = 0, depth: int = 0) -> Iterator[tuple[Frame, float, float, int]]:
    """Yields each frame with its left edge, width and depth. `scale` is the width of one sample."""
    callees: dict[Frame, Stacks] = defaultdict(Counter)
    for stack, count in stacks.items():
        if len(stack) > depth:
            callees[stack[depth]][stack] = count
    for frame, part in sorted(callees.items()):
        if (width := part.total() * scale) >= FRAME_WIDTH_MIN:
            yield frame, x, width, depth
            yield from layout(part, scale, x, depth + 1)
            x += width


def draw(title: str, stacks: Stacks) -> str:
    legend = f"{stacks.total():,} samples. Orange is the kernel, and blue is user space. Frames under 1 % are omitted."
    parts = [text(4, 20, title, 'font-size="15" font-weight="bold"'), text(4, 38, legend, 'font-size="12"')]
    height = TOP
    for frame, x, width, depth in layout(stacks, WIDTH / max(1, stacks.total())):
        y = TOP + depth * FRAME_HEIGHT
        height = max(height, y + FRAME_HEIGHT)
        colours = KERNEL_COLOURS if frame.is_kernel else USER_COLOURS
        shape = box(x, y, width - 1, FRAME_HEIGHT - 1, colours[zlib.crc32(frame.name.encode()) % len(colours)])
        length = int((width - 4) / CHARACTER_WIDTH)
        name = frame.name if len(frame.name) <= length else frame.name.rpartition("::")[2][:length]
        label = text(x + 2, y + 10, name) if length > 3 else ""
        parts.append(f"<g><title>{escape(frame.name)} {width / WIDTH:.1%}</title>{shape}{label}</g>")
    size = f'width="{WIDTH}" viewBox="0 0 {WIDTH} {height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="monospace" font-size="10">'
    return "\n".join([head, box(0, 0, WIDTH, height, "#fff"), *parts, "</svg>\n"])


if __name__ == "__main__":
    arguments = json.load(sys.stdin)
    print(draw(arguments["title"], unfold(arguments["folded"])))
