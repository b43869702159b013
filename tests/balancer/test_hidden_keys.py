"""Tests that the processes of applications cannot read the balancer's keys and tokens."""

import contextlib
import os
import pathlib
import pwd
import shutil

import pytest
from support.certificates import Authority
from support.programs import BALANCER
from support.waiting import until

from balancer.releases import SHOP, new_site
from balancer.server import Balancer

pytestmark = pytest.mark.root

CONFIG = f"""
auth-file = "tokens"
tls-cert = "cert.pem"
tls-key = "key.pem"
tls-port = 0
{SHOP}
replica-command = "/usr/bin/python3 -m http.server {{port}} --bind {{host}} --directory .."
replica-env-file = "env"
"""
SECRETS = ["tokens", "key.pem", "state/apps/shop.json", "state/acme/account.json"]
USER = pwd.getpwnam("nobody")
AS_USER = ["setpriv", f"--reuid={USER.pw_uid}", f"--regid={USER.pw_gid}", "--clear-groups"]
LOW_PORTS = ["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service"]
AS_SERVICE = [*AS_USER, "--no-new-privs", *LOW_PORTS]


@contextlib.contextmanager
def serving(config=CONFIG, under=(), env="A=1"):
    """Runs a replica that serves the whole folder of the balancer by mistake."""
    with new_site(SHOP) as site:
        (site.folder / "balancer.toml").write_text(f'state-directory = "state"\n{config}replica-directory = "current"')
        pair = Authority().issue("server")
        shutil.copy(pair.cert, site.folder / "cert.pem")
        shutil.copy(pair.key, site.folder / "key.pem")
        (site.folder / "state/acme").mkdir(parents=True)
        for name, text in [("tokens", "0123456789abcdef" * 2), ("env", env), ("state/acme/account.json", "{}")]:
            (site.folder / name).write_text(text)
        (site.folder / "tokens").chmod(0o600)
        balancer = Balancer("--config", "balancer.toml", folder=site.folder, log_level="info")
        if under in (AS_USER, AS_SERVICE):
            for path in [site.folder, *site.folder.rglob("*")]:
                os.chown(path, USER.pw_uid, USER.pw_gid)
        # The user may have no access to the build directory.
        balancer.command[:1] = [*under, shutil.copy(BALANCER, site.folder)]
        with balancer as site.balancer:
            until(lambda: readable(site, ["cert.pem"]), "the replica")
            yield site


def readable(site, names=SECRETS):
    return [name for name in names if site.balancer.ask("GET", f"/{name}", headers={"Host": "shop.example"})[0] == 200]


def deploy(site):
    status, text = site.balancer.ask("POST", "/apps/shop/deploy", port=site.balancer.admin)
    assert status == 200, text


@pytest.mark.parametrize("under", [[], AS_SERVICE], ids=["root", "service"])
def test_a_replica_reads_everything_but_the_secrets(under):
    with serving(under=under) as site:
        process = pathlib.Path(f"/proc/{site.balancer.pid}")
        (site.folder / "process").symlink_to(process)
        (site.folder / "state/apps/shop.json").write_text("{}")
        (site.folder / "later").write_text("")
        names = [*SECRETS, "process/cwd/tokens", "process/status", "later"]
        assert readable(site, names) == ["process/status", "later"]
        (site.folder / "state/apps/shop.json").unlink()
        site.balancer.upgrade()
        deploy(site)
        assert readable(site, [*SECRETS, "later"]) == ["later"]
        assert all((site.folder / name).read_text() for name in SECRETS)


def test_keys_are_hidden_without_sections():
    with serving(CONFIG.replace(SHOP, 'port = 0\nadmin-port = 0\nhealth-path = "/"\n')) as site:
        assert readable(site, ["tokens", "key.pem", "env"]) == ["env"]
        site.balancer.upgrade()
        assert readable(site, ["tokens", "key.pem", "env"]) == ["env"]


def test_a_write_to_a_hidden_file_fails():
    with serving(CONFIG + 'worker-command = "sh ../renew"\n') as site:
        (site.folder / "renew").write_text("echo new > ../key.pem || touch ../refused; exec sleep 600")
        until((site.folder / "refused").exists, "the worker's write to fail")
        assert "PRIVATE KEY" in (site.folder / "key.pem").read_text()


@pytest.mark.parametrize(
    ("setting", "env", "visible"),
    [
        ("release-command = \"sh -c 'grep -q PRIVATE ../key.pem'\"\n", "A=1", []),
        ("", "TOKEN_FILE=../tokens", ["tokens"]),
        ("hide-keys = false\n", "A=1", SECRETS),
    ],
    ids=["command", "variable", "off"],
)
def test_a_process_keeps_the_files_that_it_asks_for(setting, env, visible):
    with serving(CONFIG + setting, env=env) as site:
        deploy(site)
        assert readable(site) == visible


def test_an_earlier_version_keeps_its_files_in_a_rollback():
    with serving(env="KEY=../key.pem") as site:
        (site.folder / "env").write_text("TOKENS=../tokens")
        deploy(site)
        assert readable(site) == ["tokens"]
        assert site.balancer.ask("POST", "/apps/shop/rollback", port=site.balancer.admin)[0] == 200
        assert readable(site) == ["key.pem"]


def test_code_in_the_state_directory_stays_visible():
    with serving() as site:
        (site.folder / "state/apps/blog").mkdir()
        (site.folder / "state/apps/blog/views.py").write_text("")
        deploy(site)
        assert readable(site, ["key.pem", "state/apps/blog/views.py"]) == ["state/apps/blog/views.py"]


@pytest.mark.parametrize(
    ("under", "cause"),
    [(AS_USER, "sudo"), (["setpriv", "--bounding-set=-sys_admin"], "not permitted")],
    ids=["user", "container"],
)
def test_replicas_run_where_nothing_can_be_hidden(under, cause):
    with serving(under=under) as site:
        (line,) = [line for line in site.balancer.process.logged().splitlines() if "can read keys" in line]
        assert cause in line and readable(site, ["key.pem"])
