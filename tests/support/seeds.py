"""Selects the seeds of a comparison."""

import os


def selected_seeds(count: int) -> range:
    """Returns the seeds that RINGWISE_SEED or RINGWISE_SEEDS selects, or else the first `count` seeds."""
    if seed := os.environ.get("RINGWISE_SEED"):
        return range(int(seed), int(seed) + 1)
    first, _, end = os.environ.get("RINGWISE_SEEDS", str(count)).rpartition("..")
    return range(int(first or 0), int(end))
