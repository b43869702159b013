"""Tests the input and output files of scheduler jobs.

Usage: scheduler_files.py PATH-OF-SCHEDULER [--full]

With --full, the test that uploads a directory tree and fetches it again uses 50,000 small files instead of 300.
"""

import contextlib
import hashlib
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import requests
from support.ports import address
from support.processes import ready, stop
from support.programs import SCHEDULER
from support.stalled import connect, peak_mib
from support.tls_programs import SERVER, TRUST, Program, Secrets, finished, get

from scheduler.files import FOUNDERS, PAGE, WAIT_SECONDS_MAX, Cluster, wait_until

SMALL_FILES = 50_000 if "--full" in sys.argv else 300
DOWNLOADS_MAX = 128
LARGE = random.Random(1).randbytes(2_500_000)


def describe(root):
    def content(path):
        return os.readlink(path) if path.is_symlink() else path.is_dir() or path.read_bytes()

    return {path.relative_to(root): (path.lstat().st_mode, content(path)) for path in root.rglob("*")}


def assert_fails(done, text):
    assert done.returncode != 0 and text in done.stderr, done


def check_round_trip(cluster):
    tree = cluster.home / "tree"
    (tree / "empty/inner").mkdir(parents=True)
    odd = ["a b%41?#+.txt", "line\nbreak", "-rf", "größe", os.fsdecode(b"latin-\xe9"), "long" * 60]
    for name in [*odd, *map(str, range(SMALL_FILES))]:
        (tree / name).write_bytes(os.fsencode(name) * 9)
    (tree / "large").write_bytes(LARGE)
    (tree / "large").chmod(0o555)
    (tree / "nothing").touch()
    (tree / "empty/link").symlink_to(f"../{odd[-1]}")
    job = cluster.submit("mv tree out", "--input=tree/", "--input=tree/large", "--output=out/", "--timeout=600")
    cluster.run("fetch", "--wait", job)
    assert describe(cluster.home / "out") == describe(tree)
    files = f"/api/v1/jobs/{job}/files"
    for node in (PAGE, 2):
        with tempfile.TemporaryDirectory() as folder:
            subprocess.run(["tar", "xp", "-C", folder], input=cluster.get(files, node), check=True)
            assert describe(Path(folder, "out")) == describe(tree)
        assert cluster.get(f"{files}/out/large", node) == LARGE
        assert cluster.get(f"{files}/out/nothing", node) == b""
        assert cluster.get(f"{files}/out/latin-%E9", node) == b"latin-\xe9" * 9
        with requests.Session() as session:
            for path, status in [("out/large", 200), ("out/larg", 404), ("..%2Fx", 400), ("out/7", 200)]:
                assert session.head(f"http://{cluster.address(node)}{files}/{path}").status_code == status, path
    assert cluster.run("fetch", job, "out/7", "--to", "-") == "7" * 9
    assert cluster.run("fetch", job, "out/large", "--list").split() == ["555", "2500000", "out/large"]
    assert_fails(cluster.attempt("fetch", job, "other"), 'no output "other"')
    (cluster.home / "out/out").symlink_to("empty")
    assert_fails(cluster.attempt("fetch", job, "--to", "out"), "symbolic link")


def check_dependents(cluster):
    (cluster.home / "a").write_text("stale")
    first = cluster.submit("mkdir d; echo 1 | tee a > d/1", "--output=a", "--output=d", "--keep-output")
    second = cluster.submit("mkdir d; echo 2 > d/2", "--output=d/2")
    array = cluster.submit("echo x > a", "--output=a", "--array=3-4", "--name=map")
    after = [f"--after={job}" for job in (first, second, array)]
    found = cluster.submit("grep -r . * | sort", "--wait", "--input=a", *after)
    assert found.split() == ["a:1", "d/1:1", "d/2:2", "map/3/a:x", "map/4/a:x"], found
    assert cluster.run("fetch", f"{array}.4", "a", "--to", "-") == "x"
    clash = cluster.submit("true", after[0], "--after", cluster.submit("touch a", "--output=a"))
    assert_fails(cluster.attempt("result", "--wait", clash), '"a": another prerequisite')


def check_failures(cluster):
    for script, output, error in [
        ("true", "out.csv", '"out.csv": it does not exist'),
        ("ln -s ~/a out", "out", "symbolic link"),
        ("ln -s ~ out", "out/a", "symbolic link"),
        ("mkdir out; ln -s ../.. out/up", "out", "symbolic link"),
        ("mkfifo out", "out", "not a regular file"),
        ("true", "../out", "inside the job's directory"),
    ]:
        done = cluster.attempt("submit", "--wait", "--interpreter=sh", "--output", output, "-", text=script)
        assert_fails(done, error)
    assert_fails(cluster.attempt("submit", "--input=absent", "-"), "absent")
    api = f"http://{cluster.address(PAGE)}/api/v1"
    for path, body, status in [
        (f"uploads/1/data/0/{'0' * 64}", "other bytes", 400),
        ("jobs", f'{{"program": "", "inputs": "{"0" * 64}"}}', 422),
    ]:
        assert requests.post(f"{api}/{path}", data=body, timeout=WAIT_SECONDS_MAX).status_code == status, path
    job = cluster.submit("seq 600000; echo bad >&2; exit 3", "--keep-output", "--output=absent")
    cluster.run("fetch", "--wait", job)
    assert (cluster.home / "stdout").read_text().split() == [str(n + 1) for n in range(600_000)]
    assert (cluster.home / "stderr").read_text() == "bad\n"
    wait_until(lambda: not list(cluster.home.glob("ringwise-jobs-*/[!.]*")), "the removal of all job directories")


def check_repair(cluster):
    job = cluster.submit("true", "--input=tree/large", "--output=tree/large")
    cluster.run("result", "--wait", job)
    wait_until(lambda: cluster.chunks(1) == cluster.chunks(2) == cluster.chunks(3), "equal copies")
    chunk = cluster.home / "node-2/blobs" / hashlib.sha256(LARGE[: 1 << 20]).hexdigest()
    intact = chunk.read_bytes()
    chunk.write_bytes(intact[::-1])
    assert cluster.get(f"/api/v1/jobs/{job}/files/tree/large", 2) == LARGE
    assert chunk.read_bytes() == intact
    cluster.kill(3)
    shutil.rmtree(cluster.home / "node-3")
    cluster.start(3)
    wait_until(lambda: cluster.chunks(3) == cluster.chunks(1), "the copies on the new disk")


def test_files_of_an_ordinary_user():
    with Cluster("--snapshot-every=100") as cluster:
        for check in (check_round_trip, check_dependents, check_failures, check_repair):
            check(cluster)


def test_stalled_downloads_hold_little_memory_and_make_room_for_others():
    with Cluster() as cluster:
        job = cluster.submit("head -c 4000000 /dev/urandom > out", "--output=out")
        cluster.run("fetch", "--wait", job)
        path = f"/api/v1/jobs/{job}/files/out"
        before = peak_mib(cluster.processes[1])
        with contextlib.ExitStack() as stack:
            for _ in range(DOWNLOADS_MAX):
                client = stack.enter_context(connect(address(cluster.address(1))))
                client.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                assert client.recv(12) == b"HTTP/1.1 200"
            resets = re.compile(rb"^reactor_buffer_resets_total\S* [1-9]", re.MULTILINE)
            wait_until(lambda: resets.search(cluster.get("/metrics", 1)), "the reset of stalled clients")
            assert cluster.get(path, 1) == (cluster.home / "out").read_bytes()
        growth = peak_mib(cluster.processes[1]) - before
        print(f"    the node's peak memory grew by {growth} MiB")
        assert growth < 300


def test_only_unreferenced_files_are_deleted():
    with Cluster("--result-ttl=1s") as cluster:
        gate = "until [ -e ~/{} ]; do sleep 0.05; done".format
        needed = cluster.submit(f"{gate('first')}; printf needed > out", "--output=out")
        expired = cluster.submit(f"{gate('first')}; printf expired > out", "--output=out")
        cluster.submit(gate("never"), "--after", needed, "--timeout=600")
        cluster.submit(gate("second"), "--after", expired, "--timeout=600")
        chunk = hashlib.sha256(b"expired").hexdigest()
        (cluster.home / "first").touch()
        wait_until(lambda: all(len(cluster.chunks(node)) == 4 for node in FOUNDERS), "both outputs")
        assert chunk in cluster.chunks(1)
        (cluster.home / "second").touch()
        wait_until(lambda: all(chunk not in cluster.chunks(node) for node in FOUNDERS), "the deletion")
        assert cluster.run("fetch", "--wait", needed, "out", "--to", "-") == "needed"


def test_files_with_tokens_tls_and_isolation():
    up = ["scheduler", "up", "--workers=1", "--port=0", *SERVER.server_options()]
    with Secrets() as secrets, Program(*up, *secrets.auth, "--data", secrets.folder / "data") as cluster:
        server = ["--server", cluster.url("client"), *TRUST, *secrets.auth]
        submit = [SCHEDULER, "submit", *server, "--interpreter=sh -e", "--wait", "--output=file"]
        (secrets.folder / "file").write_bytes(LARGE)
        (secrets.folder / "file").chmod(0o600)
        assert finished(SCHEDULER, "secrets", "set", *server, "WORD", text="swordfish").returncode == 0
        options = ["--input", secrets.folder / "file", "--secret=WORD", "--keep-output"]
        done = finished(*submit, *options, "-", text="printf x >> file; echo $JOB_ID; echo is $WORD >&2")
        assert done.returncode == 0, done
        files = f"{cluster.url('client')}/api/v1/jobs/{done.stdout.strip()}/files"
        assert get(f"{files}/file").content == LARGE + b"x"
        kept = get(f"{files}/stderr").text
        assert kept.startswith("is ") and "swordfish" not in kept, kept
        assert requests.get(f"{files}/file", verify=TRUST[1], timeout=WAIT_SECONDS_MAX).status_code == 401
        if os.getuid() == 0:
            # A job can move a file that it cannot read, if the file's directory is writable. The job must not be able
            # to obtain the contents by declaring that file as an output.
            secrets.folder.chmod(0o777)
            assert_fails(finished(*submit, "-", text=f"mv {secrets.folder}/file ."), "does not belong to the job")


def test_full_disk_refuses_files_but_not_jobs():
    with tempfile.TemporaryDirectory() as folder:
        script = 'mount -t tmpfs -o size=48m none "$1" && exec "$0" up --workers 1 --port 0 --data "$1"'
        words = ["unshare", "-m" if os.getuid() == 0 else "-rm", "sh", "-c", script, SCHEDULER, folder]
        process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        try:
            server = ready(process, "scheduler")["client"]
            submit = [SCHEDULER, "submit", "--server", server, "--interpreter=sh", "--wait"]
            fill = f"fallocate -l $(( $(df --output=avail {folder} | tail -1) - 4096 ))K {folder}/filler"
            assert_fails(finished(*submit, "--output=out", "-", text=f"{fill}; touch out"), "disk is full")
            assert_fails(finished(*submit, "--input", __file__, "-", text="true"), "507: too few nodes")
            assert finished(*submit, "-", text=f"rm {folder}/filler").returncode == 0
            assert finished(*submit, "--input", __file__, "-", text="true").returncode == 0
        finally:
            stop(process)
