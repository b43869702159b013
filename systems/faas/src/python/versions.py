"""Checks that bytecode was compiled by this minor version of Python.

Bytecode from another version can crash the interpreter or compute wrong results.
"""

from __future__ import annotations

import dis
import opcode
import sys
from collections.abc import Mapping, Sequence
from types import CodeType
from typing import Any, NamedTuple

OURS = f"{sys.version_info[0]}.{sys.version_info[1]}"
LAYOUTS = {15: "3.7 or older", 16: "3.8 or 3.9"}
RESUMES = {(151, 0): "3.11 or 3.12", (149, 0): "3.13", (128, 0): "3.14 or 3.15"}  # RESUME opcode and argument.
CODE, FLAGS = 6, 5
GENERATORS = 0x20 | 0x80 | 0x200
LEAVES = {"RETURN_VALUE", "RETURN_CONST", "RAISE_VARARGS", "RERAISE", "INTERPRETER_EXIT"}
HAS_DEPTHS = sys.version_info >= (3, 9)  # 3.8 runs `finally` as a subroutine, whose stack depth is hard to track.
GOES = {"JUMP_ABSOLUTE", "JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT"}
# Python's optimizer rewrites other instructions into these. They take no argument, but the old argument byte remains.
REWRITTEN = {"NOP", "ROT_TWO", "ROT_THREE", "ROT_FOUR"}

KNOWN_MAX = 1000
known: set[tuple[Any, ...]] = set()  # Code that passed the check. A resent function is not checked again.


class Numbers(NamedTuple):
    """The opcodes that start a function from Python 3.11 on, and the inline cache size of each opcode."""

    resume: int
    free_vars: int
    cell: int
    generator: int
    pop: int
    caches: Mapping[int, int]
    defined: frozenset[int]


def numbers_of_ours() -> Numbers:
    caches: Any = getattr(opcode, "_inline_cache_entries", {})
    if not isinstance(caches, Mapping):
        caches = {opcode.opname[number]: count for number, count in enumerate(caches)}
    names = ("RESUME", "COPY_FREE_VARS", "MAKE_CELL", "RETURN_GENERATOR", "POP_TOP")
    counts = {opcode.opmap[name]: count for name, count in caches.items() if count and name in opcode.opmap}
    resume, free_vars, cell, generator, pop = (opcode.opmap.get(name, -1) for name in names)
    return Numbers(resume, free_vars, cell, generator, pop, counts, frozenset(opcode.opmap.values()))


def other_maker(fields: Sequence[Any]) -> str | None:
    """Returns the Python version that created the code with these fields, or None if it is this version."""
    looked_at = tuple(fields[: CODE + 1]) + tuple(map(len, fields[CODE + 1 :][-2:]))
    if looked_at in known:
        return None
    found = find_maker(fields)
    if found is None:
        if len(known) >= KNOWN_MAX:
            known.clear()
        known.add(looked_at)
    return found


def find_maker(fields: Sequence[Any]) -> str | None:
    layout = 18 if sys.version_info >= (3, 11) else 16
    code = fields[CODE] if len(fields) > CODE else b""
    if len(fields) != layout or not isinstance(code, bytes):
        return maker(fields)
    if layout == 16:
        if is_of_310(fields) != (sys.version_info >= (3, 10)):
            return maker(fields)
        is_ours = all(opcode.opname[number][0] != "<" for number in code[::2])
    else:
        is_ours = fits(fields, numbers_of_ours())
    # Build the code object only if `is_ours` is true. Given unknown opcodes, the constructor writes past the end of the
    # bytecode.
    if is_ours and can_run(CodeType(*fields)):
        return None
    return maker(fields)


def maker(fields: Sequence[Any]) -> str:
    """Guesses which other Python version created code that this version has rejected.

    The result is never the running version, even if the code is in fact corrupt bytecode from the running version.
    """
    found = LAYOUTS.get(len(fields), "")
    if len(fields) == 16 and is_of_310(fields):
        found = "3.10"
    if len(fields) == 18:
        code = fields[CODE]
        found = next((RESUMES[each] for each in zip(code[::2], code[1::2]) if each in RESUMES), "3.16 or newer")
    others = [version for version in found.split(" or ") if version != OURS]
    return " or ".join(others) or "an unknown one"


def is_of_310(fields: Sequence[Any]) -> bool:
    """Whether the line table has the format of Python 3.10, in which the ranges cover the whole bytecode.

    The ranges of a 3.8 or 3.9 table also cover the whole bytecode if the function ends with unreachable code, but such
    a table begins with an empty range. In 3.10, a range is empty only if it skips 127 lines.
    """
    lines = fields[13]
    if not isinstance(lines, bytes) or sum(lines[::2]) != len(fields[CODE]):
        return False
    return lines[:1] != b"\0" or lines[1:2] == b"\x7f"


def fits(fields: Sequence[Any], numbers: Numbers) -> bool:
    """Whether the code has the expected prologue, and has zeroed inline caches wherever this version expects them."""
    code, free, cells = fields[CODE], len(fields[16]), len(fields[17])
    found: dict[int, int] = {}
    at = 0
    # From Python 3.15 on, the prologue of a generator expression has another RESUME, whose argument is not 0.
    while at < len(code) and code[at : at + 2] != bytes((numbers.resume, 0)):
        if code[at] == numbers.free_vars and code[at + 1] != free & 0xFF:
            return False
        found[code[at]] = found.get(code[at], 0) + 1
        at += 2
    generators = int(bool(fields[FLAGS] & GENERATORS))
    wanted = {numbers.free_vars: int(free > 0), numbers.cell: cells}
    wanted.update({numbers.generator: generators, numbers.pop: generators})
    if at >= len(code) or any(found.get(number, 0) != count for number, count in wanted.items()):
        return False
    while at < len(code):
        if code[at] == 0 or code[at] not in numbers.defined:
            return False
        space = 2 * numbers.caches.get(code[at], 0)
        at += 2
        if any(code[at : at + space]) or at + space > len(code):
            return False
        at += space
    return True


def can_run(code: CodeType) -> bool:
    """Whether every path through the code, ignoring exceptions, reaches valid instructions with enough operands."""
    try:
        steps = list(dis.get_instructions(code))
        following = {step.offset: after.offset for step, after in zip(steps, steps[1:])}
        by_offset = {step.offset: step for step in steps}
        is_generator = sys.version_info >= (3, 10) and bool(code.co_flags & GENERATORS)
        depths: dict[int, int] = {}
        todo = [(0, int(is_generator))]
        while todo:
            at, depth = todo.pop()
            if at in depths:
                if HAS_DEPTHS and depths[at] != depth:
                    return False
                continue
            depths[at] = depth
            step = by_offset[at]
            if step.opname[0] == "<" or (step.arg is None and code.co_code[at + 1] and step.opname not in REWRITTEN):
                return False
            if HAS_DEPTHS and step.opname == "RETURN_VALUE" and depth < 1:
                return False
            if step.opcode in dis.hasjrel or step.opcode in dis.hasjabs:
                todo.append((step.argval, depth + dis.stack_effect(step.opcode, step.arg, jump=True)))
            if step.opname not in LEAVES and step.opname not in GOES:
                todo.append((following[at], depth + dis.stack_effect(step.opcode, step.arg, jump=False)))
            if HAS_DEPTHS and todo and not 0 <= todo[-1][1] <= code.co_stacksize + 1:
                return False
    except (LookupError, ValueError, TypeError):
        return False
    return True
