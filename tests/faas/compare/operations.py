"""Generates the limits and the operations of one seed. The limits are so small that a few operations reach them.

The operations avoid the choices that a store is free to make. The worker has a slot for every task, so the order in which
functions take turns does not matter. A function's tasks with data, inputs or retries may overtake its other tasks or fall
behind them, so tasks under a concurrency limit have none of these. shared_names.py covers limits that functions share.
"""

import base64
import collections
import hashlib
import pickle
import random
import uuid
from typing import Any

from faas.compare.pair import ABSENT, Json, Pair

GROUPS = ("a", "b")
ENDED = ("completed", "failed", "cancelled", "dead")
HOUR = 3600


def choose_limits(rng: random.Random) -> dict[str, int]:
    """Makes most limits tight. The others stay loose, so that they do not hide the tight ones."""

    def limit(low: int, high: int, loose: int) -> int:
        return rng.randint(low, high) if rng.random() < 0.6 else loose

    return {
        "tasks-max": limit(3, 12, 100),
        "bytes-max": limit(3000, 20_000, 1_000_000),
        "results-max": limit(1, 8, rng.choice([16, 100])),
        "functions-max": limit(2, 4, 100),
        "data-bytes-max": limit(3000, 8000, 1_000_000),
        "data-max": rng.randint(1000, 2000),
        "batch-max": rng.randint(4, 8),
        "max-attempts": rng.choice([1, 1, 1, 2]),
    }


class Operations:
    def __init__(self, pair: Pair, limits: dict[str, int], rng: random.Random) -> None:
        self.pair, self.limits, self.rng = pair, limits, rng
        self.unit = min(limits["bytes-max"], 20_000)
        self.functions: dict[str, Json] = {}
        self.keyed: list[tuple[str, Json, str]] = []
        self.data = [rng.randbytes(rng.randint(200, limits["data-max"] + 100)) for _ in range(6)]
        # Every task that was ever submitted, with its latest call.
        self.calls: dict[str, Json] = {}
        self.last_id = 0
        # The outcomes that have occurred, so that a test can check that the operations reach every limit.
        self.seen: collections.Counter[str] = collections.Counter()

    def run(self, steps: int) -> None:
        weights = {
            self.submit: 10, self.finish: 14, self.fetch: 4, self.cancel: 2, self.register: 2,
            self.upload: 2, self.retry: 1, self.repeat: 1, self.forget_group: 0.3, self.inspect: 2,
        }  # fmt: skip
        self.register()
        for operation in self.rng.choices(list(weights), list(weights.values()), k=steps):
            operation()
        for path in ("/functions", "/groups", *(f"/data/{digest(data)}" for data in self.data)):
            self.ask("GET", path)

    def ask(self, method: str, path: str, body: object = None, key: str | None = None) -> tuple[int, Any]:
        status, reply = self.pair.ask(method, path, body, key)
        detail = str(reply.get("detail", "")) if isinstance(reply, dict) else ""
        self.seen.update(f"{status} {name}" for name in self.limits if f"--{name}" in detail)
        self.seen[f"{status} {path.split('/')[1].partition('?')[0]}"] += 1
        return status, reply

    def settle(self) -> None:
        before = self.pair.tasks
        self.pair.settle()
        self.seen.update(row["state"] for row in self.pair.tasks.values())
        self.seen["evicted"] += len(before.keys() - self.pair.tasks.keys())

    def maybe(self, probability: float) -> bool:
        return self.rng.random() < probability

    def size(self) -> int:
        """Returns a size that is usually small, and sometimes about as large as --bytes-max."""
        return self.rng.randint(1, self.rng.choice([50, 50, self.unit // 8, self.unit // 2, self.unit + 200]))

    def task(self, *states: str) -> str:
        """Returns a task that is probably in one of the states. It may also have been evicted."""
        matching = [id for id, row in self.pair.tasks.items() if not states or row["state"] in states]
        return self.rng.choice(matching if matching and self.maybe(0.92) else [ABSENT, *self.calls])

    def register(self) -> None:
        code = base64.b64encode(pickle.dumps(self.rng.randbytes(self.size() + 8))).decode()
        settings = self.rng.choice([{}, {}, {}, {"queue": "absent"}, {"concurrency": 1}, {"env": {"A": "b"}}])
        body = {"name": f"f{len(self.functions)}", "payload": code, **(settings if self.functions else {})}
        if self.functions and self.maybe(0.2):
            body = self.rng.choice(list(self.functions.values()))
        status, reply = self.ask("POST", "/register_function", body, "key")
        if status == 201:
            self.functions[reply["function_id"]] = body
        self.settle()

    def new_call(self, earlier: list[Json]) -> Json:
        function = self.rng.choice(list(self.functions)[-4:]) if self.maybe(0.98) else ABSENT
        self.last_id += 1
        call = {"function_id": function, "payload": base64.b64encode(self.rng.randbytes(self.size())).decode()}
        if self.maybe(0.1):
            call["task_id"] = self.rng.choice([self.task(), *(each.get("task_id") for each in earlier), function])
        elif self.maybe(0.8):
            # The order of these IDs is unrelated to the order of the calls.
            call["task_id"] = str(uuid.UUID(int=self.rng.getrandbits(8) << 12 | self.last_id))
        if self.maybe(0.25):
            call |= {"group": self.rng.choice(GROUPS), "group_size": self.rng.choice([None, 9])}
            call |= {"group_index": self.rng.randrange(9) * 1000 + self.last_id} if self.maybe(0.5) else {}
        call["data"] = [digest(self.rng.choice(self.data))] if self.maybe(0.12) else []
        if "concurrency" in self.functions.get(function, {}):
            return call | {"data": []}
        if self.maybe(0.35):
            batch = [each["task_id"] for each in earlier if each.get("task_id")]
            call["inputs"] = [self.rng.choice([self.task(), *batch]) for _ in range(self.rng.randint(1, 3))]
        return call | self.rng.choice([{}] * 6 + [{"retries": 1}, {"priority": 5}, {"delay_s": HOUR}])

    def submit(self) -> None:
        calls: list[Json] = []
        for _ in range(self.rng.choice([1, 1, 2, 3, self.rng.randint(1, self.limits["batch-max"] + 1)])):
            calls.append(self.new_call(calls))
        is_single = len(calls) == 1 and self.maybe(0.5)
        path, body = ("/execute_function", calls[0]) if is_single else ("/execute_functions", {"tasks": calls})
        key = f"key-{self.last_id}" if self.maybe(0.25) else None
        if key:
            self.keyed.append((path, body, key))
        self.send_calls(path, body, key)

    def repeat(self) -> None:
        """Repeats a request with its idempotency key."""
        if self.keyed:
            self.send_calls(*self.rng.choice(self.keyed))

    def send_calls(self, path: str, body: Json, key: str | None) -> None:
        status, reply = self.ask("POST", path, body, key)
        if status == 201:
            pairs = list(zip(reply.get("task_ids") or [reply["task_id"]], body.get("tasks", [body]), strict=True))
            self.calls |= {id: call for id, call in reversed(pairs) if id not in self.pair.tasks}
            self.pair.sleepers = {id for id, call in self.calls.items() if "delay_s" in call}
        self.settle()

    def finish(self) -> None:
        running = [id for id, row in self.pair.tasks.items() if row["state"] == "running"]
        if not running:
            return self.submit()
        task = self.rng.choice(running)
        call = self.calls[task]
        # Data that is both a dead task's argument and another task's has no defined age.
        can_be_lost = not call["data"] and "concurrency" not in self.functions[call["function_id"]]
        outcome = self.rng.choices(["completed", "failed", "lost"], [7, 2, 1.5 * can_be_lost])[0]
        has_data = outcome == "completed" and not call["data"] and self.maybe(0.3)
        data = self.rng.randbytes(self.rng.randint(200, 1000)) if has_data else b""
        self.pair.report(task, outcome, self.rng.randbytes(self.size()), b"x" * self.rng.choice([0, 0, 90]), data)
        return self.settle()

    def fetch(self) -> None:
        if self.maybe(0.6):
            self.ask("GET", f"/result/{self.task(*ENDED)}")
        else:
            tasks = [self.task(*ENDED) for _ in range(self.rng.randint(1, 4))]
            self.ask("POST", "/results", {"task_ids": tasks, "inline_max": self.rng.choice([None, 100]), "wait_s": 0})

    def cancel(self) -> None:
        tasks = [self.task("queued", "delayed", "waiting", "running") for _ in range(self.rng.randint(1, 3))]
        path = self.rng.choice(["/task", "/cancel", "/cancel/queued"])
        if path == "/task":
            del tasks[1:]
            self.ask("DELETE", f"/task/{tasks[0]}")
        else:
            self.ask("POST", path, {"task_ids": tasks})
        # A worker reports on a cancelled attempt too. The service must ignore that result.
        for task in dict.fromkeys(tasks if path != "/cancel/queued" else []):
            if self.pair.tasks.get(task, {}).get("state") == "running":
                self.pair.report(task, "completed", b"late")
        self.settle()

    def retry(self) -> None:
        self.ask("POST", f"/task/{self.task('dead', 'failed')}/retry")
        self.settle()

    def upload(self) -> None:
        data = self.rng.choice(self.data)
        self.ask("PUT", f"/data/{digest(data)}", data)
        self.settle()

    def forget_group(self) -> None:
        self.ask("DELETE", f"/groups/{self.rng.choice(GROUPS)}")
        self.settle()

    def inspect(self) -> None:
        state = self.rng.choice(["QUEUED", "READY", "DELAYED", "WAITING", "FAILED", "CANCELLED", "ERROR", "DEAD"])
        group = self.rng.choice(GROUPS)
        filters = [f"state={state}", f"group={group}", f"function=f{self.rng.randrange(3)}"]
        paths = [f"/status/{self.task()}", f"/output/{self.task(*ENDED)}", f"/groups/{group}", "/groups", "/functions"]
        for path in (*paths, f"/tasks?{'&'.join(self.rng.sample(filters, 2))}", f"/data/{digest(self.data[0])}"):
            self.ask("GET", path)


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
