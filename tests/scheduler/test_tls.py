"""Tests TLS for the scheduler's nodes, web interface and commands, and checks that jobs cannot read private keys."""

import contextlib

from support.ports import free_ports
from support.programs import SCHEDULER
from support.timeouts import STABLE_LEASES
from support.tls_programs import (
    AUTHORITY,
    CLIENT,
    DIAL,
    MUTUAL,
    SERVER,
    TRUST,
    Program,
    Secrets,
    check_requires_certificate,
    finished,
    get,
)
from support.waiting import until

UP = ["scheduler", "up", "--workers", "1", "--drain-timeout", "1s", *STABLE_LEASES]


def output(*words, program=None):
    done = finished(SCHEDULER, *words, text=program)
    assert done.returncode == 0, done
    return done.stdout.strip()


def start_job(server, script):
    job = output("submit", *server, "--interpreter", "sh", "-", program=f"echo started; {script}")
    until(lambda: "started" in output("logs", *server, job), "the job's first output")
    return job


def check_redirect(node, job):
    """Checks that `node` redirects a request for the job's output. `node` must not be the job's worker."""
    # A request for the job waits until the node has caught up. A request for its output does not.
    until(lambda: get(f"{node}/api/v1/jobs/{job}").ok, "the node to catch up")
    response = get(f"{node}/api/v1/jobs/{job}/output")
    assert [each.status_code for each in response.history] == [307]
    assert response.url.startswith(node.rsplit(":", 1)[0]), response.url
    assert response.json()["stdout"] == "started\n"


def test_up_requires_client_certificates_on_every_port():
    with Program(*UP, "--port", "none", "--tls-port", "0", *MUTUAL) as up:
        for key in ("client", "log"):
            check_requires_certificate(up.url(key) + "/api/v1/nodes")
        page = ["--server", up.url("client")]
        assert output("submit", *page, *DIAL, "--wait", "-", program="print(6 * 7)") == "42"
        assert "finished" in output("list", *page, *DIAL)
        until(lambda: "node-1" in output("logs", *page, *DIAL), "the event log")
        job = start_job(["--server", up.url("log"), *DIAL], "sleep 60")
        assert "cancelled" in output("cancel", *page, *DIAL, "--wait", job)
        for options, why in [
            ([], "not issued by a trusted"),
            (TRUST, "requires a client certificate"),
            ([*DIAL, "--tls-server-name", "other.test"], "does not have other.test"),
        ]:
            done = finished(SCHEDULER, "result", *page, *options, "--wait", job)
            assert done.returncode == 2 and why in done.stderr, done
        assert "requires TLS" in finished(SCHEDULER, "list", "--server", up.keys["client"]).stderr


def test_redirects_keep_the_scheme_with_a_second_port():
    with Program(*UP, "--port", "0", "--tls-port", "0", "--host-name", "localhost", *SERVER.server_options()) as up:
        job = start_job(["--server", up.url("tls"), *TRUST], "sleep 60")
        for scheme in ("http", "https"):
            check_redirect(up.url("log", scheme), job)
        output("cancel", "--server", up.keys["client"], job)


def test_a_separate_client_page_dials_named_nodes():
    cluster = "1=localhost:{}/{},2=localhost:{}/{}/log".format(*free_ports(4))
    with Secrets() as secrets, contextlib.ExitStack() as stack:

        def start(*words):
            return stack.enter_context(Program("scheduler", *words, "--drain-timeout", "1s"))

        shared = ["--cluster", cluster, *MUTUAL, *STABLE_LEASES]
        node = start("node", "--id", 1, "--data", secrets.folder / "1", "--tls-port", 0, *shared)
        log = start("log", "--id", 2, "--data", secrets.folder / "2", *shared)
        until(lambda: get(node.url("tls") + "/healthz").ok, "a leader")
        client = ["client", "--port", "0", "--nodes", f"{log.url('log-2')},{node.url('node-1')}"]
        server = ["--server", start(*client, *MUTUAL, *DIAL).url("client"), *DIAL]
        job = start_job(server, "sleep 60")
        check_redirect(log.url("log-2"), job)
        output("cancel", *server, job)

        join = ["--join", node.url("node-1"), "--advertise", "localhost", *DIAL]
        joined = start("node", *join, "--data", secrets.folder / "3", *MUTUAL)
        until(lambda: get(joined.url("node-3") + "/healthz").ok, "the new node to vote")

        refused = start(*client, *TRUST)
        response = get(refused.url("client", "http") + "/api/v1/jobs")
        assert response.status_code == 503 and "TLS with localhost" in response.text, response.text
        refused.wait_for_log("requires a client certificate")


def test_a_running_job_cannot_read_a_renewed_key():
    with Secrets() as secrets, Program(*UP, "--port", "0", *secrets.auth, *secrets.pair.server_options()) as up:
        server = ["--server", up.url("client"), *TRUST, *secrets.auth]
        script = f"cd {secrets.folder}; until [ -s renewed ]; do sleep 0.1; done; cat live/* archive/*; cat renewed"
        job = start_job(server, script)
        secrets.renew(CLIENT)
        (secrets.folder / "renewed").write_text("visible")
        assert output("result", *server, "--follow", job) == "started\nvisible"
        # Only the new certificate lists the IP address.
        curl = ["curl", "--cacert", AUTHORITY.cert, f"https://{up.keys['log']}/healthz"]
        until(lambda: finished(*curl).returncode == 0, "the new certificate on a node")
