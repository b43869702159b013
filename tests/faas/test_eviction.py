"""Tests what a full store evicts. tests/faas/compare checks that the stores agree; these tests check that they are right."""

import base64
import os
import pickle
import uuid
from collections.abc import Iterator

import pytest
from support.waiting import until

from faas.compare.operations import digest
from faas.compare.service import Service
from faas.server import Faas, pickled
from faas.stores import Stores

STORES = ("log", "redis")
MIB = 1024 * 1024
HOUR = 3600


class User(Service):
    def __init__(self, store: str, *options: str) -> None:
        super().__init__(store, ["--api-profile=lax", *options], min(os.sched_getaffinity(0)))
        self.function = self.register()

    def register(self, size: int = 10, **settings: object) -> str:
        payload = base64.b64encode(pickle.dumps(os.urandom(size))).decode()
        _, reply = until(
            lambda: accepted(self.ask("POST", "/register_function", {"name": "f", "payload": payload, **settings}))
        )
        return str(reply["function_id"])

    def submit(self, **fields: object) -> str:
        status, reply = self.ask(
            "POST", "/execute_function", {"function_id": self.function, "payload": "AA==", **fields}
        )
        assert status == 200, reply
        return str(reply["task_id"])

    def run(self, size: int, data: bytes = b"", task: str | None = None) -> str:
        """Completes a task with a result of this size, and does not fetch the result."""
        task = task or self.submit()
        self.worker.take(self.attempt(task, 1))
        self.worker.report(self.attempt(task, 1), "completed", os.urandom(size), b"", data)
        until(lambda: self.ask("GET", f"/status/{task}")[1]["state"] == "completed")
        return task

    def has(self, *tasks: str) -> list[bool]:
        # The reply to a cancellation follows the evictions that are due.
        self.ask("POST", "/cancel", {"task_ids": [str(uuid.UUID(int=0))]})
        return [self.ask("GET", f"/status/{task}")[0] == 200 for task in tasks]

    def functions(self) -> set[str]:
        return {row["function_id"] for row in self.ask("GET", "/functions")[1]["functions"]}


def accepted(reply: tuple[int, dict[str, str]]) -> tuple[int, dict[str, str]] | None:
    return reply if reply[0] == 200 else None


@pytest.fixture
def user(stores: Stores) -> Iterator[User]:
    with User(stores.new_durable(), "--bytes-max=100000", "--data-max=2000", "--data-bytes-max=10000") as user:
        yield user


def test_old_results_are_evicted_before_one_that_was_just_fetched(user: User) -> None:
    old = [user.run(5000) for _ in range(20)]
    fetched = user.run(5000)
    user.ask("GET", f"/result/{fetched}")
    user.run(5000)
    assert user.has(old[3], old[4], fetched) == [False, True, True]


def test_inputs_of_one_client_do_not_displace_the_results_of_another(user: User) -> None:
    before, inputs = user.run(5000), []
    for _ in range(5):
        inputs.append(user.submit())
        user.submit(inputs=inputs[-1:], delay_s=HOUR)
        user.run(30_000, task=inputs[-1])
    after = [user.run(5000) for _ in range(10)]
    assert all(user.has(before, *inputs, *after))


def test_inputs_beyond_their_own_limit_hold_back_new_tasks(user: User) -> None:
    task = user.submit()
    dependent = user.submit(inputs=[task], delay_s=HOUR)
    user.run(200_000, task=task)
    call = {"function_id": user.function, "payload": "AA=="}
    assert user.ask("POST", "/execute_function", call)[0] == 429
    user.ask("DELETE", f"/task/{dependent}")
    until(lambda: accepted(user.ask("POST", "/execute_function", call)))


def test_arguments_of_one_client_do_not_displace_the_fresh_data_of_another(user: User) -> None:
    results = [user.run(10, os.urandom(1000)) for _ in range(3)]
    for data in (os.urandom(2000) for _ in range(3)):
        assert user.ask("PUT", f"/data/{digest(data)}", data)[0] == 201
        user.submit(data=[digest(data)], delay_s=HOUR)
    assert all(user.has(*results))
    data = os.urandom(2000)
    assert user.ask("PUT", f"/data/{digest(data)}", data)[0] == 429


def test_unused_functions_are_evicted_by_size(user: User) -> None:
    needed = user.register(30_000)
    user.submit(function_id=needed, delay_s=HOUR)
    unused = [user.register(30_000) for _ in range(5)]
    until(lambda: user.functions() == {needed, *unused[-2:]})


def test_large_results_count_as_data(stores: Stores) -> None:
    with User(stores.new_durable(), "--bytes-max=100000", "--data-max=2mb", "--data-bytes-max=6mb") as user:
        small = user.run(10)
        large = [user.run(MIB + 1000) for _ in range(5)]
        assert user.has(small, *large) == [True, False, False, True, True, True]


def test_a_store_at_its_memory_limit_evicts_unused_functions(site) -> None:
    server = site.redis(maxmemory="8mb")
    with User(f"redis://{server.at}") as user:
        result = user.run(10)
        functions = [user.register(200_000) for _ in range(60)]
        assert functions[-1] in user.functions() and functions[0] not in user.functions()
        assert user.has(result) == [True]


def test_a_full_store_evicts_nothing_for_probes_and_fetched_results_before_functions(site) -> None:
    server = site.redis()
    with User(f"redis://{server.at}") as user:
        functions = {user.function, *(user.register(500_000) for _ in range(4))}
        server.ask("CONFIG", "SET", "maxmemory", 1)
        for _ in range(5):
            assert user.ask("GET", "/readyz")[0] == 503
            assert user.functions() == functions
        server.ask("CONFIG", "SET", "maxmemory", 0)
        for result in [user.run(900_000) for _ in range(5)]:
            user.ask("GET", f"/result/{result}")
        # The results are much larger than the excess, so evicting the first few of them makes room.
        server.ask("CONFIG", "SET", "maxmemory", server.ask("INFO", "memory")["used_memory"] - 1_500_000)
        until(
            lambda: accepted(user.ask("POST", "/execute_function", {"function_id": user.function, "payload": "AA=="}))
        )
        assert user.functions() == functions


def test_results_that_share_one_object_count_as_one(stores: Stores) -> None:
    with User(stores.new_durable(), "--data-max=2000", "--data-bytes-max=10000") as user:
        shared = os.urandom(1000)
        results = [user.run(10, shared) for _ in range(140)]
        results.append(user.run(10, os.urandom(1000)))
        for data in (os.urandom(1600) for _ in range(4)):
            assert user.ask("PUT", f"/data/{digest(data)}", data)[0] == 201
            user.submit(data=[digest(data)], delay_s=HOUR)
        assert all(user.has(*results))

        # A task now holds the shared object, so only the objects of later results can be evicted.
        user.submit(data=[digest(shared)], delay_s=HOUR)
        later = [user.run(10, os.urandom(2000)) for _ in range(3)]
        until(lambda: user.has(later[0]) == [False])
        assert all(user.has(*results[:-1]))


@pytest.mark.parametrize("shape", ["single", "batch", "mixed"])
def test_an_idempotency_key_outlasts_the_results_of_chosen_ids(stores: Stores, shape: str) -> None:
    with Faas("--result-ttl=1ms", store=stores.new_durable()) as faas:
        faas.worker()
        call = {"function_id": faas.register(abs), "payload": pickled(((1,), {}))}

        def request() -> tuple[str, object]:
            chosen = [call | {"task_id": str(uuid.uuid4())} for _ in range(8)]
            if shape == "single":
                return "/execute_function", chosen[0]
            return "/execute_functions", {"tasks": chosen + [call] * (shape == "mixed")}

        def send(key: int, path: str, body: object) -> object:
            response = faas.post(path, json=body, headers={"Idempotency-Key": str(key)})
            assert response.ok, response.text
            return response.json()

        def runs() -> int:
            until(lambda: faas.get("/tasks").json()["count"] == 0, "all results to expire")
            return len(faas.workers[0].ran)

        requests = [request() for _ in range(8)]
        replies = [send(key, *each) for key, each in enumerate(requests)]
        count = runs()
        assert [send(key, *each) for key, each in enumerate(requests)] == replies
        assert runs() == count == len(requests) * {"single": 1, "batch": 8, "mixed": 9}[shape]
        if shape != "mixed":
            send(0, *request())
            assert runs() > count, "a reused key must not suppress other tasks"


def test_sizes_recover_from_the_evictions_of_an_earlier_release(site) -> None:
    """Release 0.1.2 removed results without updating the sizes of large and pinned results."""
    server = site.redis()
    with User(f"redis://{server.at}", "--bytes-max=100000", "--data-max=2mb", "--data-bytes-max=6mb") as user:
        large, pinned = user.run(MIB + 1000), user.run(5000)
        user.submit(inputs=[pinned], delay_s=HOUR)
        names = ("large_bytes", "pinned_bytes")
        sizes = server.ask("HMGET", "{faas}:totals", *names)
        for name in names:
            server.ask("ZADD", f"{{faas}}:{name}", *(each for _ in range(600) for each in (MIB, str(uuid.uuid4()))))
            server.ask("HINCRBY", "{faas}:totals", name, 600 * MIB)
        audited = server.ask("HGET", "{faas}:totals", "audited")
        assert server.ask("HDEL", "{faas}:totals", "audited") == 1
        until(lambda: server.ask("HGET", "{faas}:totals", "audited") == audited)
        assert server.ask("HMGET", "{faas}:totals", *names) == sizes
        assert user.ask("PUT", f"/data/{digest(b'new')}", b"new")[0] == 201
        user.submit()
        assert all(user.has(large, pinned))


def test_an_upgrade_counts_old_functions_and_removes_empty_queues(site) -> None:
    """Release 0.1.2 has no total size of functions, and leaves the queues of cancelled tasks in the store."""
    server = site.redis()
    with User(f"redis://{server.at}") as user:
        old = user.register(60_000, queue="absent")
        user.submit(function_id=old)
    server.ask("DEL", *server.ask("KEYS", "*:lane:*"), *server.ask("KEYS", "*:uses:*"))
    server.ask("HDEL", "{faas}:totals", "function_bytes")
    assert server.ask("KEYS", "*:route*")
    with User(f"redis://{server.at}", "--bytes-max=100000") as user:
        until(lambda: not server.ask("KEYS", "*:route*"))
        new = user.register(60_000)
        assert user.functions() == {user.function, new}
