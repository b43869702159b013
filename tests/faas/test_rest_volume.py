"""Tests the REST API of faas with many concurrent requests, and with large arguments and results."""

import concurrent.futures
import json
import os

from faas.server import Faas

STORES = ("memory", "redis", "dht")


def test_many_at_once_and_much_at_once(stores):
    with Faas(store=stores.new()) as faas, concurrent.futures.ThreadPoolExecutor(50) as pool:
        for _ in range(3):
            faas.worker(slots=2, window=8)
        function = faas.register(lambda n: 2 * n)
        tasks = list(pool.map(lambda n: (n, faas.execute(function, n)), range(200)))
        assert all(faas.result(task) == ("COMPLETED", 2 * n) for n, task in tasks)
        large = os.urandom(20 * 1024 * 1024)
        task = faas.execute(faas.register(len), large)
        assert faas.result(task) == ("COMPLETED", len(large))
        task = faas.execute(faas.register(bytes), large)
        assert faas.result(task) == ("COMPLETED", large)
        body = json.dumps({"function_id": function, "payload": "A" * (50 * 1024 * 1024)})
        assert faas.post("/execute_function", data=body).status_code == 413
