"""Tests faas processes that share a store: roles, credentials, TLS, outages, failovers, and scripts/faas-cluster."""

import socket
import subprocess

from support.ports import address, claim
from support.processes import Process, freeze, stop
from support.programs import FAAS, PROGRAMS, ROOT
from support.redis_server import installed
from support.timeouts import WAIT_SECONDS_MAX
from support.tls_programs import AUTHORITY, DIAL, SERVER, TRUST, finished
from support.waiting import until

from faas.cluster import fetch
from faas.deployment import Deployment, check_works
from faas.pythons import environment
from faas.server import Faas, pickled, sum_of

PASSWORD = "s3cr@t/ +x"
ENCODED_PASSWORD = "s3cr%40t%2F%20+x"


def wait_until_ready(service):
    until(lambda: sum_of(service, "faas_store_disconnected") == 0, "a connection to the store")
    assert service.get("/readyz").status_code == 200


def wait_for_log(service, text):
    until(lambda: text in service.process.logged(), f"{text!r} in the log")


def check_refused(words, expected):
    action, *options = words.split()
    done = finished(FAAS, action, *(["--port", "0"] if action == "serve" else []), *options)
    assert done.returncode > 0 and expected in done.stderr and not done.stdout, done
    assert "s3cr" not in done.stderr, done.stderr


def test_contradictory_options_are_refused():
    store = f"--store redis://:s3cret@127.0.0.1:{claim()}"
    check_refused("dispatcher", "add --store redis://")
    check_refused("serve --no-dispatcher", "add --store redis://")
    check_refused(f"serve --no-dispatcher -w 2 {store}", "--workers has no effect")
    check_refused(f"serve -m pull --label gpu {store}", "only to local workers")
    check_refused(f"serve {store}/first", "the database must be a number")
    check_refused(f"serve {store} --tls-ca {AUTHORITY.cert}", "use a rediss:// URL")
    check_refused(f"dispatcher {store} --tls-server-name localhost", "use a rediss:// URL")
    check_refused(f"serve {store} --store-lease 0", "--store-lease must")
    check_refused(f"serve {store} --store-password-file /dev/null", "exactly one line")


def test_a_worker_refuses_the_url_of_a_store():
    check_refused(f"worker 1 redis://127.0.0.1:{claim()}", "connects to the --dispatch-port")


def test_options_that_the_mode_ignores_cause_a_warning(site):
    for mode, option in (("local", "--dispatch-port"), ("push", "--workers")):
        wait_for_log(site.serve("--store", "memory", "-m", mode, "-w", 1, "-p", 0), f"{option} has no effect")


def test_roles_run_separately_without_a_data_directory(site):
    server = site.redis()
    config = site.folder / "faas.toml"
    config.write_text("store = 'redis://${STORE_ADDRESS}/3'")
    home = {"XDG_STATE_HOME": str(site.folder / "state"), "STORE_ADDRESS": str(server.at)}
    api = site.serve("--config", config, "--no-dispatcher", **home)
    body = {"name": "abs", "payload": pickled(abs), "queue": "gpu"}
    task = api.execute(api.post("/register_function", json=body).json()["function_id"], -1)
    assert api.get(f"/status/{task}").json()["status"] == "QUEUED"
    dispatcher = site.dispatcher("--config", config, "-m", "local", "-w", 1, "--label", "gpu", **home)
    assert api.result(task) == ("COMPLETED", 1)
    assert "dispatch" not in api.keys and "http" not in dispatcher.keys
    assert list(server.ask("INFO", "keyspace")) == ["db3"] and not (site.folder / "state").exists()
    assert "evict" not in api.process.logged()
    stop(api.process)
    stop(dispatcher.process)


def relayed_status(dispatcher, path, token, host="localhost"):
    """Sends an HTTP request to the dispatch port, as a worker does on behalf of a task, and returns the status."""
    head = f"GET {path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n"
    with (
        socket.create_connection(address(dispatcher.keys["dispatch"]), WAIT_SECONDS_MAX) as relay,
        relay.makefile("rb") as response,
    ):
        relay.sendall(b"RWFW\x01\0\x01\0" + head.encode())
        response.read(8)
        return int(response.readline().split()[1])


def test_each_port_of_a_dispatcher_serves_only_its_routes(site):
    token, file = "t" * 32, site.folder / "tokens"
    file.write_text(token)
    file.chmod(0o600)
    options = ["--store", f"redis://{site.redis().at}", "-m", "push", "-p", 0]
    guarded = site.dispatcher(*options, "--auth-file", file)
    for path, status in {"/": 200, "/tasks": 405, "/functions": 405, "/groups/": 405}.items():
        assert relayed_status(guarded, path, token) == status, path
    assert relayed_status(guarded, "/", "wrong") == 401
    monitored, monitor = site.dispatcher(*options, "--metrics-port", 0), Faas()
    assert relayed_status(monitored, "/", "") == 200 != relayed_status(monitored, "/", "", "other.example")
    monitor.base = f"http://{monitored.keys['metrics']}"
    wait_until_ready(monitor)
    for path, status in {"/healthz": 200, "/": 404, "/tasks": 404, "/ui": 404}.items():
        assert monitor.get(path).status_code == status, path
    assert monitor.http.put(f"{monitor.base}/data/{'0' * 64}", data=b"data").status_code == 404


def test_credentials_work_and_stay_secret(site):
    server = site.redis()
    rights = ["~{faas}:*", "resetchannels", "&{faas}:*", "+@all", "-@dangerous", "+info"]
    server.ask("ACL", "SETUSER", "app", "on", f">{PASSWORD}", *rights)
    check_refused(f"serve -m push --store redis://{server.at}/99", "DB index is out of range")
    server.ask("CONFIG", "SET", "requirepass", "other")
    check_refused(f"serve -m push --store redis://{server.at}", "requires a password")
    check_refused(f"serve -m push --store redis://app:s3cret@{server.at}", "rejected the user name or password")
    file = site.folder / "password"
    file.write_text(f"\ufeff{PASSWORD}\r\n")
    store = ["--store", f"redis://app@{server.at}"]
    services = [
        site.serve(*store, "-w", 1, "--store-password-file", file, RINGWISE_STORE_PASSWORD="s3cret"),
        site.serve(*store, "--no-dispatcher", RINGWISE_STORE_PASSWORD=PASSWORD),
        site.serve("--no-dispatcher", "--store", f"redis://app:{ENCODED_PASSWORD}@{server.at}"),
    ]
    for service in services:
        state, seen = service.call(service.register(subprocess.getoutput), f"env; cat {file}")
        assert state == "COMPLETED" and "FAAS_TASK_ID" in seen, seen
        assert "s3cr" not in seen + service.process.logged()


def test_tls_verifies_both_sides(site):
    port = claim()
    site.redis(tls_port=port, tls_cert_file=SERVER.cert, tls_key_file=SERVER.key, tls_ca_cert_file=AUTHORITY.cert)
    check_works(site.serve_with_worker(f"rediss://localhost:{port}", *DIAL))
    for host, options in (("localhost", TRUST), ("127.0.0.1", DIAL)):
        service = site.serve("--store", f"rediss://{host}:{port}", "--no-dispatcher", *options)
        wait_for_log(service, "TLS")
        assert not fetch(service.keys["http"], "/readyz")


def test_another_service_takes_over(site):
    store = f"redis://{site.redis().at}"
    given = []
    first = site.serve_with_worker(store, "--store-lease", "1s", worker={"run": lambda *task: given.append(task)})
    task = first.execute(first.register(abs), -1)
    until(lambda: given, "the first attempt")
    first.kill()
    assert site.serve_with_worker(store).result(task) == ("COMPLETED", 1)


def test_an_outage_causes_503_and_loses_nothing(site):
    server = site.redis(appendonly="yes", appendfsync="always")
    api = site.serve("--store", f"redis://{server.at}", "--no-dispatcher")
    function = api.register(abs)
    task = api.execute(function, -1)
    call = {"function_id": function, "payload": pickled(((-2,), {}))}
    freeze(server.process)
    try:
        silent = api.post("/execute_function", json=call)
    finally:
        server.process.kill()
        server.process.wait()
    assert silent.status_code == 503, silent.text
    assert [api.get(path).status_code for path in (f"/status/{task}", "/readyz", "/healthz")] == [503, 503, 200]
    late = site.serve_with_worker(f"redis://{server.at}")
    server.process = Process(server.process.args)
    for service in (api, late):
        wait_until_ready(service)
    assert api.result(task) == ("COMPLETED", 1)
    server.ask("SCRIPT", "FLUSH")
    until(lambda: api.get(f"/result/{task}").status_code == 200, "the script to be loaded again")


def test_a_sentinel_failover_is_followed(site):
    master = site.redis(repl_diskless_sync_delay=0)
    replica = site.redis()
    replica.ask("REPLICAOF", *master.resp)
    until(lambda: replica.ask("INFO")["master_link_status"] == "up", "the replica")
    port = claim()
    config = site.folder / "sentinel.conf"
    config.write_text(f"bind 127.0.0.1\nport {port}\nsentinel monitor tasks 127.0.0.1 {master.resp[1]} 1\n")
    sentinel = Process([installed(), config, "--sentinel"])
    service = site.serve_with_worker(f"redis+sentinel://127.0.0.1:{claim()},127.0.0.1:{port}/tasks")
    wait_until_ready(service)
    check_refused(f"serve -m push --store redis://127.0.0.1:{port}", "is a Sentinel")
    with Deployment(site.folder) as other:
        check_works(other.serve("--store", f"redis://{replica.at},{master.at}", "--no-dispatcher"))
    task = service.execute(service.register(abs), -1)
    master.ask("SET", "marker", 1)
    until(lambda: replica.ask("GET", "marker"), "replication")
    failover = ["redis-cli", "-p", str(port), "sentinel", "failover", "tasks"]
    until(lambda: finished(*failover).stdout == "OK\n", "the failover to begin")
    wait_for_log(service, f"connected to the store at {replica.at}")
    master.process.kill()
    master.process.wait()
    sentinel.kill()
    wait_until_ready(service)
    assert service.result(task) == ("COMPLETED", 1)
    check_works(service)


def test_the_scenario_passes_at_a_small_size():
    command = [ROOT / "scripts/faas-cluster", "--programs", PROGRAMS, "--tasks", 4000, "--kills", 3]
    scenario = Process(command, env=environment())
    assert scenario.wait(5 * WAIT_SECONDS_MAX) == 0
    assert "After 3 kills, each of the 4,000 tasks has exactly one result." in scenario.logged()
