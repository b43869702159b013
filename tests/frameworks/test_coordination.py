"""Tests dht with the locks, channels and rate limiters of redis-py, Django and Flask."""

import pytest
from dht.external import functions_of, run_function


@pytest.mark.parametrize(
    "function", functions_of("frameworks/redis_py.py", "frameworks/channels_layers.py", "frameworks/django_cache.py")
)
def test_with_redis_py_8(function, server):
    run_function(function, server, "requirements.txt")


@pytest.mark.parametrize("function", functions_of("frameworks/flask_limits.py"))
def test_with_redis_py_5(function, server):
    run_function(function, server, "requirements-redis5.txt")
