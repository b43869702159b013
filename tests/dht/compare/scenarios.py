"""Plays scenarios with several connections against dht and Redis 7.4, and compares the replies."""

import sys

from support.redis_server import Redis
from support.reference_servers import references

from dht.server import Server


def compare(scenarios, rounds):
    """Plays each scenario `rounds` times on both servers, and exits with status 1 if a reply differs.

    Each element of `scenarios` is a pair `(run, scenario)`. The function `run` takes a server's address, the scenario
    and the number of the round. It plays the scenario, and yields each step with its reply.
    """
    reference = next((each for each in references()[0] if each.version == (7, 4)), None)
    if reference is None:
        print("  SKIPPED: Redis 7.4 is not available")
        return
    differing = 0
    with Redis(reference.program) as redis, Server("--log-level", "error") as dht:
        for run, scenario in scenarios:
            for number in range(rounds):
                expected, found = (list(run(server.resp, scenario, number)) for server in (redis, dht))
                for (step, theirs), (_, ours) in zip(expected, found, strict=True):
                    if theirs != ours:
                        differing += 1
                        print(f"  {scenario}\n    round {number}, {step}\n    redis {theirs}\n    dht   {ours}")
    print(f"  {len(scenarios)} scenarios in {rounds} rounds, {differing} differing replies")
    sys.exit(1 if differing else 0)
