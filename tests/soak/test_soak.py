"""Runs all servers together under a changing load, with deploys, hot upgrades, renewals, snapshots, schedules and kills.

`scripts/test soak` runs the long version, which also fails if memory, descriptors or disk use grow.
"""

import json
import os

import pytest
from balancer.acme import Site
from support.programs import ROOT

from soak import chart, growth, rounds
from soak.broker import Broker
from soak.stores import ReplicatedStore, Store
from soak.website import Website
from soak.work import Functions, Network, Scheduler

pytestmark = pytest.mark.usefixtures("example_hosts")

RESULTS = ROOT / "target/soak"


def soak(folder, seconds, round_seconds, on_sample, may_stall=False):
    """Returns the samples. Fails if a server has lost a write, or if an action or an event has never happened."""
    site = Site("")
    # The balancer renews a certificate after two thirds of its lifetime.
    with (
        site.pebble(lifetime_seconds=max(60, 6 * round_seconds)),
        Website(folder / "Website", site, may_stall) as website,
    ):
        kinds = (Store, ReplicatedStore, Scheduler, Functions, Network, Broker)
        services = [website, *(kind(folder / kind.__name__) for kind in kinds)]
        for service in services:
            service.start()
        drivers = [rounds.Driver(service, round_seconds) for service in services]
        samples = []
        for sample in rounds.run(drivers, seconds, round_seconds):
            samples.append(sample)
            on_sample(sample)
        assert [sample for sample in samples if sample["problems"]] == []
        for driver in drivers:
            planned = [*driver.service.actions(), *driver.service.upgrades()]
            actions = dict.fromkeys(["kills", *(action.name for action in planned)], 0)
            counts = actions | driver.counts | driver.service.events()
            print(f"{driver.service.name}: {', '.join(f'{count:,} {name}' for name, count in counts.items())}")
            assert all(counts.values()), (driver.service.name, counts)
            driver.service.stop()
    return samples


def test_no_server_loses_a_write_in_a_short_soak(tmp_path):
    # Other tests run at the same time, so any client may stall.
    samples = soak(tmp_path, seconds=30, round_seconds=5, on_sample=print, may_stall=True)
    assert chart.draw(samples).count("<polyline") == 7 * len(chart.PANELS)


@pytest.mark.by_hand
@pytest.mark.timeout(0)
def test_no_server_grows_or_loses_a_write_in_a_long_soak(tmp_path):
    def record(sample):
        print(json.dumps(sample), file=file, flush=True)
        if sample["problems"]:
            print(sample)

    RESULTS.mkdir(parents=True, exist_ok=True)
    try:
        with (RESULTS / "samples.jsonl").open("w") as file:
            samples = soak(tmp_path, 60 * float(os.environ.get("RINGWISE_SOAK_MINUTES", "120")), 30, record)
    finally:
        recorded = [json.loads(line) for line in (RESULTS / "samples.jsonl").read_text().splitlines()]
        (RESULTS / "soak.svg").write_text(chart.draw(recorded))
        print(f"The chart and the samples are in {RESULTS}.")
    assert growth.grown(samples) == []


@pytest.mark.parametrize("resource", growth.LIMITS)
def test_a_leak_counts_as_growth_but_warming_up_and_compacting_do_not(resource):
    def grown(value):
        steady = dict.fromkeys(growth.LIMITS, 50)
        return growth.grown([{"server": "s", "progress": n / 240, **steady, resource: value(n)} for n in range(240)])

    [sentence] = grown(lambda n: 50 + n / 5)
    assert sentence.startswith(f"s: the {resource} grew")
    assert grown(lambda n: min(n, 80)) == []
    assert grown(lambda n: 50 + n % 12) == []
