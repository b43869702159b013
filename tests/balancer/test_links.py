"""Tests that the symbolic links of an application's user lead only to what that user can access."""

import os
import pwd
import socket
import struct
import subprocess
import sys

import pytest
from support.processes import Process
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until, until_steady

from balancer.routed import configured
from balancer.server import Balancer

pytestmark = pytest.mark.root

FILES = '[app.shop]\nfiles = "shop/current/public"\n'
SECRET = "PASSWORD=secret"


def as_user(site):
    user = pwd.getpwnam("nobody")
    return {"cwd": site.folder / "shop", "user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


def change(site, command):
    subprocess.run(["sh", "-ec", command], check=True, timeout=WAIT_SECONDS_MAX, **as_user(site))


def start(site):
    site.balancer = Balancer("--config", "balancer.toml", folder=site.folder)
    return site.balancer


@pytest.fixture
def site():
    """The user owns `shop`. It cannot enter `closed`, and cannot read the file in `open`."""
    with configured(FILES) as site:
        site.folder.chmod(0o755)
        site.write("closed/public/a.txt", SECRET)
        (site.folder / "closed").chmod(0o700)
        site.write("open/public/a.txt", SECRET).chmod(0o640)
        (site.folder / "shop").mkdir()
        os.chown(site.folder / "shop", as_user(site)["user"], -1)
        change(site, "mkdir -p one/public; printf A=1 > one/public/a.txt; ln -s one current")
        yield site


def bodies(site, path="/a.txt"):
    """Repeats a request, so that it takes both the blocking and the cached lookup."""
    responses = [site.get(path, {"Accept-Encoding": "gzip"}) for _ in range(3)]
    return {response.body.decode() if response.status == 200 else None for response in responses}


def test_no_link_above_or_within_the_directory_reveals_a_file(site):
    (site.folder / "shop/by-root").symlink_to("../closed")
    site.write("shop/one/public/.env", SECRET).chmod(0o600)
    with start(site):
        for command in [
            "ln -sfn ../closed current",
            "ln -sfn ../open current",
            f"mkdir two; ln -s {site.folder}/closed/public two/public; ln -sfn two current",
            "ln -sfn /proc/self/cwd/open current",
            "mv -T by-root current",
        ]:
            assert bodies(site) == {"A=1"}
            change(site, command)
            assert bodies(site) == {None}, command
            change(site, "ln -sfn one current")
        change(site, "cd one/public; for name in b.txt a.txt.gz index.html; do ln -s .env $name; done")
        assert [bodies(site, path) for path in ["/a.txt", "/b.txt", "/"]] == [{"A=1"}, {None}, {None}]
        assert "is controlled by user" in site.balancer.process.logged()


def test_groups_and_access_control_lists_count(site):
    file, user = site.folder / "open/public/a.txt", as_user(site)
    change(site, "ln -sfn ../open current")
    with start(site):
        os.chown(file, 0, user["group"])
        assert bodies(site) == {SECRET}
        os.chown(file, 0, 0)
        for named, others, expected in [(4, 0, SECRET), (0, 4, None)]:
            entries = [(0x01, 6, 0), (0x02, named, user["user"]), (0x04, 4, 0), (0x10, 4, 0), (0x20, others, 0)]
            packed = b"".join(struct.pack("<HHI", *entry) for entry in entries)
            os.setxattr(file, "system.posix_acl_access", struct.pack("<I", 2) + packed)
            assert bodies(site) == {expected}


def test_a_link_that_changes_during_lookups_reveals_nothing(site):
    swap = 'while (1) { for ("one", "../open", "one", "../closed") { symlink $_, "new"; rename "new", "current" } }'
    with start(site):
        swapper = Process(["perl", "-e", swap], **as_user(site))
        seen = set()
        try:
            until(lambda: seen.update(*(bodies(site) for _ in range(60))) or len(seen) > 1, "both states of the link")
        finally:
            swapper.kill()
            swapper.wait()
        assert seen == {"A=1", None}


@pytest.mark.parametrize("key", ["replica-env-file", "basic-auth-file", "error-page", "maintenance-page"])
def test_no_link_replaces_a_configured_file(site, key):
    site.configure(f'[app.shop]\nreplica-command = "true"\n{key} = "shop/current/public/a.txt"')
    for command in [f"ln -sf {site.folder}/open/public/a.txt one/public", "ln -sfn ../closed current"]:
        change(site, command)
        assert "is controlled by user" in site.run("check", status=2)


def test_the_operators_private_env_files_work(site):
    site.write("shop/one/env", SECRET).chmod(0o600)
    (site.folder / "shop/env").symlink_to("../closed/public/a.txt")
    for path in ["closed/public/a.txt", "shop/env", "shop/current/env"]:
        site.configure(f'[app.shop]\nreplica-command = "true"\nreplica-env-file = "{path}"')
        site.run("check")


def test_no_link_redirects_the_access_log(site):
    site.configure(f'access-log = "/dev/stderr"\n{FILES}')
    with start(site):
        for name in ["a.txt", "new.txt"]:
            change(site, f"ln -s ../open/public/{name} {name}")
            site.configure(f'access-log = "shop/{name}"\n{FILES}')
            assert "is controlled by user" in site.run("reload", status=2)
        assert not (site.folder / "open/public/new.txt").exists()
        site.configure(f'access-log = "shop/current/log"\n{FILES}')
        site.run("reload")


def test_no_link_leads_to_the_socket_of_another_user(site):
    change(site, "ln -s ../closed/socket last; ln -s ../closed middle")
    addresses = [f"unix:{site.folder}/shop/{path}" for path in ["last", "middle/socket", "current/socket"]]
    with socket.socket(socket.AF_UNIX) as foreign, socket.socket(socket.AF_UNIX) as own:
        for listener, path in [(foreign, "closed/socket"), (own, "shop/one/socket")]:
            listener.bind(str(site.folder / path))
            listener.listen()
        with start(site):
            site.configure(f'{FILES}[app.api]\nhost = "api"\nreplica-address = {addresses}')
            site.run("reload")
            # The health checks of all three replicas begin together.
            own.settimeout(WAIT_SECONDS_MAX)
            own.accept()[0].close()
        foreign.setblocking(False)
        with pytest.raises(BlockingIOError):
            foreign.accept()


def test_the_status_explains_a_link_that_leaves_the_directory(site):
    change(site, "touch shared.js; ln -s ../../shared.js one/public")
    with start(site):
        assert site.get("/shared.js").status == 404
        until(lambda: "a link leads outside the directory" in site.run("status"), "the cause in the status")


def test_a_cached_file_is_refused_once_the_user_may_not_read_it(site):
    path = site.write("shop/one/public/b.txt", "text")
    with start(site):
        assert site.get_cached("/b.txt").body == b"text"
        path.chmod(0o600)
        assert site.get("/b.txt").status == 404


def test_versions_and_link_targets_give_only_what_the_user_can_read(site):
    site.configure(f"""
        [app.shop]
        replica-command = "{sys.executable} -m http.server {{port}} --bind {{host}}"
        replica-directory = "shop/current"
        replicas = 1
        [[app.shop.route]]
        files = "shop/current/public"
        link-targets = "open"
        search-versions = true
    """)
    site.write("open/public/b.txt", "text")
    change(site, "ln -sfn ../open current")
    with start(site):
        change(site, "rm current; mkdir -p current/public; ln -s ../../../open/public current/public/link")
        until(lambda: site.get("/b.txt").status == 200, "the first version")
        assert [site.get(path).status for path in ["/a.txt", "/link/a.txt", "/link/b.txt"]] == [404, 404, 200]


@pytest.mark.parametrize(
    ("owner", "command"),
    [
        ("root", "chmod 600 disk/uploads/deep/b.txt; chown -h nobody www/storage"),
        ("root", "chmod 600 disk/uploads/deep/b.txt; chown nobody www"),
        ("root", "mv disk/uploads closed; ln -s ../closed/uploads disk"),
        ("nobody", "chmod 700 disk"),
        ("nobody", "chmod 700 disk/uploads"),
        ("nobody", "chmod 744 disk/uploads/deep"),
        ("nobody", "chmod 640 disk/uploads/deep/b.txt"),
    ],
)
def test_a_link_in_use_is_refused_at_once_after_a_change(site, owner, command):
    site.configure('[app.shop]\nfiles = "www"\nlink-targets = "disk"')
    site.write("disk/uploads/deep/b.txt", "text")
    as_root = lambda line: subprocess.run(["sh", "-ec", line], cwd=site.folder, check=True)
    with start(site):
        as_root(f"mkdir www; ln -s ../disk/uploads www/storage; chown -h {owner} www/storage")
        # A link gets a shortcut only if it has not changed for a moment.
        until_steady(lambda: bodies(site, "/storage/deep/b.txt"), seconds=0.05)
        assert bodies(site, "/storage/deep/b.txt") == {"text"}
        as_root(command)
        assert bodies(site, "/storage/deep/b.txt") == {None}
