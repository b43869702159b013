"""Tests large arguments and results.

A task must run only once over a slow link, data must be sent only once to each worker, and oversized data must be
refused before it is sent. A relay between the service and a real worker counts the bytes and can limit the bandwidth.
"""

import base64
import contextlib
import hashlib
import http.client
import pickle

from support.processes import resident
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.dispatcher import Worker
from faas.relay import MB, Relay
from faas.server import Faas


@contextlib.contextmanager
def served(stores, *options, bytes_per_second=None, slots=1):
    """Yields a service, and the relay that connects a worker to it."""
    with (
        Faas(*options, mode="pull", store=stores.new()) as faas,
        Relay(faas.dispatch, bytes_per_second) as relay,
        Worker(relay.url, slots=slots),
    ):
        yield faas, relay


def put(faas, data, name=None):
    name = name or hashlib.sha256(data).hexdigest()
    answer = faas.http.put(f"{faas.base}/data/{name}", data=data, timeout=WAIT_SECONDS_MAX)
    return name, answer.status_code


def execute(faas, function, payload, data):
    body = {"function_id": function, "payload": pickled_bytes(payload), "data": data}
    return faas.post("/execute_function", json=body)


def pickled_bytes(data):
    return base64.b64encode(data).decode()


def test_a_long_task_over_a_slow_link_runs_once(stores):
    with served(stores, bytes_per_second=5 * MB) as (faas, _):
        for called, argument, expected in ((len, bytes(16 * MB), 16 * MB), (bytes, 16 * MB, bytes(16 * MB))):
            task = faas.execute(faas.register(called), argument)
            assert faas.result(task) == ("COMPLETED", expected)
            attempts = faas.get(f"/status/{task}").json()["attempts"]
            assert attempts == 1, f"{called.__name__} was started {attempts} times"


def test_an_array_travels_once_to_a_worker(stores):
    def ends(data, number):
        return number, len(data), bytes(data[-4:])

    array = bytearray(100 * MB)
    array[-4:] = b"last"
    with served(stores, slots=2) as (faas, relay):
        function = faas.register(ends)
        name, status = put(faas, array)
        assert status == 201, status
        tasks = []
        for number in range(20):
            buffers = []
            arguments = ((pickle.PickleBuffer(array), number), {})
            payload = pickle.dumps(arguments, protocol=5, buffer_callback=buffers.append)
            assert len(buffers) == 1 and len(payload) < 1000
            answer = execute(faas, function, payload, [name])
            assert answer.status_code == 201, answer.text
            tasks.append(answer.json()["task_id"])
        for number, task in enumerate(tasks):
            assert faas.result(task) == ("COMPLETED", (number, len(array), b"last"))
        assert len(array) < relay.sent < 1.05 * len(array)


def test_data_is_stored_once_by_its_hash(stores):
    with Faas(mode="pull", store=stores.new()) as faas:
        data = bytes(range(256)) * 10_000
        name = hashlib.sha256(data).hexdigest()
        url = f"{faas.base}/data/{name}"
        assert faas.http.head(url).status_code == 404
        assert put(faas, data) == (name, 201)
        assert put(faas, data) == (name, 200)
        assert put(faas, b"") == (hashlib.sha256(b"").hexdigest(), 201)
        assert faas.http.head(url).status_code == 200
        assert faas.http.get(url).content == data
        assert put(faas, b"other", "0" * 64)[1] == 422, "the hash is wrong"
        assert put(faas, b"other", "name")[1] == 422, "the name is not a hash"
        unknown = "1" * 64
        answer = execute(faas, faas.register(len), pickle.dumps(((b"",), {})), [name, unknown])
        assert (answer.status_code, answer.json().get("missing")) == (409, [unknown]), answer.text


def test_large_results_go_to_disk_and_outlive_a_kill(tmp_path):
    def filled(number):
        return bytes([number]) * 8_000_000

    options = ("--workers", "1", "--bytes-max", "20mb", "--data-memory-max", "0")
    with Faas("--data", tmp_path, *options, mode="local", store="log") as faas:
        function, tasks, before = faas.register(filled), [], resident(faas.process)
        for number in range(40):
            tasks.append(faas.execute(function, number))
            until(lambda: len(list(tmp_path.glob("blobs/" + "?" * 64))) == len(tasks))
        assert resident(faas.process) - before < 200 * MB, "320 MB of unfetched results should be on disk"
        faas.kill()
        faas.start()
        # By now, the first result is in a snapshot and the last one is in the log.
        for number in (0, 20, 39):
            assert faas.result(tasks[number]) == ("COMPLETED", filled(number))


def test_oversized_data_is_refused_before_it_is_sent(stores):
    with Faas(mode="pull", store=stores.new()) as faas:
        host = faas.base.removeprefix("http://")
        connection = http.client.HTTPConnection(host, timeout=WAIT_SECONDS_MAX)
        connection.putrequest("PUT", f"/data/{'0' * 64}")
        connection.putheader("Content-Length", str(300 * MB))
        connection.endheaders()
        answer = connection.getresponse()
        assert answer.status == 413, answer.status
        connection.close()
