"""Replaces a balancer under load. Its supervisor survives, and must keep serving the new process."""

import os
import pwd
import shutil
import signal

import pytest
from balancer.load import Load
from balancer.releases import new_site
from balancer.server import Balancer, demo_replicas
from support.process_tree import alive, read, status_fields
from support.programs import BALANCER
from support.waiting import until

# The worker is a wrapper with a child, so it ends only if the supervisor stops its whole process group.
APPLICATION = """
[app.shop]
replicas = 2
replica-command = "/usr/bin/python3 -S app.py {socket}"
release-command = "sh -c 'echo released by $(id -un)'"
worker-command = "sh -c 'sleep 600 & echo $! >> ../shared/workers; wait'"
"""


def replicas(site):
    """Waits until both replicas have responded, and returns their process IDs."""
    seen = set()

    def both():
        seen.add(site.get(f"/{os.urandom(4).hex()}")["pid"])
        return pids if len(pids := alive(seen)) == 2 else None

    return set(until(both, "two replicas"))


def await_worker(site, count):
    """Waits until `count` workers have started, and all but the last have ended."""
    started = lambda: list(map(int, (site.folder / "shared/workers").read_text().split()))
    until(
        lambda: len(started()) == count and alive(started()) == started()[-1:], lambda: f"worker {count}: {started()}"
    )


@pytest.mark.parametrize("user", [None, pytest.param("nobody", marks=pytest.mark.root)])
def test_a_hot_upgrade_loses_no_request_and_keeps_control_of_the_replicas(earlier, user):
    account = pwd.getpwnam(user) if user else pwd.getpwuid(os.getuid())
    with new_site(APPLICATION + (f'replica-user = "{user}"' if user else "")) as site:
        site.folder.chmod(0o755)
        (site.folder / "shared").mkdir()
        (site.folder / "shared").chmod(0o777)
        (site.folder / "run").mkdir()
        balancer = Balancer("--config", "balancer.toml", folder=site.folder)
        balancer.env = {"RUNTIME_DIRECTORY": str(site.folder / "run")}
        program = balancer.command[0] = shutil.copy(earlier / "balancer", site.folder)

        def upgrade_and_deploy():
            before = replicas(site)
            os.unlink(program)
            shutil.copy(BALANCER, program)
            balancer.upgrade()
            load.await_responses(100)
            assert replicas(site) == before
            await_worker(site, 1)
            site.release("two")
            site.run("deploy", "shop")
            until(lambda: not alive(before), "the adopted replicas to stop")
            await_worker(site, 2)
            load.await_responses(100)

        with balancer as site.balancer:
            await_worker(site, 1)
            load = Load(balancer.http, 10)
            load.run(upgrade_and_deploy)
            assert not load.failed, load.failed[:5]

            killed = min(replicas(site))
            os.kill(killed, signal.SIGKILL)
            until(lambda: not alive([killed]), "the replica to end")
            for pid in replicas(site):
                assert int(status_fields(pid)[1]) == balancer.keeper
                assert f"\nUid:\t{account.pw_uid}\t" in read(pid, "status")
            output = site.run("logs", "shop")
            assert output.count(f"released by {account.pw_name}") == 2 and "starting two" in output


def test_an_application_keeps_its_default_number_of_replicas(earlier, tmp_path):
    (tmp_path / "balancer.toml").write_text(f'state-directory = "state"\n[app.shop]\n{demo_replicas()}')
    balancer = Balancer("--config", "balancer.toml", folder=tmp_path)
    program = balancer.command[0] = shutil.copy(earlier / "balancer", tmp_path)
    with balancer:
        names = balancer.names()
        balancer.settled(len(names))
        os.unlink(program)
        shutil.copy(BALANCER, program)
        balancer.upgrade()
        assert balancer.names() == names
    with balancer:
        assert balancer.names() == names
