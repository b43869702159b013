"""Measures one round of a set-up: starts new servers, and lets them take short turns under each load.

Two kinds of noise need different remedies. The speed of a machine changes within seconds, so the servers keep running
and alternate quickly. Two processes of one program differ for as long as they live, so no number of turns replaces a
restart. The turns of a round therefore become a single sample, and ratios.py takes the interval across the rounds.
"""

import contextlib
import http.client
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from benchmarks import slowdown
from benchmarks.loads import EmptyTurn
from benchmarks.ratios import INVALID, Sample, combined
from benchmarks.setups import Row, Setup
from benchmarks.testbed import Server, Testbed, undisturbed

FAILURES = (AssertionError, OSError, http.client.HTTPException, subprocess.SubprocessError)
# These errors occur if another version of a client prints its report in an unexpected format. They fail only the
# current set-up (a group of servers under comparison), and the run continues with the other set-ups.
PARSE_ERRORS = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError)
# These suffixes of a contestant's name stand for further instances of our program, which replace the peers.
BASELINE = " (baseline)"
COPY = " (copy)"
SLOWED = " (slowed)"
# A server that does no work for this long has failed.
STALL_SECONDS_MAX = 10


class Entrant(NamedTuple):
    bed: Testbed
    server: Server


def order(names: list[str], round_index: int, turn: int) -> list[str]:
    """Returns the order of the servers in a turn.

    Every second turn mirrors the one before it, which cancels a steady drift. The order rotates after each such pair,
    and between rounds, so that no server always comes first.
    """
    first = (round_index + turn // 2) % len(names)
    rotated = names[first:] + names[:first]
    return rotated[::-1] if turn % 2 else rotated


@contextlib.contextmanager
def started(setup: Setup, index: int, new_testbed: Callable[[str], Testbed]) -> Iterator[dict[str, Entrant]]:
    """Starts the contestants. `new_testbed` receives the suffix of a further instance, or an empty string.

    Our program and its peers share a testbed. A further instance has its own, because it needs the same directories.
    """
    with contextlib.ExitStack() as stack:
        beds: dict[str, Testbed] = {}
        entrants = {}
        for name in order(setup.contestants, index, 0):
            suffix = next((each for each in (BASELINE, COPY, SLOWED) if name.endswith(each)), "")
            if suffix not in beds:
                beds[suffix] = stack.enter_context(new_testbed(suffix))
            bed = beds[suffix]
            server = bed.call(setup.start, name.removesuffix(suffix))
            if suffix == SLOWED:
                slowdown.attach(bed, server)
            entrants[name] = Entrant(bed, server)
        yield {name: entrants[name] for name in setup.contestants}


def take_turn(row: Row, entrant: Entrant, others: list[Server]) -> Sample:
    """Measures one server. If a stall covers the whole turn, the turn is repeated at twice the length.

    One slow sync or a busy machine is enough for such a stall. The sample is then invalid, because it omits the stall.
    """
    bed, server = entrant
    remark: Sample = {}
    while True:
        try:
            return undisturbed(partial(bed.call, row.load, server), others) | remark
        except EmptyTurn as error:
            if bed.seconds >= STALL_SECONDS_MAX:
                raise
            remark = {INVALID: f"{error} in a turn of {bed.seconds:g} s"}
            bed.seconds *= 2


def alternate(row: Row, entrants: dict[str, Entrant], index: int, seconds: float) -> dict[str, Sample]:
    """Measures each server for `seconds` in total, and returns its sample for the round with this index."""
    count = row.turns(seconds)
    turns: dict[str, list[Sample]] = {name: [] for name in entrants}
    for turn in range(count):
        for name in order(list(entrants), index, turn):
            bed, server = entrants[name]
            # Each turn has its own seed, because a repeated write often changes nothing, and then costs less.
            bed.seconds, bed.seed = seconds / count, index * count + turn + 1
            others = [other.server for other in entrants.values() if other.server is not server]
            try:
                turns[name].append(take_turn(row, entrants[name], others))
            except (*FAILURES, *PARSE_ERRORS) as error:
                raise AssertionError(f"{row.name} on {name}: {error}") from error
    return {name: combined(samples) for name, samples in turns.items()}
