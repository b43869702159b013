"""Tests `include`, and reloads that would remove every site."""

import os
import signal

import pytest
from support.ports import claim
from support.waiting import until
from support.web_servers import start_server

from balancer.routed import configured, fetch, serving
from balancer.server import FREE_PORTS, Balancer, demo_replicas

INCLUDE = 'include = "sites/*.toml"\n'
SECOND_SERVER = ["serve", *FREE_PORTS, "--state-directory", "second"]
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log off;
    server { listen 127.0.0.1:PORT default_server; return 404; }
    include sites/*.conf;
    include absent/*.conf;
}
"""


def section(name, text=None):
    return f'[app.{name}]\nhost = "{name}"\nroute = [{{ body = "{text or name}" }}]\n'


def pages(address, *hosts):
    responses = (fetch(address, "/", {"Host": host}) for host in hosts)
    return [response.body.decode() if response.status == 200 else response.status for response in responses]


def test_a_pattern_selects_the_same_files_as_in_nginx(applications):
    port, sites = claim(), applications / "sites"
    sites.mkdir()
    files = {"plain": "plain.@", "hidden": ".hidden.@", "backup": "backup.@~", "linked": "../linked.@"}
    for name, file in files.items():
        (sites / file.replace("@", "toml")).write_text(section(name))
        server = f"server {{ listen 127.0.0.1:{port}; server_name {name}; return 200 {name}; }}"
        (sites / file.replace("@", "conf")).write_text(server)
    for extension in ["toml", "conf"]:
        (sites / f"link.{extension}").symlink_to(f"../linked.{extension}")
    (sites / os.fsdecode(b"f\xfcr.txt")).touch()
    (applications / "nginx.conf").write_text(NGINX.replace("PORT", str(port)))
    start_server(["nginx", "-p", ".", "-c", applications / "nginx.conf"], port, cwd=applications)
    (applications / "main.toml").write_text('include = ["sites/*.toml", "absent/*.toml"]')
    options = ["--config", applications / "main.toml", "--state-directory", applications / "state"]
    with Balancer(*options, folder="/") as balancer:
        assert pages(balancer.http, *files) == pages(("127.0.0.1", port), *files) == ["plain", 404, 404, "linked"]


def test_each_file_is_read_once_and_inherits_the_top_level():
    with configured('include = ["*.toml", "./shop.toml"]\nREPLICA\n' + section("own")) as site:
        site.write("shop.toml", '[app.shop]\nhost = "shop"')
        assert [line.split(" at ")[0] for line in site.run("check").splitlines()[:-1]] == [
            "own (own): 1 replica",
            "shop (shop): 1 replica",
        ]


def test_a_reload_applies_all_files_or_none_and_its_error_names_the_file():
    mistakes = [
        ("\n[app.c", "sites/c.toml (line 2): TOML parse error"),
        ("\nport = 80\n" + section("c"), "sites/c.toml (line 2): an included file has only"),
        (section("c") + "prot = 1", "sites/c.toml (line 4): [app.c]: there is no option"),
        (section("c") + "include = 'x'", "sites/c.toml (line 4): [app.c]: include applies to the whole server"),
        (section("c") + "replica-max = 0", "sites/c.toml (line 4): [app.c]: --replica-max"),
        (section("a"), "sites/c.toml (line 1): [app.a]: sites/a.toml has this section too"),
        ('[app.c]\nhost = "a"\nfiles = "."', "[app.a] in sites/a.toml has it too"),
        (b"[app.c]\nhost = '\xfc'", "sites/c.toml: line 2"),
    ]
    with serving(INCLUDE + "replica-max = 9") as site:
        assert pages(site.balancer.http, "a") == [404]
        site.write("sites/a.toml", section("a"))
        removed = site.write("sites/b.toml", section("b"))
        site.run("reload")
        site.write("sites/a.toml", section("a", "changed"))
        removed.unlink()
        for text, message in mistakes:
            site.write("sites/c.toml", text)
            for command in [["check"], ["reload"], SECOND_SERVER]:
                output = site.run(*command, status=2)
                assert message in output and "balancer.toml (line" not in output
            assert pages(site.balancer.http, "a", "b", "c") == ["a", "b", 404]
        site.write("sites/c.toml", section("c"))
        site.run("reload")
        assert pages(site.balancer.http, "a", "b", "c") == ["changed", 404, "c"]


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        ("missing.toml", "missing.toml: No such file"),
        ("dangling/*", "dangling/link: No such file"),
        ("dangling", "not a regular file"),
        ("[a", "Pattern syntax error"),
    ],
)
def test_an_unusable_include_is_refused(pattern, message):
    with configured(f'include = "{pattern}"') as site:
        (site.folder / "dangling").mkdir()
        (site.folder / "dangling/link").symlink_to("nowhere")
        output = site.run("check", status=2)
        assert "balancer.toml (line 2)" in output and message in output


def test_an_included_application_can_be_deployed():
    with serving(INCLUDE) as site:
        site.write("sites/shop.toml", "[app.shop]\n" + demo_replicas())
        site.run("deploy", "shop")
        assert site.run("deploy", "shop") == "version 2 of shop is active\n"
        assert "no application" in site.run("deploy", "shpo", status=2)


@pytest.mark.parametrize(
    "config",
    ["[app.shop]\nREPLICA", "REPLICA", demo_replicas(), "files = '.'", "redirect = 'https://new.example'"],
    ids=["section", "address", "command", "files", "redirect"],
)
def test_removing_every_site_needs_an_option(config):
    with configured(config) as site:
        site.write("home", "page")
        with Balancer("--config", "balancer.toml", "--state-directory", "state", folder=site.folder) as balancer:
            reload = lambda: balancer.ask("POST", "/reload", port=balancer.admin)
            until(lambda: balancer.ask("GET", "/home")[0] < 400, "the site to serve")
            for text in ["", "# A comment.\n", INCLUDE]:
                site.write("balancer.toml", text)
                status, body = reload()
                assert status == 400 and "allow-no-sites" in body
            site.write("balancer.toml", "")
            os.kill(balancer.pid, signal.SIGUSR2)
            until(lambda: "this process keeps serving" in balancer.process.logged(), "the upgrade to fail")
            assert "warn  the new configuration would remove every site" in balancer.process.logged()
            assert balancer.ask("GET", "/home")[0] < 400
            site.write("balancer.toml", "allow-no-sites = true")
            assert reload()[0] == 200
            assert balancer.ask("GET", "/home")[0] == 404
            site.configure(config)
            assert ("only after a restart" in reload()[1]) == ("[app." not in config)


def test_a_site_outlasts_the_reload_of_an_empty_file_as_in_nginx():
    with serving(section("shop")) as site:
        port = claim()
        site.write("sites/shop.conf", f"server {{ listen 127.0.0.1:{port}; server_name shop; return 200 shop; }}")
        file = site.write("nginx.conf", NGINX.replace("PORT", str(port)).replace("master_process off;", ""))
        nginx = start_server(["nginx", "-p", site.folder, "-c", file], port)
        for name, process, address, refusal in [
            ("nginx.conf", nginx, ("127.0.0.1", port), 'no "events" section'),
            ("balancer.toml", site.balancer.process, site.balancer.http, "would remove every site"),
        ]:
            assert pages(address, "shop") == ["shop"]
            site.write(name, "")
            process.send_signal(signal.SIGHUP)
            until(lambda process=process, refusal=refusal: refusal in process.logged(), f"the refusal of {name}")
            assert pages(address, "shop") == ["shop"]


def test_a_file_with_only_comments_starts_and_reloads():
    with configured("") as site:
        site.write("balancer.toml", "# A comment.\n")
        with Balancer("--config", "balancer.toml", folder=site.folder) as balancer:
            assert balancer.ask("POST", "/reload", port=balancer.admin)[0] == 200
            balancer.settled(3)
