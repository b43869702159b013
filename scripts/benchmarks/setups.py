"""The types that describe a measurement.

A set-up is a group of servers that are compared with each other: our program and its peers (similar programs, such as
Redis). These servers are called contestants. A row is one benchmark, which applies the same load to each contestant of
a set-up in turn.
"""

import dataclasses
import enum
from collections.abc import Callable
from functools import partial

from benchmarks.ratios import Sample
from benchmarks.testbed import CPUS, Server, Testbed
from benchmarks.tools import KNOWN

TURN_SECONDS = 0.1
# For a load whose client is slow to start, or whose measurement needs more requests.
LONG_TURN_SECONDS = 0.3


class Tier(enum.IntEnum):
    """The runs that include a row, unless --only selects the rows."""

    # The rows that HEADLINE in rows/__init__.py names.
    HEADLINE = 0
    # Runs with --all.
    EXTRA = 1
    # Runs only when --only or --published selects it.
    SPECIAL = 2


@dataclasses.dataclass
class Row:
    name: str
    title: str
    load: Callable[[Testbed, Server], Sample]
    # The tools that the load needs, separated by spaces.
    tools: str = "loadgen"
    tier: Tier = Tier.EXTRA
    # Whether --profile includes this row. It is False if the result does not depend on CPU time, as for memory use.
    has_profile: bool = True
    # The value of `bed.seconds` in one turn. With None, the load runs only once on each server, for example because it
    # needs a server in its initial state.
    turn_seconds: float | None = TURN_SECONDS

    def turns(self, seconds: float) -> int:
        """Returns the number of turns into which a round divides a measurement of this length."""
        return max(1, round(seconds / self.turn_seconds)) if self.turn_seconds else 1


Special = partial(Row, tier=Tier.SPECIAL)
Slow = partial(Row, turn_seconds=LONG_TURN_SECONDS)
SlowSpecial = partial(Slow, tier=Tier.SPECIAL)
# A row that cannot be divided into turns.
Undivided = partial(Row, turn_seconds=None)
# A row that reports times or sizes of its own instead of a rate, once in each round.
Experiment = partial(Undivided, tier=Tier.SPECIAL, has_profile=False)


@dataclasses.dataclass
class Setup:
    title: str
    # The first contestant is our program. If it is the only one, the rows report medians instead of ratios.
    contestants: list[str]
    start: Callable[[Testbed, str], Server]
    rows: list[Row]
    has_one_core: bool = False
    # The tools that `start` needs besides the contestants, separated by spaces.
    tools: str = ""

    @property
    def cpus(self) -> list[int]:
        return CPUS[:1] if self.has_one_core else CPUS

    def tools_of(self, row: Row) -> set[str]:
        return {*map(tool_of, self.contestants)} & KNOWN | {*self.tools.split(), *row.tools.split()}


def tool_of(contestant: str) -> str:
    """Returns a contestant's program. The rest of a name such as "Redis with I/O threads" is its configuration."""
    return contestant.split()[0]


def has_peer(contestants: list[str]) -> bool:
    """Returns whether the contestants include another program, and not only configurations of ours."""
    return len(set(map(tool_of, contestants))) > 1
