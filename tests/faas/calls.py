"""Submits tasks with chosen IDs and inputs through the REST API, and reads their results."""

import base64
import io
import pickle
import uuid
from typing import Any

import requests
from support.timeouts import WAIT_SECONDS_MAX

from faas.dispatcher import Worker
from faas.server import Faas, unpickled

BATCH_MAX = 10_000

Json = dict[str, Any]


class Call(dict[str, Any]):
    """The request body that submits one task, with a new task ID.

    If an argument is itself a `Call`, that call becomes an input: the new task waits for it and receives its result.
    """

    def __init__(self, function: str, *arguments: object, **fields: object) -> None:
        inputs: list[str] = []

        class Pickler(pickle.Pickler):
            def persistent_id(self, value: object) -> tuple[str, int] | None:
                if not isinstance(value, Call):
                    return None
                inputs.append(value.id)
                return "ringwise.input", len(inputs) - 1

        file = io.BytesIO()
        Pickler(file).dump((arguments, {}))
        payload = base64.b64encode(file.getvalue()).decode()
        super().__init__(function_id=function, payload=payload, task_id=str(uuid.uuid4()), inputs=inputs)
        self.update(fields)
        self.id: str = self["task_id"]


def post(faas: Faas, *calls: Json) -> requests.Response:
    """Sends a batch on a new connection, which any core may accept."""
    return requests.post(faas.base + "/execute_functions", json={"tasks": calls}, timeout=WAIT_SECONDS_MAX)


def submit(faas: Faas, *calls: Call) -> None:
    for start in range(0, len(calls), BATCH_MAX):
        batch = calls[start : start + BATCH_MAX]
        response = post(faas, *batch)
        assert response.status_code == 201, response.text
        assert response.json()["task_ids"] == [call.id for call in batch]


def result(faas: Faas, call: Call) -> Json:
    return dict(faas.get(f"/result/{call.id}?wait={WAIT_SECONDS_MAX}").json())


def value(faas: Faas, call: Call) -> Any:
    body = result(faas, call)
    assert body.get("status") == "COMPLETED", body
    return unpickled(body["result"])


def worker(faas: Faas, *options: str, slots: int = 2) -> Worker:
    return Worker("tcp://{}:{}".format(*faas.dispatch), *options, slots=slots, mode="--push")
