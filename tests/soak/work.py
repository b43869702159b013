"""The servers of the soak test that run work: scheduler, faas and waves."""

import os
import signal
import time

from faas.server import pickled, unpickled
from support.process_tree import children
from support.programs import FAAS, SCHEDULER, WAVES
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from waves.server import names

from soak.service import Action, Service

# Results are kept for a day by default. A shorter time lets the servers reach their steady state.
RESULT_TTL = "5m"
# One result of each round is read again in later rounds, until it has this age.
RECHECK_SECONDS = 180
JOBS = """
[job.tick]
command = "echo $SCHEDULED_TIME >> {folder}/ticks"
at-most-once = true

[schedule.often]
cron = "*/2 * * * * *"
"""


class Queue(Service):
    """A server that acknowledges work at once, and has its result later."""

    def __init__(self, folder):
        super().__init__(folder)
        self.acknowledged = {}
        self.earlier = []

    def submit(self, number):
        """Returns the ID of new work whose result is `number`."""
        raise NotImplementedError

    def result(self, work):
        """Returns the result, or `None` until the work has ended."""
        raise NotImplementedError

    def request(self, number):
        work = self.submit(number)
        self.acknowledged[work] = number
        until(lambda: self.result(work) is not None, f"the result of {work}", ignoring=())

    def verify(self):
        now = time.monotonic()
        self.earlier = [(since, item) for since, item in self.earlier if now - since < RECHECK_SECONDS]
        items = [*self.acknowledged.items(), *(item for _, item in self.earlier)]
        if self.acknowledged:
            self.earlier.append((now, self.acknowledged.popitem()))
            self.acknowledged.clear()
        for work, number in items:
            until(lambda work=work: self.result(work) is not None, f"the result of {work}")
            assert self.result(work) == number, f"{work} has the result {self.result(work)!r}, not {number}"


class Scheduler(Queue):
    name = "scheduler"
    requests_per_second = 4
    driver = "epoll"
    URL = "http://127.0.0.1:3001/api/v1/jobs"

    def command(self):
        return [SCHEDULER, "serve", "--data", self.data, "--result-ttl", RESULT_TTL, "--snapshot-every", 1000]

    def start(self):
        super().start()
        (self.folder / "jobs.toml").write_text(JOBS.format(folder=self.folder))
        until(lambda: self.fetch("GET", self.URL), "a leader")
        self.apply()

    def apply(self):
        self.run(SCHEDULER, "apply", "jobs.toml")

    def submit(self, number):
        return self.fetch("POST", self.URL, json={"program": f"echo {number}", "interpreter": "sh"}).json()["id"]

    def result(self, work):
        job = self.fetch("GET", f"{self.URL}/{work}").json()
        if job["state"] in ("accepted", "assigned", "running"):
            return None
        return int(job["result"]["stdout"]) if job["state"] == "finished" else job

    def ticks(self):
        return (self.folder / "ticks").read_text().split()

    def verify(self):
        super().verify()
        before = len(until(self.ticks, "the first scheduled run"))
        until(lambda: len(self.ticks()) > before, "the next scheduled run")
        ticks = self.ticks()
        assert len(set(ticks)) == len(ticks), "an occurrence of the schedule has run twice"

    def actions(self):
        return [Action("applied job files", self.apply)]

    def events(self):
        return {"scheduled runs": len(self.ticks())}


class Functions(Queue):
    name = "faas"
    URL = "http://127.0.0.1:8800"
    # The logs of tasks of this size are compacted several times an hour.
    PADDING = "x" * 30_000

    def command(self):
        return [FAAS, "serve", "--port", 8800, "--workers", 2, "--data", self.data, "--result-ttl", RESULT_TTL]

    def start(self):
        super().start()
        if not hasattr(self, "function"):
            body = {"name": "get", "payload": pickled(dict.get)}
            self.function = self.fetch("POST", f"{self.URL}/register_function", json=body).json()["function_id"]

    def submit(self, number):
        body = {"function_id": self.function, "payload": pickled((({}, self.PADDING, number), {}))}
        return self.fetch("POST", f"{self.URL}/execute_function", json=body).json()["task_id"]

    def result(self, work):
        task = self.fetch("GET", f"{self.URL}/result/{work}?wait={WAIT_SECONDS_MAX}").json()
        return unpickled(task["result"]) if task["status"] in ("COMPLETED", "FAILED") else None

    def actions(self):
        return [Action("killed slots", self.kill_slot)]

    def kill_slot(self):
        def slots():
            return [pid for pid, words in children(self.process.pid) if words.startswith("ringwise-faas: slot")]

        os.kill(until(slots, "a slot")[0], signal.SIGKILL)


class Network(Service):
    name = "waves"
    requests_per_second = 10
    URL = "http://127.0.0.1:7999"
    UNITS = 8

    def command(self):
        return [WAVES, "up", "--edge-timeout", "10s"]

    def request(self, number):
        tree = self.fetch("GET", f"{self.URL}/echo").json()
        if "name" not in tree or len(names(tree)) < self.UNITS:
            raise ConnectionError(tree)

    def verify(self):
        until(lambda: self.request(0) is None, "a wave that reaches every unit")

    def actions(self):
        return [
            Action("waves that add tasks", lambda: self.fetch("GET", f"{self.URL}/finn_ws")),
            Action("killed units", self.kill_unit, is_disruptive=True),
        ]

    def kill_unit(self):
        for path in ("kill", "revive"):
            self.fetch("POST", f"{self.URL}/{path}?unit=8003")
