"""Keeps a client busy while a test does something else."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor


@contextlib.contextmanager
def repeating(*actions: Callable[[], object]) -> Iterator[None]:
    """Calls each action in a thread of its own, at least once and until the block ends. Raises an action's error."""
    is_done = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        action()
        while not is_done.is_set():
            action()

    with ThreadPoolExecutor(len(actions)) as pool:
        threads = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            is_done.set()
    for thread in threads:
        thread.result()
