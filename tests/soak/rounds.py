"""Drives the servers of the soak test through rounds of load, and samples their resources after each round."""

import collections
import concurrent.futures
import http.client
import itertools
import math
import threading
import time

from soak.service import Action, Service

# The load of successive rounds, as a share of each server's peak.
SHARES = (0.2, 0.5, 1.0, 0.05, 0.7)
# A restart would hide a leak, so servers are killed and upgraded only before and after this part of the run.
UNINTERRUPTED = (0.25, 0.95)
CRASH_EVERY_ROUNDS = 4
UNAVAILABLE = (OSError, http.client.HTTPException)


class Driver:
    """Runs the rounds of one server, and counts what has happened to it."""

    def __init__(self, service: Service, round_seconds: float) -> None:
        self.service = service
        self.round_seconds = round_seconds
        self.numbers = itertools.count()
        self.actions = itertools.cycle(service.actions())
        self.upgrades = itertools.cycle(service.upgrades())
        self.counts = collections.Counter()

    def choose_action(self, index: int, rounds: int) -> Action:
        if not UNINTERRUPTED[0] <= index / rounds < UNINTERRUPTED[1]:
            if index % CRASH_EVERY_ROUNDS == 1:
                return Action("kills", self.service.crash, is_disruptive=True)
            if index % 2 == 0 and (upgrade := next(self.upgrades, None)):
                return upgrade
        return next(self.actions)

    def run_round(self, index: int, rounds: int) -> dict:
        """Returns the round's sample. Its `problems` fail the test, but the run continues, to show their effects."""
        share, action = SHARES[index % len(SHARES)], self.choose_action(index, rounds)
        latencies, errors, problems = [], [], []
        has_acted = threading.Event()
        try:
            with (
                self.service.under_load(share, self.round_seconds) as load,
                concurrent.futures.ThreadPoolExecutor() as pool,
            ):
                client = pool.submit(self.send_requests, share, has_acted, latencies, errors)
                try:
                    time.sleep(self.round_seconds / 3)
                    action.run()
                finally:
                    has_acted.set()
                client.result()
            self.counts.update({action.name: 1, "requests": len(latencies) + load["requests"]})
            # A request that was still unsent when loadgen ended has never reached the server.
            errors += [f"loadgen: {count} {kind}" for kind, count in load["errors"].items() if kind != "unsent"]
            self.service.verify()
        except (AssertionError, *UNAVAILABLE) as error:
            problems.append(repr(error))
        if not action.is_disruptive:
            problems += errors[:3]
        p99 = sorted(latencies)[math.ceil(0.99 * len(latencies)) - 1] * 1000 if latencies else None
        return {**self.service.usage(), "p99": p99, "action": action.name, "problems": problems}

    def send_requests(self, share: float, has_acted: threading.Event, latencies: list, errors: list) -> None:
        end = time.monotonic() + self.round_seconds
        interval = 1 / max(1, share * self.service.requests_per_second)
        while (start := time.monotonic()) < end or not has_acted.is_set():
            try:
                self.service.request(next(self.numbers))
                latencies.append(time.monotonic() - start)
            except UNAVAILABLE as error:
                errors.append(repr(error))
            time.sleep(max(0, start + interval - time.monotonic()))


def run(drivers: list[Driver], seconds: float, round_seconds: float):
    """Yields a sample of each server after each round. The rounds of all servers start together."""
    rounds = round(seconds / round_seconds)
    start = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(len(drivers)) as pool:
        for index in range(rounds):
            futures = [pool.submit(driver.run_round, index, rounds) for driver in drivers]
            samples = [future.result() for future in futures]
            minute = (time.monotonic() - start) / 60
            for driver, sample in zip(drivers, samples, strict=True):
                yield {"server": driver.service.name, "minute": minute, "progress": index / rounds, **sample}
