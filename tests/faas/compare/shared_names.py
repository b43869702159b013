"""Generates operations on functions that share a name, but differ in their limits and retry filters.

Each operation submits or ends only one task, so the rules leave a store no choice of which task starts next.
"""

import base64
import pickle

from faas.compare.operations import HOUR, Operations

CLASSES = ["app.Busy", "app.Order.Gone", "builtins.OSError", "other.Busy"]
FILTER_NAMES = [*CLASSES, "Busy", "Gone", "Order.Gone", "Error", "Exception"]


class SharedNames(Operations):
    def run(self, steps: int) -> None:
        weights = {self.submit: 10, self.finish: 7, self.register: 4, self.cancel: 1, self.inspect: 3}
        self.register()
        for operation in self.rng.choices(list(weights), list(weights.values()), k=steps):
            operation()
        for task in [id for id, row in self.pair.tasks.items() if row["state"] == "queued"]:
            self.inspect(task)
        self.ask("GET", "/functions")

    def register(self) -> None:
        name = self.rng.choice(["shared"] * 3 + ["retried"])
        body: dict[str, object] = {
            "name": name,
            "payload": base64.b64encode(pickle.dumps(len(self.functions))).decode(),
            "queue": "absent" if self.maybe(0.1) else None,
            "rate_limit": self.rng.choice(["1/h", "0.1/m"]) if self.maybe(0.2) else None,
        }
        # A retry may or may not overtake a task that waits for a concurrency limit, so no function has both.
        if name == "shared":
            body["concurrency"] = self.rng.choice([None, None, 1, 2, 3])
        else:
            body["retry_on"] = self.rng.sample(FILTER_NAMES, self.rng.randrange(4)) or None
            body["dont_retry_on"] = self.rng.sample(FILTER_NAMES, self.rng.randrange(2))
        self.functions[self.ask("POST", "/register_function", body)[1]["function_id"]] = body

    def submit(self) -> None:
        function = self.rng.choice(list(self.functions)[-5:])
        call = {"function_id": function, "payload": "", "retries": 2 * (self.functions[function]["name"] == "retried")}
        call |= self.rng.choice([{}] * 8 + [{"priority": 5}, {"delay_s": HOUR}])
        self.send_calls("/execute_function", call, None)

    def finish(self) -> None:
        running = [id for id, row in self.pair.tasks.items() if row["state"] == "running"]
        if not running:
            return self.submit()
        task = self.rng.choice(running)
        classes = "\n".join([*self.rng.sample(CLASSES, 2), "builtins.Exception"]).encode() * self.maybe(0.9)
        for service in self.pair.services:
            service.worker.classes = classes
        self.pair.report(task, self.rng.choice(["completed", "failed", "failed"]), b"value")
        self.settle()
        row = self.pair.tasks[task]
        self.seen["retried"] += row["attempts"] > 1
        self.seen["not retried"] += row["state"] == "failed" and row["attempts"] <= self.calls[task]["retries"]
        return None

    def cancel(self) -> None:
        self.ask("DELETE", f"/task/{self.task('queued', 'running')}")
        self.settle()

    def inspect(self, task: str = "") -> None:
        reason = self.ask("GET", f"/status/{task or self.task('queued', 'delayed')}")[1].get("missing") or ""
        self.seen.update(limit for limit in ("concurrency limit", "rate limit") if limit in reason)
