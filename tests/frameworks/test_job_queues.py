"""Tests dht with the job queues Dramatiq, Huey, RQ and arq."""

import pytest
from dht.external import functions_of, run_function


@pytest.mark.parametrize(
    "function", functions_of("frameworks/dramatiq_jobs.py", "frameworks/huey_jobs.py", "frameworks/rq_jobs.py")
)
def test_with_redis_py_8(function, server):
    run_function(function, server, "requirements.txt")


@pytest.mark.parametrize("function", functions_of("frameworks/arq_jobs.py"))
def test_with_redis_py_5(function, server):
    run_function(function, server, "requirements-redis5.txt")
