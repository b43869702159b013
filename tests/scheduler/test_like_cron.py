"""Runs ordinary commands under Debian's cron, in a job file without settings, and with `submit`, and compares their effects."""

import contextlib
import json
import os
import shutil
import time

import pytest
from support.processes import Process, stop
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from scheduler.single import Single

pytestmark = pytest.mark.root

# A path in the temporary directory that differs between the three sides.
SHARED = '"${TMPDIR:-/tmp}/$(basename $(dirname $HOME))-$(basename $HOME)"'


def wait_for(name):
    return f"until test -e $HOME/out/{name}; do sleep 0.1; done"


# Each command leaves a file with its name in `out`. The test creates `out/gate` once all shells have exited.
COMMANDS = {
    "holder": f"flock {SHARED}.lock sh -c 'touch out/holder; {wait_for('rival')}'; rm {SHARED}.lock",
    "rival": f"{wait_for('holder')}; flock -n {SHARED}.lock true; echo $? > out/rival",
    "sender": f"echo parcel > {SHARED}.parcel; touch out/sender",
    "receiver": f"{wait_for('sender')}; mv {SHARED}.parcel out/receiver",
    "dump": "seq 1000 > out/dump",
    "sort": "seq 4000000 | LC_ALL=C sort -r -S 400M | cksum > out/sort",
    "memory": "dd if=/dev/zero bs=300M count=1 2>/dev/null | wc -c > out/memory",
    "archive": "tar --mtime=@0 -cf - site | gzip -n > out/archive",
    "script": "./site/report.sh > out/script",
    "append": "echo new >> out/append",
    "rotate": "mv site.log out/rotate && touch site.log",
    "prune": "find old -name '*.tmp' -delete; ls old > out/prune",
    "profile": ". ./.profile; echo $FROM_PROFILE > out/profile",
    "tilde": 'test ~ = "$PWD" && cp -r ~/site/report.sh out/tilde',
    "account": 'echo "$LOGNAME $SHELL $(id -un)" > out/account',
    "variables": 'echo "$FROM_MACHINE" > out/variables',
    "temporary": 'file=$(mktemp); dirname "$file" > out/temporary; rm "$file"',
    "limits": "(ulimit -t; ulimit -v; ulimit -f) > out/limits",
    "stdin": "wc -c > out/stdin",
    "pipe": "yes | head -n 2 > out/pipe",
    "background": f"({wait_for('gate')}; seq 50000 && echo alive > out/background) &",
    "daemon": f"setsid nohup sh -c '{wait_for('gate')}; echo alive > out/daemon' > /dev/null 2>&1 &",
}

FILES = {
    "site/report.sh": "#!/bin/sh\nls site\n",
    "site.log": "yesterday\n",
    "old/a.tmp": "",
    "old/b.txt": "",
    "out/append": "old\n",
    ".profile": "FROM_PROFILE=yes\n",
}


def prepare(home):
    for name, text in FILES.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)
        (home / name).chmod(0o755)
    (home / "done").mkdir()
    return home


def machine(folder, environment, setup="true"):
    """Returns the prefix of a command that sees its own /etc/environment."""
    (folder / "environment").write_bytes(environment)
    script = f'mount --bind {folder}/environment /etc/environment; {setup}; exec "$@"'
    return ["unshare", "--mount", "sh", "-ec", script, "sh"]


def start_cron(home, lines, environment, **variables):
    """Starts a cron that sees only these lines, and none of the machine's crontabs."""
    (home / "crontab").write_text(f'HOME={home}\nMAILTO=""\n' + "".join(f"{line}\n" for line in lines))
    hide = "for each in /run /etc/cron.d /var/spool/cron/crontabs; do mount -t tmpfs none $each; done"
    setup = f"{hide}; mount --bind /dev/null /etc/crontab; crontab {home}/crontab"
    cron = shutil.which("cron", path=f"{os.environ['PATH']}:/usr/sbin")
    # The PID namespace ends the jobs together with cron.
    Process(
        ["unshare", "--pid", "--kill-child", "--mount-proc", *machine(home, environment, setup), cron, "-f"],
        env={"PATH": os.defpath, **variables},
    )


def start_node(stack, environment):
    node = stack.enter_context(Single())
    del node.env["TMPDIR"]
    # A killed node would leave its directory in /tmp.
    stack.callback(lambda: stop(node.processes[1]))
    return node.serve(*machine(prepare(node.home), environment))


def effects(home, commands, seconds):
    """Waits for the commands and for their background processes, and returns the files that they have left."""

    def missing(folder):
        return commands.keys() - {path.name for path in (home / folder).iterdir()}

    until(lambda: not missing("done"), lambda: f"the shells of {missing('done')} in {home}", seconds)
    (home / "out/gate").touch()
    until(lambda: not missing("out"), lambda: f"the files of {missing('out')} in {home}")
    until(
        lambda: all((home / "out" / name).stat().st_size for name in commands.keys() & {"background", "daemon"}), "text"
    )
    return {name: (home / "out" / name).read_bytes() for name in commands}


def compare(tmp_path, commands, seconds=WAIT_SECONDS_MAX):
    environment = b'FROM_MACHINE="two words"\n'
    lines = {name: f"trap 'touch $HOME/done/{name}' EXIT; {command}" for name, command in commands.items()}
    home = prepare(tmp_path.resolve() / "cron")
    start_cron(home, [f"@reboot {line}" for line in lines.values()], environment)
    with contextlib.ExitStack() as stack:
        applied, submitted = start_node(stack, environment), start_node(stack, environment)
        applied.apply("".join(f"job.{name}.command = {json.dumps(line)}\n" for name, line in lines.items()))
        run = applied.run("run", "mine")
        jobs = [submitted.run("submit", "-", text=f"#!/bin/sh\n{line}") for line in lines.values()]
        expected = effects(home, commands, seconds)
        applied.seconds_max = submitted.seconds_max = seconds
        applied.run("runs", "show", "--wait", run)
        for job in jobs:
            submitted.run("result", "--wait", job)
        assert effects(applied.home, commands, seconds) == expected
        assert effects(submitted.home, commands, seconds) == expected
    return expected


def test_ordinary_commands_have_the_same_effects_as_under_cron(tmp_path):
    expected = compare(tmp_path, COMMANDS)
    assert (expected["rival"], expected["variables"]) == (b"1\n", b"two words\n")


@pytest.mark.extended
def test_a_job_of_two_minutes_finishes_as_under_cron(tmp_path):
    assert compare(tmp_path, {"long": "sleep 120; echo whole > out/long"}, 240) == {"long": b"whole\n"}


def test_an_environment_in_latin_1_is_passed_on_or_reported(tmp_path):
    environment = b"CITY=K\xf6ln\nWORD=gr\xc3\xbcn\n"
    line = "echo $CITY $WORD > draft; mv draft out/city"
    home = prepare(tmp_path.resolve() / "cron")
    start_cron(home, [f"@reboot {line}"], environment)
    with contextlib.ExitStack() as stack:
        node = start_node(stack, environment)
        node.apply(node.run("import-crontab", "-", text=f"@yearly {line}"))
        node.run("run", "--wait", "mine")
        expected = until((home / "out/city").read_bytes, "cron's job")
        assert (node.home / "out/city").read_bytes() == expected == b"K\xf6ln gr\xc3\xbcn\n"
        assert node.submit("echo ${CITY-unset} $WORD", "--wait") == "unset grün"
        assert "only imported jobs get CITY" in node.processes[1].logged()


@pytest.mark.extended
def test_a_schedule_has_the_zone_of_the_machine_as_under_cron(tmp_path):
    """Both sides run a job in each of the next two hours of Tokyo, and another in those of UTC."""
    hour = time.gmtime().tm_hour
    hours = {zone: f"{(hour + ahead) % 24},{(hour + ahead + 1) % 24}" for zone, ahead in [("tokyo", 9), ("utc", 0)]}
    home = prepare(tmp_path.resolve() / "cron")
    lines = [f"* {times} * * * touch out/{zone}" for zone, times in hours.items()]
    start_cron(home, lines, b"", TZ="Asia/Tokyo")
    with Single() as node:
        node.env["TZ"] = "Asia/Tokyo"
        prepare(node.serve().home)
        node.apply(
            "".join(f"job.{z} = {{ command = 'touch out/{z}', schedule = '* {t} * * *' }}\n" for z, t in hours.items())
        )
        for each in [home, node.home]:
            until((each / "out/tokyo").exists, "the next minute", 2 * WAIT_SECONDS_MAX)
        assert not (home / "out/utc").exists() and not (node.home / "out/utc").exists()
