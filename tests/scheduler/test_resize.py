"""Tests `scheduler nodes add`, `remove` and `replace`, and `--join`, with real processes."""

import concurrent.futures
import contextlib
import json
import shlex
import shutil
import tarfile
import threading
import urllib.error
import urllib.request

import pytest
from support.programs import ROOT
from support.timeouts import QUICK_LEASES, WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.cluster import PAGE, Cluster

REMOVED = "has been removed from its cluster"


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        cluster.host = "localhost"
        cluster.options = (f"--key-file={cluster.key}", "--tls-links=required", *QUICK_LEASES)
        yield cluster


def assert_exits(cluster, node, status, message):
    process = cluster.processes.pop(node)
    assert process.wait(WAIT_SECONDS_MAX) == status
    assert message in process.logged()


@contextlib.contextmanager
def load(cluster):
    """Submits jobs while the block runs, and then checks the result of each acknowledged job."""
    jobs = []
    stop = threading.Event()

    def submit():
        while not stop.wait(0.2):
            done = cluster.attempt("submit", "--interpreter", "sh", "-", text="sleep 0.4; echo $JOB_ID")
            jobs.extend(done.stdout.split())

    with concurrent.futures.ThreadPoolExecutor() as pool:
        submitting = pool.submit(submit)
        try:
            until(lambda: jobs, "the first job")
            yield
        finally:
            stop.set()
        submitting.result()
    for job in jobs:
        assert cluster.run("result", "--wait", job) == job


def test_three_nodes_grow_to_five_and_shrink_under_load_and_kills(cluster):
    cluster.found()
    cluster.start_page(1)
    with load(cluster):
        cluster.join(4)
        cluster.join(5, through=2)
        cluster.kill(1, 5)
        cluster.start(5)
        cluster.start(1)
        cluster.wait_for_members(1, 2, 3, 4, 5)
        # The --nodes option of the page lists only node-1. The page must keep working after node-1 is removed.
        assert cluster.run("nodes", "remove", "node-1") == "node-1 was removed."
        assert_exits(cluster, 1, 2, REMOVED)
        assert REMOVED in cluster.run(*cluster.words[1], status=2)
        dead = cluster.wait_for_members(2, 3, 4, 5)
        cluster.kill(dead)
        cluster.run("nodes", "remove", cluster.address(dead))
        remaining = {2, 3, 4, 5} - {dead}
        cluster.kill(*remaining)
        for node in remaining:
            cluster.start(node)
        assert REMOVED in cluster.run(*cluster.words[dead], status=2)
        cluster.wait_for_members(*remaining)


def test_the_only_node_is_replaced_after_its_job_has_ended(cluster):
    cluster.found([1])
    cluster.wait_for_members(1, at=1)
    job = cluster.submit("echo started; until [ -e ~/gate ]; do sleep 0.1; done", at=1)
    assert "first add a node" in cluster.run("nodes", "remove", "1", at=1, status=1)
    assert "there is no node" in cluster.run("nodes", "remove", "node-7", at=1, status=1)
    join = ["node", "--join", cluster.address(1), "--data"]
    assert f"a copy of {cluster.key}" in cluster.run(*join, "keyless", status=2)
    assert "not empty" in cluster.run(*join, cluster.data_of(1), status=5)
    until(lambda: "started" in cluster.run("logs", job, at=1), "the job to start")
    advice = cluster.run("nodes", "replace", "node-1", "localhost:{}/{}".format(*cluster.ports[2]), at=1)
    cluster.start(2, *shlex.split(next(line for line in advice.splitlines() if "--join" in line))[1:])
    until(lambda: cluster.members(1)[1]["waits"] == "waits for 1 running job", lambda: cluster.members(1))
    (cluster.home / "gate").touch()
    assert_exits(cluster, 1, 2, REMOVED)
    shown = json.loads(cluster.run("show", "--wait", job, at=2))
    assert (shown["state"], shown["worker"]) == ("finished", "node-1"), shown


def test_the_only_founder_never_creates_a_second_cluster(cluster):
    cluster.found([1])
    cluster.wait_for_members(1, at=1)
    job = cluster.submit("true", at=1)
    join = ["node", "--join", cluster.address(1), "--data=early", *cluster.options]
    assert "restart it with --rejoin" in cluster.run(*join, status=2)
    assert "restart it with --rejoin" in cluster.run("nodes", "add", cluster.address(2), at=1, status=1)
    cluster.let_grow()
    cluster.join(2, through=1)
    cluster.join(3, through=1)
    cluster.wait_for_members(1, 2, 3, at=2)
    cluster.kill(1, 2, 3)
    shutil.rmtree(cluster.data_of(1))
    cluster.start(1)
    until(lambda: "waits for a majority" in cluster.processes[1].logged(), "the founder to wait")
    for path in ("/healthz", f"/api/v1/jobs/{job}"):
        with pytest.raises(urllib.error.HTTPError, match="503"):
            urllib.request.urlopen(f"http://{cluster.address(1)}{path}", timeout=WAIT_SECONDS_MAX)
    cluster.start(2)
    cluster.start(3)
    cluster.wait_for_members(1, 2, 3, at=1)
    assert json.loads(cluster.run("show", "--wait", job, at=1))["state"] == "finished"


def test_a_grown_founder_without_rejoin_starts_and_stops_when_it_is_wiped(cluster):
    """Release 0.1.6 let such a founder grow."""
    cluster.found([1])
    cluster.let_grow()
    cluster.join(2, through=1)
    cluster.join(3, through=1)
    cluster.wait_for_members(1, 2, 3, at=2)
    cluster.kill(1)
    cluster.found([1])
    until(lambda: "restart this node with --rejoin" in cluster.processes[1].logged(), "the warning")
    cluster.wait_for_members(1, 2, 3, at=1)
    cluster.kill(1)
    shutil.rmtree(cluster.data_of(1))
    assert "--rejoin" in cluster.run(*cluster.words[1], status=5)
    shutil.rmtree(cluster.data_of(1))
    cluster.join(1, through=2)
    cluster.wait_for_members(1, 2, 3, at=1)


def test_up_grows_from_released_data_and_restarts_on_other_ports(cluster):
    with tarfile.open(ROOT / "tests/stored_data/9e792de/scheduler.tar.xz") as archive:
        archive.extractall(cluster.home / "up", filter="data")
    data = next(cluster.home.glob("up/**/members")).parent
    size = len((data / "members").read_text().split())
    new, members = size + 1, set(range(1, size + 2))
    cluster.start(PAGE, "up", "--port=0", f"--workers={size - 2}", f"--data={data}", "--result-ttl=1000000h")
    options = [f"--key-file={data / 'cluster.key'}", "--tls-links=required", "--result-ttl=1000000h"]
    cluster.start(new, "node", f"--join={cluster.address(PAGE)}", f"--data={cluster.data_of(new)}", *options)
    leader = cluster.wait_for_members(*members)
    cluster.run("nodes", "remove", f"node-{leader}", "--server", cluster.members()[leader]["address"])
    until((data / f"node-{leader}/removed").exists, "the removed node to exit")
    cluster.processes[PAGE].terminate()
    assert_exits(cluster, PAGE, 0, "")
    cluster.start(PAGE)
    for at in (PAGE, new):
        cluster.wait_for_members(*members - {leader}, at=at)
    assert "finished" in cluster.run("list", at=new)


def test_up_warns_that_another_number_of_workers_is_another_cluster(cluster):
    cluster.env["XDG_STATE_HOME"] = str(cluster.home)
    (cluster.home / "ringwise/scheduler-3").mkdir(parents=True)
    # The dangling symbolic link makes the start-up fail before the nodes bind their fixed ports.
    (cluster.home / "ringwise/scheduler-4").symlink_to("absent")
    error = cluster.run("up", "--workers=4", f"--port={cluster.ports[PAGE][0]}", status=5)
    assert "`scheduler up --workers 3`" in error


@pytest.mark.extended
def test_a_node_joins_from_a_large_snapshot(cluster, full):
    """With --full, the snapshot has 200 MB."""
    cluster.seconds_max *= 10
    cluster.start(1, *cluster.founder_words(1, [1]), "--snapshot-every=11000")
    cluster.let_grow()
    cluster.wait_for_members(1, at=1)
    # No node has enough CPUs for these jobs, so they stay queued. Their number exceeds the number of log entries that
    # the leader keeps, so the new node must receive a snapshot.
    body = json.dumps({"program": "", "stdin": "x" * (18000 if full else 180), "cpu": 1000}).encode()
    url = f"http://{cluster.address(1)}/api/v1/jobs"
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda _: urllib.request.urlopen(url, body, cluster.seconds_max).close(), range(11100)))
    cluster.join(2, through=1)
    cluster.run("nodes", "add", cluster.address(2), "--wait", at=1)
    cluster.run("nodes", "remove", "node-1", at=1)
    cluster.kill(2)
    cluster.start(2)
    cluster.wait_for_members(2, at=2)
    assert json.loads(cluster.run("list", "--json", at=2))["count"] == 11100
