"""Tests the input and output files of scheduler jobs.

With --full, the test that uploads a directory tree and fetches it again uses 50,000 small files instead of 300.
"""

import contextlib
import hashlib
import os
import random
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
import requests
from support.ports import address
from support.processes import stop
from support.programs import SCHEDULER
from support.stalled import connect, peak_mib
from support.timeouts import STABLE_LEASES, WAIT_SECONDS_MAX
from support.tls_programs import AUTHORITY, SERVER, TRUST, Program, Secrets, finished, get
from support.waiting import until

from scheduler.cluster import FOUNDERS, PAGE, Cluster

DOWNLOADS_MAX = 128
LARGE = random.Random(1).randbytes(2_500_000)


@contextlib.contextmanager
def formed(*options):
    with Cluster(*STABLE_LEASES, *options, is_unprivileged=True) as cluster:
        cluster.form()
        yield cluster


@pytest.fixture(scope="module")
def cluster(full):
    with formed("--snapshot-every=100") as cluster:
        cluster.seconds_max *= 10 if full else 1
        yield cluster


def describe(root):
    def content(path):
        return os.readlink(path) if path.is_symlink() else path.is_dir() or path.read_bytes()

    return {path.relative_to(root): (path.lstat().st_mode, content(path)) for path in root.rglob("*")}


def assert_fails(done, text):
    assert done.returncode != 0 and text in done.stderr, done


def wait_for_cleanup(cluster):
    until(lambda: not list(cluster.home.glob("ringwise-jobs-*/[!.]*")), "the removal of all job directories")


def test_a_tree_of_an_ordinary_user_survives_a_round_trip(cluster, full):
    tree = cluster.home / "tree"
    (tree / "empty/inner").mkdir(parents=True)
    odd = ["a b%41?#+.txt", "line\nbreak", "-rf", "größe", os.fsdecode(b"latin-\xe9"), "long" * 60]
    for name in [*odd, *map(str, range(50_000 if full else 300))]:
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
            archive = cluster.get(files, node)
            subprocess.run(["tar", "xp", "-C", folder], input=archive, check=True, timeout=cluster.seconds_max)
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


def test_dependents_receive_the_outputs_of_their_prerequisites(cluster):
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


def test_bad_inputs_and_outputs_are_refused(cluster):
    (cluster.home / "a").touch()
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
    wait_for_cleanup(cluster)
    assert_fails(cluster.attempt("submit", "--input=absent", "-"), "absent")
    api = f"http://{cluster.address(PAGE)}/api/v1"
    for path, body, status in [
        (f"uploads/1/data/0/{'0' * 64}", "other bytes", 400),
        ("jobs", f'{{"program": "", "inputs": "{"0" * 64}"}}', 422),
    ]:
        assert requests.post(f"{api}/{path}", data=body, timeout=WAIT_SECONDS_MAX).status_code == status, path


def test_a_failed_job_keeps_its_output_but_not_its_directory(cluster):
    job = cluster.submit("seq 600000; echo bad >&2; exit 3", "--keep-output", "--output=absent")
    cluster.run("fetch", "--wait", job)
    assert (cluster.home / "stdout").read_text().split() == [str(n + 1) for n in range(600_000)]
    assert (cluster.home / "stderr").read_text() == "bad\n"
    wait_for_cleanup(cluster)


def test_a_corrupt_chunk_and_a_lost_disk_are_repaired():
    with formed("--snapshot-every=5") as cluster:
        (cluster.home / "large").write_bytes(LARGE)
        job = cluster.submit("true", "--input=large", "--output=large")
        cluster.run("result", "--wait", job)
        until(lambda: cluster.chunks(1) == cluster.chunks(2) == cluster.chunks(3), "equal copies")
        chunk = cluster.home / "node-2/blobs" / hashlib.sha256(LARGE[: 1 << 20]).hexdigest()
        intact = chunk.read_bytes()
        chunk.write_bytes(intact[::-1])
        assert cluster.get(f"/api/v1/jobs/{job}/files/large", 2) == LARGE
        assert chunk.read_bytes() == intact
        cluster.kill(3)
        shutil.rmtree(cluster.data_of(3))
        cluster.start(3)
        until(lambda: cluster.chunks(3) == cluster.chunks(1), "the copies on the new disk")


def test_stalled_downloads_hold_little_memory_and_make_room_for_others():
    with formed() as cluster:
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
            until(lambda: resets.search(cluster.get("/metrics", 1)), "the reset of stalled clients")
            assert cluster.get(path, 1) == (cluster.home / "out").read_bytes()
        growth = peak_mib(cluster.processes[1]) - before
        print(f"    the node's peak memory grew by {growth} MiB")
        assert growth < 300


def test_only_unreferenced_files_are_deleted():
    with formed("--result-ttl=1s") as cluster:
        gate = "until [ -e ~/{} ]; do sleep 0.05; done".format
        needed = cluster.submit(f"{gate('first')}; printf needed > out", "--output=out")
        expired = cluster.submit(f"{gate('first')}; printf expired > out", "--output=out")
        cluster.submit(gate("never"), "--after", needed, "--timeout=600")
        cluster.submit(gate("second"), "--after", expired, "--timeout=600")
        chunk = hashlib.sha256(b"expired").hexdigest()
        (cluster.home / "first").touch()
        until(lambda: all(len(cluster.chunks(node)) == 4 for node in FOUNDERS), "both outputs")
        assert chunk in cluster.chunks(1)
        (cluster.home / "second").touch()
        until(lambda: all(chunk not in cluster.chunks(node) for node in FOUNDERS), "the deletion")
        assert cluster.run("fetch", "--wait", needed, "out", "--to", "-") == "needed"


def test_files_with_tokens_tls_and_isolation():
    up = ["scheduler", "up", "--workers=1", "--port=0", *STABLE_LEASES, *SERVER.server_options()]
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
        assert requests.get(f"{files}/file", verify=AUTHORITY.cert, timeout=WAIT_SECONDS_MAX).status_code == 401
        if os.getuid() == 0:
            # A job can move a file that it cannot read, if the file's directory is writable. The job must not be able
            # to obtain the contents by declaring that file as an output.
            secrets.folder.chmod(0o777)
            assert_fails(finished(*submit, "-", text=f"mv {secrets.folder}/file ."), "does not belong to the job")


def test_full_disk_refuses_files_but_not_jobs():
    with Cluster() as cluster:
        disk = cluster.home / "disk"
        disk.mkdir()
        mount = 'mount -t tmpfs -o size=48m none disk && exec "$0" "$@"'
        program = ["unshare", "-m" if os.getuid() == 0 else "-rm", "sh", "-c", mount, SCHEDULER]
        cluster.start(PAGE, "up", "--workers=1", "--port=0", "--data", disk, *STABLE_LEASES, program=program)
        submit = ["submit", "--interpreter=sh", "--wait"]
        fill = f"fallocate -l $(( $(df --output=avail {disk} | tail -1) - 4096 ))K {disk}/filler"
        assert_fails(cluster.attempt(*submit, "--output=out", "-", text=f"{fill}; touch out"), "disk is full")
        assert_fails(cluster.attempt(*submit, "--input", __file__, "-", text="true"), "507: too few nodes")
        cluster.run(*submit, "-", text=f"rm {disk}/filler")
        cluster.run(*submit, "--input", __file__, "-", text="true")
        stop(cluster.processes[PAGE])
