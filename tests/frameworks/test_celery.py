"""Tests dht as the broker of Celery, and the move of a busy Celery application from Redis to dht."""

import pytest
from dht.external import functions_of, run_function
from support.installs import conda_program
from support.ports import claim


@pytest.mark.parametrize("function", functions_of("frameworks/celery_jobs.py"))
def test_celery(function, server):
    run_function(function, server, "requirements.txt")


def test_no_job_is_lost_in_the_cut_over(server, full):
    function = "frameworks/celery_cutover.py:test_no_job_is_lost_in_the_cut_over"
    try:
        redis = conda_program("redis-server", "8.8.0")
    except FileNotFoundError:
        pytest.skip("Redis 8 cannot be installed without micromamba")
    variables = {"BROKER": f"127.0.0.1:{claim()}", "REDIS": redis}
    run_function(function, server, "requirements.txt", **variables, **({"FULL": 1} if full else {}))
