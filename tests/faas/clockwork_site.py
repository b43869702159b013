"""A service and the workers of the application `clockwork`, whose periodic task records its runs."""

import json
import time
from pathlib import Path

import ringwise
from support.processes import stop
from support.waiting import until

from faas.app_site import TOKEN, AppSite
from faas.server import sum_of

INTERVAL_MS = 250
EVERY_INTERVAL = json.dumps([{"schedule": INTERVAL_MS / 1000}])


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Site(AppSite):
    def __init__(self, folder: Path, store: str, *options: object) -> None:
        super().__init__(folder, "clockwork", store, *options)
        (folder / "ticks").touch()
        self.schedules = ringwise.App("clockwork", self.service.base, TOKEN).schedules

    def ticks(self) -> list[tuple[int, str, list]]:
        """Returns the scheduled time, the ID and the arguments of each run."""
        lines = (self.folder / "ticks").read_text().split("\n")[:-1]
        return [(int(task_id[-12:], 16), task_id, call) for task_id, *call in map(json.loads, lines)]

    def times(self) -> list[int]:
        return [at_ms for at_ms, _, _ in self.ticks()]

    def runs(self, argument: object) -> list[int]:
        """Returns the scheduled times of the runs that had this single argument."""
        return [at_ms for at_ms, _, (args, _) in self.ticks() if args == [argument]]

    def wait_for_tick(self, after_ms: int) -> None:
        until(lambda: max(self.times(), default=0) > after_ms, "an occurrence to run")

    def accepted(self) -> int:
        return sum_of(self.service, "faas_tasks_accepted_total")

    def drain(self) -> None:
        """Waits until a worker without schedules has run the queued tasks."""
        worker = self.worker(SCHEDULES="[]")
        # The task of a killed worker returns to the queue, and may change its state between two requests.
        states = ["RUNNING", "QUEUED", "RUNNING"]
        until(lambda: not any(self.service.get(f"/tasks?state={each}").json()["tasks"] for each in states), "no tasks")
        stop(worker)

    def check_once_each(self) -> None:
        """Checks that the service has accepted one task for each occurrence. A task runs again if its worker is killed."""
        self.drain()
        assert self.accepted() == len(set(self.times()))
