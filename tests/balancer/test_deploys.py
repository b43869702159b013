"""Tests several applications behind one balancer: routing, configuration errors, deploys, rollbacks, logs and restarts.

With `--full`, the last test performs 50 deploys and rollbacks under load instead of 6.
"""

import collections
import contextlib
import fcntl
import http.client
import itertools
import json
import os
import signal
import threading

from support.certificates import Authority
from support.process_tree import alive, descendants
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.releases import COMMAND, SHOP, new_site


@contextlib.contextmanager
def load(balancer):
    """Sends POST requests, which the balancer cannot retry, for the duration of the block.

    Yields a list that gets one entry per request: the name of the release that answered, or the error.
    """
    outcomes = []
    done = threading.Event()

    def client():
        with contextlib.closing(http.client.HTTPConnection(*balancer.http, timeout=WAIT_SECONDS_MAX)) as connection:
            while not done.wait(0.01):
                try:
                    connection.request("POST", "/", b"order", {"Host": "shop.example"})
                    response = connection.getresponse()
                    outcomes.append(json.load(response).get("name", response.status))
                except (OSError, ValueError, http.client.HTTPException) as error:
                    outcomes.append(repr(error))

    threads = [threading.Thread(target=client) for _ in range(4)]
    for thread in threads:
        thread.start()
    try:
        yield outcomes
    finally:
        done.set()
        for thread in threads:
            thread.join()


def test_check_reports_mistakes_with_their_lines():
    with new_site('listen = "0.0.0.0"\n' + SHOP) as site:
        assert site.run("check").startswith("shop (shop.example): 1 replica running")
        (site.folder / "env").write_text('A=1\nB="secret\n')
        for text, line, message in [
            ("port = 80", 8, "port applies to the whole server"),
            ("replicaz = 2", 8, "did you mean replicas?"),
            ('replicas = "many"', 8, "invalid value 'many'"),
            ('path = "api"', 8, "such as /api"),
            ('replica-directory = "nowhere"', 8, "is not a directory"),
            ('replica-env-file = "env"', 8, "line 2: the quote is not closed"),
            ('replica-command = "./missing"', 8, "no such program"),
            ('[app.copy]\nhost = "SHOP.example."\npath = "/"', 9, "ambiguous, because [app.shop] has it too"),
            ('[app.blog]\nhost = "https://blog.example"', 9, "without a scheme"),
            ('[app."../up"]', 8, "a name has up to 63"),
            ("[apps.blog]", 8, "a section begins with [app.NAME]"),
        ]:
            site.configure(SHOP + text)
            output = site.run("check", status=2)
            assert f"(line {line})" in output and message in output, (text, output)
        for text in ["", 'driver = "docker"', 'redirect = "/old /new"']:
            (site.folder / "balancer.toml").write_text(SHOP + text)
            assert "[app.shop]: there are no replicas" in site.run("check", status=2), text
        assert not (site.folder / "state").exists()


def test_sockets_variables_and_reloads():
    api = '[app.api]\nhost = "shop.example"\npath = "/api/"\nstrip-path = true\nreplica-env-file = "env"\n'
    api += f'replica-command = "{COMMAND} {{socket}}"\nhealth-path = "/"\n'
    lines = ["\ufeff# comment", "export APP_A = a b # note", "APP_B='${APP_A} #'", 'APP_C="1\\n\\"2', '3" # note', ""]
    lines += ["APP_D=pa$$w#rd==", "APP_E=${APP_A}/${APP_NONE:-é}", "APP_F=", "APP_a.b-c=d"]
    values = ["a b", "${APP_A} #", '1\n"2\n3', "pa$$w#rd==", "a b/é", ""]
    with new_site(SHOP + api) as site:
        (site.folder / "env").write_text("\r\n".join(lines))
        with site.serving() as balancer:
            answer = site.get("/api?page=2", **{"X-Forwarded-Prefix": "/forged"})
            assert (answer["path"], answer["prefix"]) == ("/?page=2", "/api"), answer
            assert answer["env"].pop("APP_a.b-c") == "d"
            assert answer["env"] == {f"APP_{key}": value for key, value in zip("ABCDEF", values, strict=True)}, answer
            shop = site.get("/rep")
            assert (shop["path"], shop["env"]) == ("/rep", {}), shop
            assert balancer.ask("GET", "/rep", port=balancer.admin)[0] == 400
            assert balancer.json("GET", "/rep?app=api", port=balancer.admin)[1]["message"]["N"] == 1
            foreign = {"Origin": "http://other.example"}
            assert balancer.ask("POST", "/apps/shop/deploy", headers=foreign, port=balancer.admin)[0] == 403

            at = json.loads(site.run("status", "api", "--json"))["replicas"][0]["at"]
            site.configure(SHOP + api + f'[app.blog]\nhost = "blog.example"\nreplica-address = "{at}"\n')
            assert site.run("deploy", "blog") == "version 1 of blog is active\n"
            assert site.get(host="blog.example")["pid"] == answer["pid"]
            site.configure(SHOP)
            site.release("two")
            assert "balancer deploy shop" in site.run("reload")
            assert site.get(host="blog.example") == 404
            until(lambda: not alive([answer["pid"]]), "the removal")
            assert site.get("/rep") == shop


def test_a_request_does_not_get_the_outcome_of_an_earlier_reload():
    def send(path):
        connection = http.client.HTTPConnection(*balancer.admin, timeout=WAIT_SECONDS_MAX)
        connection.request("POST", path)
        return connection

    def sighup():
        balancer.process.send_signal(signal.SIGHUP)

    def status_during(reload, path, settings, section=SHOP):
        # The earlier reload reads the old configuration, and then opens the page. A write lease makes that call block
        # until this process has closed the page.
        site.configure(section + 'error-page = "page.html"')
        with (site.folder / "page.html").open("w") as page:
            fcntl.fcntl(page, fcntl.F_SETSIG, signal.SIGURG)  # The default, SIGIO, would end this process.
            fcntl.fcntl(page, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            earlier = reload()
            until(lambda: fcntl.fcntl(page, fcntl.F_GETLEASE) != fcntl.F_WRLCK, "the reload opens the page")
            if earlier:
                # The client stays until now, because the balancer cannot find the user of a closed socket.
                earlier.close()
            site.configure(section + settings)
            connection = send(path)
            # This round trip gives the balancer time to read the request.
            balancer.ask("GET", "/healthz", port=balancer.admin)
        with contextlib.closing(connection):
            return connection.getresponse().status

    with new_site(SHOP) as site, site.serving() as balancer:
        for name, reload in [("two", sighup), ("three", lambda: send("/reload"))]:
            assert status_during(reload, "/reload", "replicaz = 2") == 400
            (site.folder / "env").write_text(f"APP_KEY={name}")
            assert status_during(reload, "/apps/shop/deploy", 'replica-env-file = "env"') == 200
            assert site.get()["env"] == {"APP_KEY": name}
        blog = '[app.blog]\nhost = "blog.example"\n'
        assert status_during(sighup, "/apps/blog/deploy", 'replica-env-file = "env"', blog) == 200
        assert site.get(host="blog.example")["env"] == {"APP_KEY": "three"}


def test_versions_keep_their_directory_and_variables():
    with new_site(SHOP + 'replica-env-file = "env"\nwebsocket-drain-timeout = "5m"\n') as site:
        (site.folder / "env").write_text("APP_KEY=old")
        with site.serving():
            first = site.get()
            assert "no earlier version" in site.run("rollback", "shop", status=1)
            assert "no application" in site.run("deploy", "shpo", status=2)
            site.release("two")
            (site.folder / "env").write_text("APP_KEY=new")
            with site.websocket() as tunnel:
                assert site.run("deploy", "shop") == "version 2 of shop is active\n"
                assert site.get()["env"] == {"APP_KEY": "new"}
                tunnel.sendall(b"?")
                assert tunnel.recv(4096) == b"one"
                assert site.run("rollback", "shop") == "version 1 of shop is active\n"
            until(lambda: not alive([first["pid"]]), "the old version stops after its last connection")
            os.kill(site.get()["pid"], signal.SIGKILL)
            until(lambda: site.status()["restarts"] == 1, "the replacement")
            assert site.get() | {"pid": 0} == first | {"pid": 0}
            site.run("scale", "shop", "2")
            assert "replica-ports allows at most" in site.run("scale", "shop", "1024", status=2)
        saved = site.folder / "state/apps/shop.json"
        assert saved.stat().st_mode & 0o777 == 0o600
        (site.folder / "current").unlink()
        with site.serving():
            assert (site.get()["name"], site.status()["scale"]) == ("one", 2)
            assert "is not a directory" in site.run("deploy", "shop", status=2)
        saved.write_text("{")
        assert "remove the file" in site.run("check", status=5)


def test_mistakes_in_the_file_lose_no_version():
    with new_site(SHOP) as site, site.serving():
        for name in ("two", "three"):
            site.release(name)
            site.run("deploy", "shop")
        site.run("scale", "shop", "2")
        site.configure("[app.shop")
        assert "--admin" in site.run("rollback", "shop", status=2)
        site.configure("")
        assert "no application" in site.run("deploy", "shop", status=2)
        assert site.get()["name"] == "three"
        for text in ["allow-no-sites = true", SHOP + 'redirect = "https://new.example"', SHOP + "maintenance = true"]:
            site.configure(text)
            assert site.run("reload") == "the configuration was reloaded\n"
        assert "maintenance mode is on" in site.run("status")
        assert (site.status()["version"], site.status()["scale"]) == (3, 2)
        (site.folder / "two").rename(site.folder / "gone")
        assert "rollback --to" in site.run("rollback", "shop", status=1)
        assert "no earlier version 7" in site.run("rollback", "shop", "--to", "7", status=1)
        assert site.run("rollback", "shop", "--to", "1") == "version 1 of shop is active\n"


def test_websockets_are_closed_at_their_own_timeout_while_requests_finish():
    timeouts = 'drain-timeout = "5m"\nbody-timeout = "5m"\nwebsocket-drain-timeout = "100ms"\n'
    with new_site(SHOP + timeouts) as site, site.serving() as balancer, site.websocket() as tunnel:
        upload = http.client.HTTPConnection(*balancer.http, timeout=WAIT_SECONDS_MAX)
        with contextlib.closing(upload):
            upload.request("POST", "/upload", b"a", {"Host": "shop.example", "Content-Length": "2"})
            until(lambda: "uploading" in site.run("logs", "shop"), "the start of the upload")
            site.release("two")
            site.run("deploy", "shop")
            assert tunnel.recv(1) == b""
            upload.send(b"b")
            assert json.load(upload.getresponse())["name"] == "one"


def test_commands_trust_the_configured_certificate_of_the_admin_port():
    authority = Authority()
    pair = authority.issue("shop", names="DNS:*.shop.example")
    with new_site(f'tls-cert = "{pair.cert}"\ntls-key = "{pair.key}"\n{SHOP}') as site, site.serving() as balancer:
        assert site.run("deploy", "shop") == "version 2 of shop is active\n"
        remote = ["status", "--admin", f"https://{balancer.keys['admin']}", "--tls-server-name", "a.shop.example"]
        assert "certificate" in site.run(*remote, status=3)
        assert "shop.example" in site.run(*remote, "--tls-ca", authority.cert)


def test_hot_upgrade_keeps_the_canary_and_the_output():
    with new_site(SHOP + 'key = "header:User"\n') as site, site.serving() as balancer:
        site.release("two")
        assert "with 50% of the traffic" in site.run("deploy", "shop", "--canary", "50%")
        users = lambda: [site.get(User=str(user)) for user in range(20)]
        before = users()
        assert {answer["name"] for answer in before} == {"one", "two"}
        balancer.upgrade()
        with site.start("logs", "shop", "--follow") as follower:
            assert users() == before
            site.run("promote", "shop")
            site.get("/print-after-upgrade")
            until(lambda: "/print" in site.run("logs", "shop", "-n", "1"), "the output")
            until(lambda: follower.logged().count("\n") >= 3, "the follower to print the output")
            assert sorted(follower.logged().splitlines()) == [
                "v1 Server-1: starting one",
                "v2 Server-1: /print-after-upgrade",
                "v2 Server-1: starting two",
            ]


def perform(site, step, name, versions):
    """Rolls back if `step` is "rollback". Otherwise, deploys a new release whose behaviour is `step`.

    Updates `versions`, the stack of successfully deployed releases. Then checks that the top release is active.
    """
    site.configure(SHOP + "replicas = 2\n" + ('start-timeout = "1s"\n' if step == "hang" else ""))
    if step == "rollback":
        site.run("rollback", "shop")
        versions.pop()
    elif step in ("good", "slow"):
        site.release(name, step)
        site.run("deploy", "shop")
        versions.append(name)
    else:
        site.release(name, step)
        output = site.run("deploy", "shop", status=1)
        assert ("--start-timeout" if step == "hang" else f"no database for {name}") in output, output
    assert site.get()["name"] == versions[-1]


def kill_during_deploy(site, active):
    """Kills the balancer under load while a new version starts.

    Until the kill, the release `active` must serve every request.
    """
    process = site.balancer.process
    site.configure(SHOP + "replicas = 2\n")
    site.release("interrupted", "hang")
    with load(site.balancer) as outcomes:
        deploy = site.start("deploy", "shop")
        until(lambda: outcomes and "starting interrupted" in site.run("logs", "shop"), "the deploy")
        children = descendants(process.pid)
        before = outcomes.copy()
        process.kill()
        process.wait()
    assert set(before) == {active}, collections.Counter(before)
    assert deploy.wait(WAIT_SECONDS_MAX) == 3
    until(lambda: not alive(children), "the end of all replicas")


def test_no_request_fails_during_deploys_and_rollbacks(full):
    steps = enumerate(itertools.cycle(["crash", "good", "hang", "rollback", "slow", "rollback", "good"]))
    versions = ["one"]
    with new_site(SHOP + "replicas = 2\n") as site:
        for is_killed in (True, False):
            with site.serving() as balancer:
                until(lambda: site.status()["healthy"] == 2, "the start")
                assert site.get()["name"] == versions[-1]
                expected = {versions[-1]}
                with load(balancer) as outcomes:
                    for number, step in itertools.islice(steps, 25 if full else 3):
                        perform(site, step, f"release-{number}", versions)
                        expected.add(versions[-1])
                assert outcomes and set(outcomes) <= expected, collections.Counter(outcomes)
                if is_killed:
                    kill_during_deploy(site, versions[-1])
