"""The rows of the scheduler: durable submissions beside beanstalkd and etcd, latency, recovery and large loads."""

import base64
import contextlib
import json
import os
import selectors
import shlex
import signal
import socket
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from support.ports import address, own_host
from support.process_tree import alive, read
from support.processes import stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from benchmarks.clients import CLIENT_SECONDS_MAX, Http, on_client_cpus, search, spin_until
from benchmarks.loads import idle, rates, throughput
from benchmarks.ratios import INVALID, MILLISECONDS, Sample
from benchmarks.servers import etcd
from benchmarks.setups import Experiment, Setup, Special
from benchmarks.testbed import Address, CpuTimer, Server, Testbed, announced

JOBS = "/api/v1/jobs"
TRUE = {"program": "true", "interpreter": "sh"}
# No worker has room for this job, so it stays in the queue, like a job of beanstalkd without a consumer.
WAITING = TRUE | {"cpu": 1024}
# A client that uses more of its CPU does not show what the server can do.
CLIENT_SHARE_MAX = 0.85
WARM_UP_JOBS = 20
DUE_IN_SECONDS = 15


def nodes(at: Address) -> list[dict[str, Any]]:
    status, text = Http(at).request("GET", "/api/v1/nodes")
    return json.loads(text)["nodes"] if status == 200 else []


def settled_leader(at: Address) -> dict[str, Any]:
    """Waits until all nodes are running and one of them is the leader. Returns that node."""

    def find() -> dict[str, Any] | None:
        found = nodes(at)
        if all(node["state"] == "alive" and alive([node["pid"]]) for node in found):
            return next((node for node in found if node["role"] == "leader"), None)
        return None

    return until(find, "a leader and all nodes")


def scheduler(bed: Testbed, _name: str, workers: int = 2, scheduler_options: str = "") -> Server:
    """Starts `scheduler up`, which runs one node more than `workers`. The result has the leader's address."""
    options = f"--workers {workers} --port 0 --listen {own_host()} --restart-after 500ms {scheduler_options}"
    process = bed.serve([bed.tools["scheduler"], "up", "--data", bed.folder / "scheduler", *options.split()])
    front = address(announced(process, r"READY .*client=(\S+) .*\n")[1])
    host, port = address(settled_leader(front)["address"])
    return Server([process], port, "jobs", host)


def single_node(bed: Testbed) -> Server:
    port = bed.port()
    options = f"node --id 1 --cluster 1=127.0.0.1:{port}/{bed.port()} --data data --key-file"
    server = Server([bed.serve([bed.tools["scheduler"], *options.split(), bed.cluster_key], port)], port, "jobs")
    settled_leader(server.address)
    return server


def job_queue(bed: Testbed, name: str, node_count: int) -> Server:
    """Starts nodes, each of which syncs a job to its disk before the job counts as stored there."""
    if name == "beanstalkd":
        port = bed.port()
        return Server(
            [bed.serve([bed.tools[name], "-l", "127.0.0.1", "-p", port, "-b", ".", "-f", 0], port)], port, name
        )
    if name == "etcd":
        return etcd(bed, node_count)
    return scheduler(bed, name, workers=node_count - 1) if node_count > 1 else single_node(bed)


def puts(bed: Testbed, server: Server, job: bytes, connections: int) -> Sample:
    """Runs a closed loop against beanstalkd, whose protocol loadgen lacks."""
    request, count = b"put 0 0 60 %d\r\n%s\r\n" % (len(job), job), 0
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector, on_client_cpus():
        clients = [stack.enter_context(socket.create_connection(server.address)) for _ in range(connections)]
        timer, start, own_start = CpuTimer(server), time.monotonic(), time.process_time()
        for client in clients:
            selector.register(client, selectors.EVENT_READ, client)
            client.sendall(request)
        while (seconds := time.monotonic() - start) < bed.seconds or not count:
            events = selector.select(WAIT_SECONDS_MAX)
            assert events, "beanstalkd does not reply"
            for key, _ in events:
                assert key.data.recv(4096).startswith(b"INSERTED "), "a put has failed"
                key.data.sendall(request)
            count += len(events)
        is_limited = time.process_time() - own_start > CLIENT_SHARE_MAX * seconds
        return rates(count, seconds, timer.seconds()) | ({INVALID: "the client was saturated"} if is_limited else {})


def submissions(bed: Testbed, server: Server, connections: int = 50) -> Sample:
    body = json.dumps(WAITING)
    if server.scheme == "beanstalkd":
        return puts(bed, server, body.encode(), connections)
    if server.scheme == "http":
        body = json.dumps({"key": base64.b64encode(b"job").decode(), "value": base64.b64encode(body.encode()).decode()})
    return throughput(bed, server, f"--timeout 30s --body {shlex.quote(body)}", connections)


def percentiles(name: str, seconds: list[float]) -> Sample:
    return {f"{name}, p50 ms": 1000 * statistics.median(seconds), f"{name}, maximum ms": 1000 * max(seconds)}


def alone(bed: Testbed, server: Server, times: int = 50) -> Sample:
    client, acknowledgements, results = Http(server.address), [], []

    def exists(path: str) -> bool:
        return client.request("GET", path)[0] == 200

    for _ in range(WARM_UP_JOBS + bed.scaled(times)):
        start = time.monotonic()
        path = f"{JOBS}/{client.json('POST', JOBS, TRUE)['id']}/result"
        acknowledgements.append(time.monotonic() - start)
        spin_until(partial(exists, path), "the result")
        results.append(time.monotonic() - start)
    sample = percentiles("until two of three disks have the job", acknowledgements[WARM_UP_JOBS:])
    return sample | percentiles("until the result", results[WARM_UP_JOBS:])


def kill_worker(server: Server) -> float:
    """Kills the worker of a job, and returns the seconds until the job's program starts elsewhere."""
    at = address(settled_leader(server.address)["address"])
    path = f"{JOBS}/{Http(at).json('POST', JOBS, TRUE | {'program': 'date +%s.%N; sleep 2'})['id']}"

    def job_in(state: str) -> dict[str, Any]:
        def current() -> dict[str, Any] | None:
            job: dict[str, Any] = Http(at).json("GET", path)
            return job if job["state"] == state else None

        return until(current, f"the job to be {state}")

    worker = job_in("running")["worker"]
    [pid] = [node["pid"] for node in nodes(at) if node["id"] == worker]
    start = time.time()
    os.kill(pid, signal.SIGKILL)
    return float(job_in("finished")["result"]["stdout"]) - start


def kill_leader(server: Server) -> float:
    """Kills the leader, and returns the seconds until another node acknowledges a job."""
    leader = settled_leader(server.address)
    client = Http(next(address(node["address"]) for node in nodes(server.address) if node["id"] != leader["id"]))
    client.request("GET", "/healthz")
    start = time.monotonic()
    os.kill(leader["pid"], signal.SIGKILL)
    spin_until(lambda: client.request("POST", JOBS, TRUE)[0] == 201, "an acknowledgement")
    return time.monotonic() - start


def recovery(bed: Testbed, server: Server, kill: Callable[[Server], float], times: int = 10) -> Sample:
    return percentiles("recovery", [kill(server) for _ in range(bed.scaled(times))])


def submit_all(server: Server, job: dict[str, Any], count: int, clients: int, cancels: bool = False) -> None:
    def submit(first: int) -> None:
        client = Http(server.address)
        for _ in range(first, count, clients):
            identifier = client.json("POST", JOBS, job)["id"]
            if cancels:
                client.text("POST", f"{JOBS}/{identifier}/cancel")

    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(submit, range(clients)))


def await_metric(server: Server, pattern: str, count: int) -> None:
    def value() -> int:
        return int(search(rf"(?m)^{pattern}.* (\d+)$", Http(server.address).text("GET", "/metrics"))[1])

    until(lambda: value() >= count, f"{pattern} to reach {count}", CLIENT_SECONDS_MAX)


def many(bed: Testbed, server: Server, count: int = 1_000_000) -> Sample:
    """Submits and cancels jobs, and then restarts the cluster."""
    submit_all(server, WAITING, bed.scaled(count), clients=32, cancels=True)
    pages = max(int(read(node["pid"], "statm").split()[1]) for node in nodes(server.address))
    stop(server.processes[0])
    stored = sum(file.stat().st_size for file in (bed.folder / "scheduler").rglob("*") if file.is_file())
    start = time.monotonic()
    scheduler(bed, "scheduler")
    return {
        "restart, s": time.monotonic() - start,
        "resident MiB of the largest node": pages * os.sysconf("SC_PAGE_SIZE") / 2**20,
        "MiB on all disks": stored / 2**20,
    }


def burst(bed: Testbed, server: Server, jobs: int = 1000) -> Sample:
    count, start = bed.scaled(jobs), time.monotonic()
    submit_all(server, TRUE | {"program": "sleep 0.2", "cpu": 0.25, "memory_mb": 32}, count, clients=10)
    sample = {"until all are acknowledged, s": time.monotonic() - start}
    await_metric(server, 'scheduler_jobs.*"ended"', count)
    return sample | {"until all have ended, s": time.monotonic() - start}


def schedules(bed: Testbed, server: Server, count: int = 10_000) -> Sample:
    """Measures the idle cluster without and with daily schedules, and then makes all of them due in the same second."""
    names = [f"job-{number}" for number in range(bed.scaled(count))]

    def apply(first: float, step: int) -> float:
        crons = (time.strftime("%S %M %H * * *", time.gmtime(first + step * number)) for number in range(len(names)))
        entries = {name: {"cron": cron, "jobs": [name]} for name, cron in zip(names, crons, strict=True)}
        definitions, start = {"jobs": dict.fromkeys(names, TRUE), "schedules": entries}, time.monotonic()
        Http(server.address).text("PUT", "/api/v1/definitions/many", definitions)
        return time.monotonic() - start

    sample = {"idle CPU ms per second without schedules": idle(bed, server)[MILLISECONDS]}
    sample["applying the schedules, s"] = apply(time.time() + 3600, step=1)
    sample["idle CPU ms per second with schedules"] = idle(bed, server)[MILLISECONDS]
    due = int(time.time()) + DUE_IN_SECONDS
    apply(due, step=0)
    for stage, family in {"started": "scheduler_occurrences_total", "ended": "scheduler_jobs"}.items():
        await_metric(server, f'{family}.*"{stage}"', len(names))
        sample[f"until all runs have {stage}, s"] = time.time() - due
    return sample


def experiment(name: str, title: str, load: Callable[..., Any], workers: int = 3, options: str = "") -> Setup:
    start = partial(scheduler, workers=workers, scheduler_options=options)
    return Setup(f"{workers + 1} nodes", ["scheduler"], start, [Experiment(f"scheduler-{name}", title, load, "")])


SETUPS = [
    Setup("one node", ["scheduler", "beanstalkd", "etcd"], partial(job_queue, node_count=1), [
        Special("scheduler-submit-single", "durable submissions", submissions),
    ]),
    Setup("three nodes", ["scheduler", "etcd"], partial(job_queue, node_count=3), [
        Special("scheduler-submit-replicated", "durable submissions", submissions),
    ]),
    experiment("alone", "one job at a time", alone, workers=2),
    experiment("workers", "from killing a worker until its job runs elsewhere", partial(recovery, kill=kill_worker)),
    experiment("leaders", "from killing the leader until a job is accepted", partial(recovery, kill=kill_leader)),
    experiment("many", "a million ended jobs", many, workers=2),
    experiment("burst", "1,000 jobs on unequal workers", burst, options="--node-resources 1:8192,1:2048,2:4096,4:8192"),
    experiment("schedules", "10,000 schedules", schedules),
]  # fmt: skip
