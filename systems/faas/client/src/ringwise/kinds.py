"""Lets a wrapper call every kind of function: plain functions, coroutine functions and both kinds of generators.

A slot runs the coroutine or generator that a task's function returns. The client's wrappers cannot leave that to the
slot, because they combine several results or have work to do after the function has ended.
"""

from __future__ import annotations

import types
from collections.abc import Callable
from typing import Any

# Workers omit frames with this file name from tracebacks.
UNSHOWN = "<ringwise_slot/call>"


def finisher() -> Callable[[Any], Any]:
    """Returns a function that turns the return value of a call into the result of its task, as a slot does.

    The function is a closure, which is pickled by value, so workers do not need ringwise installed.
    """

    async def items_of(values: Any) -> list[Any]:
        items = []
        async for item in values:
            items.append(item)
        return items

    def finish(value: Any) -> Any:
        kind = type(value)
        if kind is types.GeneratorType:
            return list(value)
        if kind is not types.CoroutineType and kind is not types.AsyncGeneratorType:
            return value
        import asyncio
        import sys

        run = getattr(sys, "_ringwise_run", asyncio.run)  # A slot with an initializer keeps one event loop.
        return run(value if kind is types.CoroutineType else items_of(value))

    for each in (items_of, finish):
        each.__code__ = each.__code__.replace(co_filename=UNSHOWN)
    return finish
