"""A faas process of one's own, and what a client of it needs: twenty lines with dill and requests."""

import base64
import codecs
import subprocess
import tempfile

import dill
import requests

from faas.pickling import dumps
from faas.pythons import environment
from faas.worker import Worker
from support.ports import address
from support.processes import Process, ready, stop
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX


def pickled(value, lines=False):
    """A value as clients send it: base64 of a dill pickle, in one line or in lines of 76 columns."""
    data = dumps(value)
    return codecs.encode(data, "base64").decode() if lines else base64.b64encode(data).decode()


def unpickled(text):
    return dill.loads(base64.b64decode(text))


class Faas:
    """One running `faas serve`. Workers of the tests join with `worker()`."""

    def __init__(self, *options, mode="push", store="memory", **variables):
        self.command = [FAAS, "serve", "--port", "0"]
        self.command += ["--mode", mode] if mode else []
        self.command += ["--store", store] if store else []
        self.command += options
        self.env = environment(**variables)
        self.mode, self.process, self.workers = mode, None, []
        self.http = requests.Session()
        # Otherwise, every request searches the environment for proxies and reads ~/.netrc.
        self.http.trust_env = False

    def __enter__(self):
        return self.start()

    def start(self):
        self.process = Process(self.command, env=self.env, stdout=subprocess.PIPE, text=True)
        keys = self.keys = ready(self.process, "faas")
        self.base = f"http://{keys['http']}"
        if at := keys.get("dispatch"):
            self.dispatch = at.removeprefix("unix:") if at.startswith("unix:") else address(at)
        return self

    def worker(self, **how):
        self.workers.append(Worker(self.dispatch, mode=self.mode or "push", **how))
        return self.workers[-1]

    def stop(self):
        for worker in self.workers:
            worker.stop()
        self.workers = []
        stop(self.process)
        self.http.close()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __exit__(self, kind, value, trace):
        self.stop()

    def get(self, path, **more):
        return self.http.get(self.base + path, timeout=WAIT_SECONDS_MAX, **more)

    def post(self, path, **more):
        return self.http.post(self.base + path, timeout=WAIT_SECONDS_MAX, **more)

    def delete(self, path, **more):
        return self.http.delete(self.base + path, timeout=WAIT_SECONDS_MAX, **more)

    def register(self, function, name="f", lines=False):
        answer = self.post("/register_function", json={"name": name, "payload": pickled(function, lines)})
        assert answer.status_code in (200, 201), (answer.status_code, answer.text)
        return answer.json()["function_id"]

    def execute(self, function, *arguments, timeout_s=None, headers=None, **named):
        body = {"function_id": function, "payload": pickled((arguments, named))}
        if timeout_s is not None:
            body["timeout_s"] = timeout_s
        answer = self.post("/execute_function", json=body, headers=headers)
        assert answer.status_code in (200, 201), (answer.status_code, answer.text)
        return answer.json()["task_id"]

    def result(self, task, seconds=WAIT_SECONDS_MAX):
        """Waits for a task's end: its state, and what it returned or raised."""
        answer = self.get(f"/result/{task}?wait={seconds}")
        assert answer.status_code == 200, (answer.status_code, answer.text)
        body = answer.json()
        assert body["task_id"] == task
        assert body["status"] in ("COMPLETED", "FAILED"), body
        return body["status"], unpickled(body["result"])

    def call(self, function, *arguments, **named):
        return self.result(self.execute(function, *arguments, **named))


def sum_of(faas, name):
    """A gauge, over all cores."""
    lines = faas.get("/metrics").text.splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(name + "{") or line.startswith(name + " "))


def scratch():
    """A directory that is gone at the end of the program."""
    return tempfile.TemporaryDirectory(prefix="ringwise-faas-")
