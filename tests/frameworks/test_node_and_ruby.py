"""Tests dht with BullMQ, rate-limiter-flexible, Socket.IO and Sidekiq."""

import pytest
from dht.external import functions_of, run_function


@pytest.mark.parametrize(
    "function", functions_of("frameworks/bullmq_jobs.js", "frameworks/rate_limiter.js", "frameworks/socket_io.js")
)
def test_node(function, server):
    run_function(function, server)


@pytest.mark.parametrize("function", functions_of("frameworks/sidekiq_jobs.py"))
def test_sidekiq(function, server):
    run_function(function, server)
