"""Tests that the shared store of faas survives lost replies, lost writes, a full store and a paused service."""

import contextlib
import hashlib
import os
import pickle
import queue
import select
import signal
import socket
import socketserver
import threading
import time
import uuid

from support.processes import Process, freeze
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.calls import Call, submit, value, worker
from faas.deployment import check_works
from faas.server import pickled, sum_of


def on_one_core():
    return "--cores", max(os.sched_getaffinity(0))


class ManualWorker:
    """A service with a worker that finishes a task only when the test asks for it."""

    def __init__(self, site, address, *options):
        self.given = queue.Queue()
        behaviour = {"run": lambda _, task, attempt, *__: self.given.put((str(uuid.UUID(bytes=task)), attempt))}
        self.service = site.serve_with_worker(f"redis://{address}", *on_one_core(), *options, worker=behaviour)
        (self.worker,) = self.service.workers

    def next_attempt(self):
        return self.given.get(timeout=WAIT_SECONDS_MAX)

    def start_task(self):
        task = self.service.execute(self.service.register(abs), -1)
        assert self.next_attempt() == (task, 1)
        return task

    def finish(self, task, attempt, result):
        self.worker.report(uuid.UUID(task).bytes, attempt, result=pickle.dumps(result))


def start_proxy(site, target, markers, delay=0):
    """Starts a proxy for the store at `target`, and returns the proxy's address. Replies are delayed by `delay`.

    When a reply contains `markers[0]`, the proxy drops the reply, closes the connection, and removes that marker from
    the list.
    """

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(target) as store:
                while data := (source := select.select([store, self.request], [], [])[0][0]).recv(1 << 20):
                    if source is store and markers and markers[0] in data:
                        del markers[0]
                        return
                    time.sleep(delay if source is store else 0)
                    (self.request if source is store else store).sendall(data)

    proxy = site.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay))
    proxy.daemon_threads = True
    threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
    site.callback(proxy.shutdown)
    return "{}:{}".format(*proxy.server_address)


def save_point(server):
    """Copies the store's data, and returns a function that rolls the store back to that copy.

    The rollback simulates a failover to a replica that lags.
    """
    copy = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('COPY', key, key, 'DB', 1) end"
    server.ask("EVAL", copy, 0)
    return lambda: server.ask("SWAPDB", 0, 1)


def serve_api(site, server):
    return site.serve("--store", f"redis://{server.at}", "--no-dispatcher")


def test_lost_replies_cost_no_task_and_no_attempt(site):
    server = site.redis()
    # Drop two replies of the store: the first when the service claims the task, and the second when it commits the
    # result.
    markers = [b"an argument", b"\r\nended "]
    site.serve_with_worker(f"redis://{start_proxy(site, server.resp, markers)}", "--max-attempts", "1")
    api = serve_api(site, server)
    assert api.call(api.register(len), "an argument") == ("COMPLETED", 11)
    until(lambda: not markers)
    check_works(api)
    assert api.get("/").json()["tasks"]["completed"] == 2


def test_a_result_from_an_outage_is_committed_later(site):
    server = site.redis(appendonly="yes", appendfsync="always")
    manual = ManualWorker(site, server.at)
    task = manual.start_task()
    server.process.kill()
    server.process.wait()
    manual.finish(task, 1, "kept")
    assert manual.service.get(f"/result/{task}?wait=3600").status_code == 503
    server.process = Process(server.process.args)
    until(lambda: manual.service.get("/").ok)
    assert manual.service.result(task) == ("COMPLETED", "kept")


def test_a_task_runs_again_if_the_store_loses_its_result(site):
    server = site.redis()
    manual = ManualWorker(site, server.at)
    task = manual.start_task()
    roll_back = save_point(server)
    manual.finish(task, 1, "first")
    assert manual.service.result(task) == ("COMPLETED", "first")
    roll_back()
    manual.service.execute(manual.service.register(abs), 0)
    while (attempt := manual.next_attempt()) != (task, 2):
        manual.finish(*attempt, None)
    manual.finish(task, 2, "second")
    assert manual.service.result(task) == ("COMPLETED", "second")


def test_a_task_continues_if_the_store_loses_its_claim(site):
    server = site.redis()
    api = serve_api(site, server)
    task = api.execute(api.register(abs), -1)
    roll_back = save_point(server)
    manual = ManualWorker(site, server.at)
    assert manual.next_attempt() == (task, 1)
    roll_back()
    until(lambda: api.get(f"/status/{task}").json()["status"] == "RUNNING")
    manual.finish(task, 1, "only")
    assert api.result(task) == ("COMPLETED", "only") and manual.given.empty()


def test_a_flush_ends_waits_and_stops_running_tasks(site):
    server = site.redis()
    manual = ManualWorker(site, server.at)
    task = manual.start_task()
    api, responses = serve_api(site, server), []
    threading.Thread(target=lambda: responses.append(api.get(f"/result/{task}?wait=3600")), daemon=True).start()
    until(lambda: sum_of(api, "faas_waiting") == 1)
    server.ask("FLUSHALL")
    assert until(lambda: responses)[0].status_code == 404
    until(lambda: manual.worker.cancelled)
    manual.finish(task, 1, None)
    manual.start_task()


def test_a_full_store_refuses_tasks_but_still_drains(site):
    server = site.redis()
    api = serve_api(site, server)
    function = api.register(abs)
    tasks = [api.execute(function, -number) for number in range(3)]
    server.ask("CONFIG", "SET", "maxmemory", 1)
    call = {"function_id": function, "payload": pickled(((1,), {}))}
    refused = api.post("/execute_function", json=call)
    assert refused.status_code == 503 and "maxmemory" in refused.text, refused.text
    site.serve_with_worker(f"redis://{server.at}")
    assert api.result(tasks[0]) == ("COMPLETED", 0)
    assert api.post("/execute_function", json=call).status_code == 503
    until(lambda: api.get(f"/status/{tasks[0]}").status_code == 404)
    assert [api.result(task)[1] for task in tasks[1:]] == [1, 2]
    server.ask("CONFIG", "SET", "maxmemory", 0)
    check_works(api)


def test_a_paused_service_commits_no_second_result(site):
    server = site.redis()
    paused = ManualWorker(site, server.at, "--store-lease", "1s")
    task = paused.start_task()
    freeze(paused.service.process)
    try:
        paused.finish(task, 1, "stale")
        other = ManualWorker(site, server.at)
        assert other.next_attempt() == (task, 2)
    finally:
        paused.service.process.send_signal(signal.SIGCONT)
    until(lambda: paused.worker.cancelled or sum_of(paused.service, "faas_results_late_total") > 0)
    other.finish(task, 2, "current")
    assert other.service.result(task) == ("COMPLETED", "current")
    assert other.service.get("/").json()["tasks"]["completed"] == 1


def test_another_service_lists_the_worker_and_cancels_its_task(site):
    server = site.redis()
    manual, api = ManualWorker(site, server.at), serve_api(site, server)
    task = manual.start_task()
    until(lambda: [row["tasks"] for row in api.get("/workers").json()["workers"]] == [1])
    assert api.post("/cancel/queued", json={"task_ids": [task]}).json() == {"cancelled": 0, "task_ids": []}
    assert api.delete(f"/task/{task}").status_code == 200
    assert until(lambda: manual.worker.cancelled) == [(uuid.UUID(task).bytes, 1)]


def test_task_does_not_wait_for_another_python(site):
    service = ManualWorker(site, site.redis().at).service
    reply = service.post("/register_function", json={"name": "f", "payload": pickled(abs), "python": "3.8"})
    status, error = service.result(service.execute(reply.json()["function_id"], -1))
    assert status == "FAILED" and "another Python" in str(error), error


def test_priorities_come_first_and_functions_take_turns(site):
    server = site.redis()
    api = serve_api(site, server)
    busy, rare = api.register(abs), api.register(len)
    calls = [Call(rare, priority=-10), Call(busy), Call(busy), Call(busy), Call(rare), Call(busy, priority=10)]
    submit(api, *calls)
    manual = ManualWorker(site, server.at)
    for index in (5, 1, 4, 2, 3, 0):
        assert manual.next_attempt() == (calls[index].id, 1)
        manual.finish(calls[index].id, 1, None)


def test_a_slow_store_makes_workers_hold_longer_tasks_in_reserve(site):
    store = f"redis://{start_proxy(site, site.redis().resp, [], delay=0.02)}"
    given = queue.Queue()
    behaviour = {"window": 8, "run": lambda _, task, attempt, *__: given.put((task, attempt))}
    service = site.serve_with_worker(store, *on_one_core(), worker=behaviour)
    function = service.register(abs)
    submit(service, *(Call(function) for _ in range(50)))
    for _ in range(20):
        service.workers[0].report(*given.get(timeout=WAIT_SECONDS_MAX), result=pickle.dumps(None), ran_us=5000)
    until(lambda: given.qsize() > 1)


def test_another_format_is_refused(site):
    server = site.redis()
    server.ask("HSET", "{faas}:totals", "format", 999)
    refused = serve_api(site, server).get("/")
    assert refused.status_code == 503 and "format 999" in refused.text, refused.text
    assert server.ask("DBSIZE") == 1


def test_requests_that_would_stall_the_store_are_refused(site):
    api = serve_api(site, site.redis())
    first = Call(api.register(abs))
    wide = Call(first["function_id"], inputs=[str(uuid.UUID(int=number)) for number in range(50_001)] * 4)
    assert api.post("/execute_functions", json={"tasks": [first, wide]}).status_code == 413
    assert api.post("/register_function", json={"name": "f" * 70_000, "payload": pickled(abs)}).status_code == 413


def test_expired_tasks_leave_no_keys(site):
    server = site.redis(proto_max_bulk_len="8mb")
    faas = site.serve("--store", f"redis://{server.at}", "-m", "push")
    data = os.urandom(2_500_000)
    digest = hashlib.sha256(data).hexdigest()
    url = f"{faas.base}/data/{digest}"
    assert [faas.http.put(url, data=data).status_code for _ in "12"] == [201, 200]
    assert faas.http.get(url).content == data and faas.http.head(url).headers["Content-Length"] == str(len(data))
    function = faas.register(abs)
    first, delayed = Call(function, -1, data=[digest], group="g"), Call(function, delay_s=3600)
    second = Call(function, first, group="g")
    submit(faas, first, delayed, second, Call(function, second, delayed), Call(function, "text", retries=1))
    with worker(faas):
        assert value(faas, second) == 1
        assert faas.call(faas.register(bytes), data * 4) == ("COMPLETED", data * 4)
    faas.delete(f"/task/{delayed.id}")
    site.serve("--store", f"redis://{server.at}", "--no-dispatcher", "--result-ttl", "1ms")
    lasting = {b"totals", b"leases", b"dispatchers", b"worker_lists", b"seen_kinds", b"routes"}
    lasting |= {b"functions", b"code", b"function_digests", b"function_use", b"run_times"}
    until(lambda: {key.split(b":")[1] for key in server.ask("KEYS", "*")} <= lasting)
    assert faas.get("/").json()["bytes"] == 0
