"""Tests dht as the cache and session store of Django, Flask and aiocache, with the functions of web_frameworks.py."""

import pytest

from dht.external import functions_of, run_function


@pytest.mark.parametrize("function", functions_of("dht/web_frameworks.py"))
def test_framework(function, server):
    run_function(function, server)
