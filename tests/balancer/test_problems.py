"""Tests that the log, `balancer status` and the admin page report each problem until it is repaired."""

import json
import pathlib
import shutil
import urllib.parse

import pytest
from support.browser import Browser, check_layout, shows
from support.certificates import Authority
from support.ports import claim
from support.waiting import until

from balancer.configuration import READERS
from balancer.routed import configured, fetch, serving
from balancer.scripts import LOGIN
from balancer.server import Balancer

BLOG = '[app.blog]\nfiles = "private-site"\n'


def listed(site, token=None):
    response = fetch(site.balancer.admin, "/problems", token and {"Authorization": f"Bearer {token}"})
    return [problem["text"] for problem in json.loads(response.body)["problems"]]


def is_reported(site, text):
    until(lambda: text in "".join(listed(site)), lambda: f"{text} in {listed(site)}")
    return text in site.run("status") and text in site.run("status", "blog")


def test_a_directory_and_a_password_file_are_reported_before_any_request_and_until_their_repair():
    with serving(BLOG + '[[app.blog.route]]\npath = "/admin"\nbasic-auth-file = "users"') as site:
        for text in ["blog: --files", "blog: --basic-auth-file"]:
            until(lambda text=text: text in site.balancer.process.logged(), "the warning")
        assert [site.get(path, LOGIN).status for path in ["/", "/admin"]] == [404, 500]
        for text in ["--files", "--basic-auth-file", "status 404", "status 500"]:
            assert is_reported(site, text)
        assert "--files" in site.run("reload")
        assert "--files" in "".join(json.loads(site.run("status", "--json"))["held_back"])
        assert site.balancer.process.logged().count("--files") == 1
        site.write("private-site/index.html", "home")
        site.write("users", "")
        until(lambda: listed(site) == [], lambda: f"the end of {listed(site)}")
        shutil.rmtree(site.folder / "private-site")
        assert is_reported(site, "--files")


def test_refused_links_are_bounded_stay_text_and_end_with_their_repair():
    name = "<img src=x>\x1b[2J\nforged\u202e"
    with serving(BLOG + '[app.shop]\nhost = "shop.example"\nreplica-command = "false"\nreplicas = 1') as site:
        names = [name, *map(str, range(50))]
        for each in names:
            site.write(f"shared/{each}", "text")
        link = site.write("private-site/index.html", "home").with_name("js")
        link.symlink_to("../shared")
        assert {site.get("/js/" + urllib.parse.quote(each)).status for each in names[:3]} == {404}
        assert is_reported(site, "<img src=x>") and is_reported(site, "a link leads outside")
        for output in [site.run("status"), site.balancer.process.logged()]:
            assert "forged" in output and not any(mark in output for mark in ["\x1b", "\nforged", "\u202e"])
        with Browser() as browser:
            browser.ask("Page.navigate", url=f"http://{site.balancer.keys['admin']}/")
            shows(browser, "#problem-list", "<img src=x>")
            shows(browser, "#problem-list", "shop: Server-1 failed to start")
            shows(browser, "#applications-rows", "blog\tfiles, with problems")
            check_layout(browser, "problems")
            assert not browser.wrong, browser.wrong
        assert {site.get(f"/js/{each}").status for each in names[3:]} == {404}
        assert 4 <= sum("link" in text for text in listed(site)) <= 8
        link.unlink()
        (site.folder / "shared").rename(link)
        until(lambda: "blog: " not in site.run("status"), "the end of the problems")


def test_only_operators_see_paths():
    with configured(READERS + BLOG + '[[app.blog.route]]\npath = "/a"\nbasic-auth-file = "private-users"') as site:
        site.write("tokens", "sesame")
        site.write("readers", "reader")
        with Balancer("--config", "balancer.toml", folder=site.folder) as site.balancer:
            site.get("/private-page")
            site.run("reload")
            until(lambda: ["private-" in text for text in listed(site, "sesame")] == [True] * 3, "three problems")
            assert len(listed(site, "reader")) == 3
            assert fetch(site.balancer.admin, "/problems").status == 401
            for path in ["/problems", "/apps", "/apps/blog", "/replicas"]:
                assert b"private-" not in fetch(site.balancer.admin, path, {"Authorization": "Bearer reader"}).body


def test_a_failed_reload_is_listed_until_one_succeeds():
    with serving("[app.blog]\nREPLICA") as site:
        for line, status in [("no-such-option = 1", 400), ("", 200)]:
            site.configure(f"[app.blog]\nREPLICA\n{line}")
            assert fetch(site.balancer.admin, "/reload", method="POST").status == status
            assert ("no-such-option" in "".join(listed(site))) == bool(line)


def test_missing_and_expired_certificates_are_reported():
    authority = Authority()
    options = ["--tls-port", "0", *authority.issue("server", "DNS:old.example", days=0).server_options()]
    acme = f'acme-email = "a@blog.example"\nacme-directory = "https://127.0.0.1:{claim()}/"\n'
    with serving(acme + '[app.blog]\nhost = ["blog.example", "old.example"]\nREPLICA', *options) as site:
        assert is_reported(site, "blog.example has no certificate: ")
        assert is_reported(site, "the certificate of old.example has expired")
        authority.issue("server", "DNS:old.example,DNS:blog.example")
        site.run("reload")
        assert listed(site) == []


def test_a_host_that_no_certificate_file_names_is_reported():
    authority = Authority()
    options = ["--tls-port", "0", *authority.issue("server", "DNS:*.blog.example").server_options()]
    with serving('[app.blog]\nhost = ["blog.example", "www.blog.example"]\nREPLICA', *options) as site:
        assert listed(site) == ["blog.example has no certificate, because no --tls-cert names it"]


@pytest.mark.parametrize("has_acme", [False, True])
def test_hosts_that_are_meant_for_plain_http_need_no_certificate(has_acme):
    authority = Authority()
    options = ["--tls-port", "0", *authority.issue("server", "DNS:old.example", days=0).server_options()]
    config = f'acme-email = "a@blog.example"\nacme-directory = "https://127.0.0.1:{claim()}/"\n' if has_acme else ""
    config += '[app.blog]\nhost = ["*.blog.example", "old.example"]\nhttps-redirect = false\nREPLICA\n'
    with serving(config + '[app.tools]\nhost = "127.0.0.1"\nREPLICA', *options) as site:
        until(lambda: listed(site) == ["the certificate of old.example has expired"], lambda: listed(site))


@pytest.mark.root
def test_a_directory_without_permission_is_reported():
    under = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    with configured(BLOG) as site:
        directory = site.write("private-site/index.html", "home").parent
        directory.chmod(0)
        with Balancer("--config", "balancer.toml", folder=site.folder, under=under) as site.balancer:
            assert is_reported(site, "Permission denied")
            directory.chmod(0o700)
            until(lambda: listed(site) == [], "the end of the problem")


@pytest.mark.root
def test_a_full_buffer_directory_is_reported():
    mount = 'mkdir state && mount -t tmpfs -o size=1m none state && exec "$0" "$@"'
    with (
        configured("[app.blog]\nREPLICA") as site,
        Balancer(
            "--config", "balancer.toml", folder=site.folder, under=["unshare", "-m", "sh", "-c", mount]
        ) as site.balancer,
    ):
        filler = pathlib.Path(f"/proc/{site.balancer.pid}/cwd/state/filler")
        with pytest.raises(OSError, match="No space"):
            filler.write_bytes(bytes(2 << 20))
        until(lambda: "cannot be buffered" in "".join(listed(site)), "the problem")
        filler.unlink()
        until(lambda: listed(site) == [], "the end of the problem")
