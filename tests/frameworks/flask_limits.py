"""Flask-Limiter, with each of its strategies."""

import collections
import concurrent.futures

from flask import Flask
from flask_limiter import Limiter

from frameworks.harness import URL

LIMIT = 25
REPLICAS = 4
REQUESTS = 100


def replica(strategy):
    app = Flask(__name__)
    app.add_url_rule("/", "index", lambda: "hello")
    limits = [f"{LIMIT} per day"]
    Limiter(lambda: strategy, app=app, default_limits=limits, storage_uri=URL, strategy=strategy, headers_enabled=True)
    return app


def check(strategy):
    apps = [replica(strategy) for _ in range(REPLICAS)]
    with concurrent.futures.ThreadPoolExecutor(REPLICAS) as pool:
        statuses = pool.map(lambda number: apps[number % REPLICAS].test_client().get("/").status_code, range(REQUESTS))
        assert collections.Counter(statuses) == {200: LIMIT, 429: REQUESTS - LIMIT}
    assert apps[0].test_client().get("/").headers["X-RateLimit-Remaining"] == "0"


def test_replicas_share_a_fixed_window():
    check("fixed-window")


def test_replicas_share_a_moving_window():
    check("moving-window")


def test_replicas_share_a_sliding_window_counter():
    check("sliding-window-counter")
