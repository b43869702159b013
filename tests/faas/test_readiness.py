"""Tests that /readyz of faas fails, with a reason, for as long as the store refuses work."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from support.ports import claim
from support.processes import freeze
from support.programs import FAAS
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from faas.calls import Call, post
from faas.deployment import check_works
from faas.pythons import environment
from faas.server import Faas
from faas.stores import Stores

DISK_BYTES = 128 << 20
RIGHTS = ["~{faas}:*", "resetchannels", "&{faas}:*", "+@all", "-@dangerous", "+info"]

# The command that makes Redis refuse work, the command that undoes it, and the reason that /readyz must give.
FAULTS = [
    ("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", "too few replicas"),
    ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0", "out of memory"),
    ("REPLICAOF 127.0.0.1 {unused_port}", "REPLICAOF NO ONE", "read-only"),
    ("ACL SETUSER app -@write", "ACL SETUSER app +@write", "ACL"),
    ("ACL SETUSER app -evalsha", "ACL SETUSER app +evalsha", "ACL"),
    ("ACL SETUSER app -sadd", "ACL SETUSER app +sadd", "ACL"),
    ("ACL SETUSER app -publish", "ACL SETUSER app +publish", "ACL"),
    ("ACL SETUSER app resetkeys", "ACL SETUSER app allkeys", "ACL"),
    ("HSET {{faas}}:totals format 999", "HSET {{faas}}:totals format {format}", "another version"),
]


def wait_for_refusal(service, reason):
    response = until(lambda: [it for it in [service.get("/readyz")] if reason in it.text], reason)[0]
    assert response.status_code == 503 and "127.0.0.1" not in response.text, response.text
    assert service.get("/healthz").status_code == 200


def wait_for_recovery(service):
    until(lambda: service.get("/readyz").status_code == 200, "readiness")
    check_works(service)


def serve(site, server, *options):
    """Starts a service on one core, so that one response of /readyz describes all of its connections."""
    server.ask("ACL", "SETUSER", "app", "on", ">first", *RIGHTS)
    core = max(os.sched_getaffinity(0))
    service = site.serve_with_worker(f"redis://app:first@{server.at}", "--cores", core, *options)
    wait_for_recovery(service)
    return service


def test_each_refusal_of_redis_is_reported_until_it_ends(site):
    server = site.redis()
    service = serve(site, server)
    values = {"unused_port": claim(), "format": int(server.ask("HGET", "{faas}:totals", "format"))}
    for fault, repair, reason in FAULTS:
        server.ask(*fault.format(**values).split())
        assert service.get("/readyz").status_code == 503, fault
        wait_for_refusal(service, reason)
        server.ask(*repair.format(**values).split())
        wait_for_recovery(service)
    assert "NOREPLICAS" in service.process.logged()
    assert not server.ask("EXISTS", "{faas}:probe")


def test_failed_persistence_is_reported(site):
    server = site.redis(save="3600 1")
    service = serve(site, server)
    obstacle = Path(server.folder.name, "dump.rdb")
    obstacle.mkdir()
    server.ask("BGSAVE")
    wait_for_refusal(service, "cannot write to its disk")
    obstacle.rmdir()
    server.ask("SAVE")
    wait_for_recovery(service)


def test_loading_is_reported(site):
    server = site.redis(enable_debug_command="local", loading_process_events_interval_bytes=1024)
    service = serve(site, server)
    server.ask("DEBUG", "POPULATE", 3000, "key", 2048)
    server.ask("CONFIG", "SET", "key-load-delay", 30_000, "rdbcompression", "no")
    with subprocess.Popen(["redis-cli", "-p", str(server.resp[1]), "DEBUG", "RELOAD"], stdout=subprocess.DEVNULL):
        try:
            wait_for_refusal(service, "loading")
        finally:
            server.ask("CONFIG", "SET", "key-load-delay", 0)
    wait_for_recovery(service)


def test_a_changed_password_file_is_used_without_a_restart(site):
    server, file = site.redis(), site.folder / "password"
    file.write_text("first\n")
    service = serve(site, server, "--store-password-file", file)
    server.ask("ACL", "SETUSER", "app", "resetpass", ">second")
    server.ask("CLIENT", "KILL", "USER", "app")
    wait_for_refusal(service, "rejects the password")
    file.write_text("second\n")
    wait_for_recovery(service)

    file.write_text("")
    server.ask("CLIENT", "KILL", "USER", "app")
    wait_for_recovery(service)
    assert "second" not in service.process.logged()


def test_a_replaced_password_file_stays_hidden_with_its_directory(site):
    server, folder = site.redis(), site.folder / "secret"
    server.ask("ACL", "SETUSER", "app", "on", ">first", *RIGHTS)
    folder.mkdir()
    (folder / "password").write_text("first")
    options = ["--store-password-file", folder / "password", "--mount", site.folder, f"--worker-args=--hide {folder}"]
    service = site.serve("--store", f"redis://app@{server.at}", "-w", 1, *options)
    check_works(service)
    for file in (folder / "new", site.folder / "visible"):
        file.write_text(f"{file.name}-text")
    (folder / "new").rename(folder / "password")
    _, seen = service.call(service.register(subprocess.getoutput), f"cat {site.folder}/visible {folder}/password")
    assert "visible-text" in seen and "new-text" not in seen, seen


def test_dht_accepts_the_probe():
    with Stores("dht") as stores, Faas(store=stores.new()) as service:
        assert service.get("/readyz").json() == {"ready": True}


@pytest.mark.root
def test_a_full_disk_of_the_log_is_reported(public_path):
    service = Faas(store=f"log:{public_path}/log")
    mount = f'mount -t tmpfs -o size={DISK_BYTES} none {public_path} && exec "$0" "$@"'
    service.command = ["unshare", "-m", "sh", "-c", mount, *service.command]
    with service:
        service.worker()
        function = service.register(len)
        filler = Path(f"/proc/{service.process.pid}/root{public_path}/filler")
        # A log that is short of space deletes its spare segment, and would recover. Hard links keep that space in use.
        freeze(service.process)
        shutil.copytree(filler.with_name("log"), filler, copy_function=os.link)
        with pytest.raises(OSError, match="No space"):
            (filler / "zeros").write_bytes(bytes(DISK_BYTES))
        service.process.send_signal(signal.SIGCONT)
        until(lambda: post(service, Call(function, bytes(8 << 20))).status_code == 503, "the log to fill the disk")
        # Perhaps only one core's log is full, and any core may accept a new connection.
        for _ in range(10):
            service.http.close()
            response = service.get("/readyz")
            assert response.status_code == 503 and "disk is full" in response.text
        shutil.rmtree(filler)
        wait_for_recovery(service)


def test_the_service_exits_if_its_workers_could_never_connect(tmp_path):
    folder = tmp_path / ("x" * 100)
    folder.mkdir()
    command = [FAAS, "serve", "--port", "0", "--store", "memory"]
    env = environment(TMPDIR=str(folder))
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert done.returncode != 0 and "set TMPDIR" in done.stderr, done
