"""Decides whether a server's use of a resource has grown during a soak test."""

import statistics

from soak.rounds import UNINTERRUPTED

# The parts of the run that are compared. The first starts once the caches have refilled after the last restart.
EARLY = (0.40, 0.60)
LATE = (UNINTERRUPTED[1] - 0.20, UNINTERRUPTED[1])
# For each resource: the statistic of a part, and the growth that is allowed as a share and as an amount. Pools of idle
# connections follow the load, so descriptors are judged by their minimum. Logs grow until they are compacted, so the disk
# use is judged by its peak.
LIMITS = {
    "memory": (statistics.median, 0.10, 2),
    "descriptors": (min, 0.05, 4),
    "disk": (max, 0.10, 2),
}


def grown(samples: list[dict]) -> list[str]:
    """Returns a sentence for each resource of each server that has grown."""
    found = []
    for server in dict.fromkeys(sample["server"] for sample in samples):
        for resource, (statistic, share, amount) in LIMITS.items():
            early, late = (
                statistic(s[resource] for s in samples if s["server"] == server and first <= s["progress"] < last)
                for first, last in (EARLY, LATE)
            )
            if late > early * (1 + share) + amount:
                found.append(f"{server}: the {resource} grew from {early:.1f} to {late:.1f}")
    return found
