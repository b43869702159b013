"""The arguments and results of an application's tasks may be larger than a request."""

import base64
import pickle
import random

import pytest
from support.timeouts import WAIT_SECONDS_MAX

from faas.app_site import AppSite

STORES = ["log", "redis"]

LARGE_BYTES = 50_000_000


@pytest.fixture(scope="module")
def content():
    return random.Random(1).randbytes(LARGE_BYTES)


def test_large_arguments_and_results_survive_restarts(stores, tmp_path, content):
    site = AppSite(tmp_path, "archives", stores.new_durable())
    result = site.imported().reverse.delay(content)
    site.service.kill()
    site.service.start()
    site.worker()
    is_right = result.get(WAIT_SECONDS_MAX) == content[::-1]  # pytest would take minutes to show a difference.
    site.service.kill()
    site.service.start()
    is_kept = result.get(WAIT_SECONDS_MAX) == content[::-1]
    assert is_right and is_kept


@pytest.mark.extended
def test_large_values_pass_through_chains_and_retries(stores, tmp_path, content):
    site = AppSite(tmp_path, "archives", stores.new_durable())
    site.worker()
    tasks = site.imported()
    assert (tasks.reverse.s(content) | tasks.measure_again.s()).delay().get(WAIT_SECONDS_MAX) == LARGE_BYTES
    assert tasks.measure_again.delay("x" * LARGE_BYTES).get(WAIT_SECONDS_MAX) == LARGE_BYTES
    assert tasks.measure_again.delay(content, "shorten").get(WAIT_SECONDS_MAX) == 3
    failing = tasks.measure_again.delay(content, "extend")
    with pytest.raises(ValueError, match="submit a new task"):
        failing.get(WAIT_SECONDS_MAX)
    assert "extend" in site.service.get(f"/arguments/{failing.id}").json()["arguments"]


def test_a_raw_result_is_only_the_pickle(stores, tmp_path):
    site = AppSite(tmp_path, "archives", stores.new_durable())
    site.worker()
    reverse = site.imported().reverse
    done, failed = (f"/result/{reverse.delay(each).id}?wait={WAIT_SECONDS_MAX}" for each in ("abc", None))
    raw = site.service.get(f"{done}&raw=true")
    assert (raw.headers["Content-Type"], pickle.loads(raw.content)) == ("application/octet-stream", "cba")
    assert base64.b64decode(site.service.get(done).json()["result"]) == raw.content
    assert site.service.get(f"{failed}&raw=true").json()["status"] == "FAILED"
