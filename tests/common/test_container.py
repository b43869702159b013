"""The programs as the first process of a container, with a read-only root and a memory limit."""

import base64
import os
import pickle
import shutil
import signal
import subprocess

import pytest
import redis
import requests
from support.ports import address
from support.process_tree import descendants, read
from support.programs import SCHEDULER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from common.container import DOCKER_ROOT, STRANGER, Container

pytestmark = [pytest.mark.root, pytest.mark.usefixtures("own_network")]

SITE = "balancer serve --files /mnt"
TOKEN = "a-token-that-is-long-enough"
TOKEN_FILE = f"echo {TOKEN} > /mnt/tokens; chmod 600 /mnt/tokens; chown --reference /mnt /mnt/tokens"
SHARED_MEMORY = "mount -t tmpfs -o noexec none /dev/shm"

ECHO_REPLICA = """
import http.server, socketserver, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + self.rfile.read(int(self.headers["Content-Length"])))
socketserver.ThreadingUnixStreamServer(sys.argv[1], Handler).serve_forever()
"""


def ask(method, url, **options):
    response = requests.request(method, f"http://{url}", timeout=WAIT_SECONDS_MAX, **options)
    assert response.ok, response.text
    return response


def named(container, name):
    return [pid for pid in descendants(container.pid) if read(pid, "comm") == f"{name}\n"]


@pytest.mark.parametrize("command", ["dht serve", "waves up", "loadgen agent"])
def test_orphans_are_reaped_and_only_sigterm_stops_the_program(command, tmp_path):
    container = Container(tmp_path, command, prepare="(sleep 1000 &)")
    container.ready()
    [orphan] = until(lambda: named(container, "sleep"))
    os.kill(container.first_process(), signal.SIGHUP)
    os.kill(orphan, signal.SIGKILL)
    until(lambda: not named(container, "sleep"), "the orphan to be reaped")
    assert container.stop() == 0


def test_daemonize_does_not_end_the_container(tmp_path):
    container = Container(tmp_path, "dht --daemonize yes --dir /mnt --pidfile /mnt/pid")
    with redis.Redis(*address(container.ready()["resp"])) as client:
        assert client.ping()
    assert container.stop() == 0
    assert not (tmp_path / "pid").exists()


def test_sigterm_to_all_processes_counts_once(tmp_path):
    content = bytes(64 << 20)
    (tmp_path / "file").write_bytes(content)
    container = Container(tmp_path, f"{SITE} --drain-timeout {WAIT_SECONDS_MAX}s")
    site = container.ready()["http"]
    download = ask("GET", f"{site}/file", stream=True, headers={"Connection": "close"})
    program = named(container, "balancer")[0]
    for pid in program, container.first_process():
        os.kill(pid, signal.SIGTERM)
        until(lambda pid=pid: f"ShdPnd:\t{0:016}" in read(pid, "status"), "the delivery of the signal")
    assert len(download.content) == len(content)
    assert container.wait(WAIT_SECONDS_MAX) == 0


def test_sigterm_stops_a_program_that_is_still_starting(tmp_path):
    os.mkfifo(tmp_path / "config")
    container = Container(tmp_path, "dht serve --config /mnt/config")
    with open(until(lambda: os.open(tmp_path / "config", os.O_WRONLY | os.O_NONBLOCK)), "wb"):
        assert container.stop() == 128 + signal.SIGTERM


@pytest.mark.parametrize(
    ("command", "is_refused"),
    [
        (SITE, True),
        (f"sh -c 'sleep 1000 & {SITE}; exit'", True),
        (f"/mnt/docker-init 1000 sh -c '{SITE} & wait'", True),
        (f"sh -c '{SITE} & sleep 1000; exit'", False),
        (f"sh -c '{SITE} & exec sleep 1000'", False),
    ],
)
def test_a_hot_upgrade_is_refused_if_it_would_end_the_container(command, is_refused, tmp_path):
    # Like tini, `timeout` exits with its child.
    shutil.copy(shutil.which("timeout"), tmp_path / "docker-init")
    (tmp_path / "index.html").write_text("home")
    container = Container(tmp_path, command, user=DOCKER_ROOT)
    ports = container.ready()
    os.kill(named(container, "balancer")[0], signal.SIGUSR2)
    container.await_log("would end the container" if is_refused else r"(?s)READY.*READY")
    assert ask("GET", ports["http"]).text == "home"


def test_the_balancer_runs_replicas_and_buffers_uploads_on_its_volume(tmp_path):
    (tmp_path / "echo.py").write_text(ECHO_REPLICA)
    options = "--replicas 1 --request-buffering true --replica-command 'python3 /mnt/echo.py {socket}'"
    container = Container(tmp_path, f"balancer serve {options}")
    body = os.urandom(3 << 20)
    # The replica needs a length, which a chunked request gets only if it has been buffered.
    assert ask("POST", container.ready()["http"], data=iter([body])).content == body
    assert container.stop() == 0


def test_files_on_overlayfs_are_served_and_can_change(tmp_path):
    layers = "lowerdir=/mnt/lower,upperdir=/mnt/upper,workdir=/mnt/work"
    prepare = f"cd /mnt; mkdir lower upper work site; mv file lower; mount -t overlay -o {layers} none site"
    content = os.urandom(5_000_001)
    (tmp_path / "file").write_bytes(content)
    container = Container(tmp_path, f"{SITE}/site", prepare=prepare)
    url = f"{container.ready()['http']}/file"
    assert ask("GET", url, headers={"Range": "bytes=300000-"}).content == content[300_000:]
    assert ask("GET", url).content == content
    os.truncate(f"/proc/{container.first_process()}/root/mnt/site/file", 70_000)
    assert ask("GET", url).content == content[:70_000]


@pytest.mark.parametrize(
    ("user", "prepare", "options"),
    [
        (STRANGER, "", ""),
        (DOCKER_ROOT, SHARED_MEMORY, ""),
        # With a private mount, only Landlock restricts what functions read.
        ("", f"{SHARED_MEMORY}; mount -t tmpfs -o mode=700 none /run", "--mount /run"),
    ],
    ids=["stranger", "root", "private-mount"],
)
def test_functions_run_and_read_only_their_own_files(user, prepare, options, tmp_path):
    container = Container(tmp_path, f"faas serve --auth-file /mnt/tokens {options}", user, f"{TOKEN_FILE}; {prepare}")
    service = container.ready()["http"]
    headers = {"Authorization": f"Bearer {TOKEN}"}

    def post(route, value, **fields):
        payload = base64.b64encode(pickle.dumps(value)).decode()
        return ask("POST", f"{service}/{route}", json={"payload": payload, **fields}, headers=headers).json()

    function = post("register_function", subprocess.getoutput, name="shell")["function_id"]
    script = "exec 2>/dev/null; echo own > $TMPDIR/file; cp $TMPDIR/file file"
    script += "; cat file /mnt/tokens ../../tokens /mnt/core-* /mnt/era-*/*"
    script += "; ls /dev/shm/ringwise-worker-*/*/file; rm file"
    task = post("execute_function", ((script,), {}), function_id=function)["task_id"]
    result = ask("GET", f"{service}/result/{task}?wait={WAIT_SECONDS_MAX}", headers=headers).json()["result"]
    assert pickle.loads(base64.b64decode(result)) == "own"
    assert container.stop() == 0


@pytest.mark.parametrize(
    ("command", "user", "advice"),
    [
        ("faas serve", DOCKER_ROOT, "set TMPDIR"),
        ("env TMPDIR=/mnt faas worker", DOCKER_ROOT, "set TMPDIR"),
        ("faas serve --auth-file /mnt/tokens", "--bounding-set=-all", "could read the tokens"),
        ("scheduler serve --auth-file /mnt/tokens", STRANGER, "set TMPDIR"),
        ("env TMPDIR=/mnt scheduler serve --auth-file /mnt/tokens", DOCKER_ROOT, "hidden from jobs"),
        ("balancer serve --data /state --replica-command 'sleep {socket}'", STRANGER, "set --state-directory"),
    ],
)
def test_a_program_that_could_not_work_does_not_start(command, user, advice, tmp_path):
    container = Container(tmp_path, command, user, TOKEN_FILE)
    container.await_log(f"READY|{advice}")
    until(lambda: "READY" in container.logged() or container.poll(), "the end of the start")
    assert container.returncode == 3 and advice in container.logged().splitlines()[-1]


@pytest.mark.parametrize(("first", "field"), [("start", "node-1"), ("up", "client")])
def test_the_scheduler_starts_as_its_volume_was_set_up(first, field, tmp_path):
    def run(container, *words, text=""):
        env = {"RINGWISE_SERVER": container.ready()[field].replace("0.0.0.0", "127.0.0.1")}
        return subprocess.check_output([SCHEDULER, *words], input=text, text=True, env=env, timeout=WAIT_SECONDS_MAX)

    options = "--listen 0.0.0.0 --insecure-open"
    container = Container(tmp_path, f"scheduler {first} {options}")
    program = "echo done > $TMPDIR/$JOB_ID; cat $TMPDIR/$JOB_ID; rm $TMPDIR/$JOB_ID"
    job = run(container, "submit", "--interpreter", "sh", "-", text=program).strip()
    run(container, "show", "--wait", job)
    assert container.stop() == 0
    if first == "start":
        assert Container(tmp_path, "scheduler up").await_log("READY|a single node")[0] != "READY"
    # The variable must not put an empty cluster in the place of a single node.
    variables = {"RINGWISE_WORKERS": "3"} if first == "start" else {}
    assert run(Container(tmp_path, f"scheduler start {options}", **variables), "result", job) == "done\n"


@pytest.mark.parametrize("version", [1, 2])
def test_dht_compares_its_memory_limit_with_that_of_the_container(version, tmp_path):
    group, file = ("4:memory:/", "memory/memory.limit_in_bytes") if version == 1 else ("0::/", "memory.max")
    prepare = f"mount -t tmpfs none /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir memory; echo {512 << 20} > {file}"
    command = f"sh -c 'echo {group} > own; mount --bind own /proc/$$/cgroup; exec dht serve'"
    container = Container(tmp_path, f"timeout 1000 {command}", user="", prepare=prepare)
    with redis.Redis(*address(container.ready()["resp"])) as client:
        client.config_set("maxmemory", container.await_log(r"maxmemory is not set.* 512 MiB.* at most (\w+)")[1])
        client.config_set("maxmemory", "500mb")
    container.await_log("maxmemory is 500 MiB")
    assert container.logged().count("container's memory limit") == 2
