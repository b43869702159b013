"""Holds every program and subcommand to the same rules for its help and for sizes.

The `manual` subcommand, which test_reference.py runs, also checks that the examples parse.
"""

import functools
import re
import subprocess

import pytest
from dht.server import Server
from support.programs import PROGRAMS
from support.resp import Wire, decoded
from support.timeouts import WAIT_SECONDS_MAX

from docs.options import NAMES

pytestmark = pytest.mark.quick

# Two screens, at the width of 100 columns that the programs use without a terminal.
LINES_MAX = 55
# A command with more options than this has to put some of them under headings.
UNSORTED_MAX = 16
OPTION = re.compile(r"^  (?:-\w, |    )(--[\w-]+)(?: <([^>]+)>)?", re.MULTILINE)
# The phrases in which a program's name stands for an argument of another program.
ARGUMENTS = {
    "faas": r"Valkey or dht",
    "waves": r"-balancer|<balancer>|_balancer",
    "loadgen": r"protocol of dht|is a scheduler|faas://|waves://|is a waves network",
}
# Each value is 32 MiB or slightly less. The options with a lower maximum get the same spellings with a `k`.
SPELLINGS = ["32m", "32mb", "32MB", "32MiB", "32mib", "32 MiB"]
SMALL = ["--max-key", "--head-max"]
SIZE_FORMS = {
    "BYTES": "{}",
    "BYTES|PERCENT": "{}",
    "SIZE": "{}",
    "MIB": "{}",
    "KIB": "{}",
    "CPU:MIB": "2:{}",
    "CLASS HARD SOFT SECONDS": "normal {0} {0} 60",
}


def run(command, *words):
    program, *subcommands = command.split()
    line = [PROGRAMS / program, *subcommands, *words]
    return subprocess.run(line, check=False, capture_output=True, text=True, env={}, timeout=WAIT_SECONDS_MAX)


@functools.cache
def help_of(command, flag):
    done = run(command, flag)
    assert done.returncode == 0, done
    return done.stdout


def commands(command):
    yield command
    listed = re.search(r"^Commands:\n((?: .*\n)+)", help_of(command, "-h"), re.MULTILINE)
    for name in re.findall(r"^  ([a-z-]+)  ", listed[1] if listed else "", re.MULTILINE):
        if name != "help":
            yield from commands(f"{command} {name}")


@pytest.mark.parametrize("program", NAMES)
def test_short_help_fits_two_screens_and_has_an_example(program):
    for command in commands(program):
        text = help_of(command, "-h")
        assert text.count("\n") <= LINES_MAX, text
        # `scheduler start` shows the help of the command that it would run.
        name = "scheduler" if command == "scheduler start" else command
        assert f"\nExamples:\n  {name}" in text, text


@pytest.mark.parametrize("program", NAMES)
def test_long_help_begins_with_the_common_options_and_sorts_the_others(program):
    for command in commands(program):
        common, every = (OPTION.findall(help_of(command, flag)) for flag in ("-h", "--help"))
        assert every[: len(common)] == common and len(common) <= UNSORTED_MAX, command
        assert "\nOther options:" not in help_of(command, "--help"), f"{command}: add the option to help.rs"


@pytest.mark.parametrize("program", NAMES)
def test_help_describes_no_other_program(program):
    others = re.compile(rf"\b({'|'.join(name for name in NAMES if name != program)})\b", re.IGNORECASE)
    for command in commands(program):
        text = " ".join(help_of(command, "--help").split())
        if program in ARGUMENTS:
            text = re.sub(ARGUMENTS[program], "", text, flags=re.IGNORECASE)
        assert not others.findall(text), command


@pytest.mark.parametrize("program", ["dht", "balancer", "faas", "scheduler", "loadgen"])
def test_every_size_option_accepts_every_spelling(program):
    for command in commands(program):
        options = OPTION.findall(help_of(command, "--help"))
        sizes = [(option, SIZE_FORMS[value]) for option, value in options if value in SIZE_FORMS]
        named = {option for option, _ in options if re.search(r"-(size|memory|mb|mib|kib)$", option)}
        assert named <= dict(sizes).keys(), command
        for spelling in SPELLINGS if sizes else []:
            small = spelling.replace("m", "k").replace("M", "K")
            words = [
                f"{option}={form.format(small if option in SMALL else spelling)}"
                for option, form in sizes
                if " " not in form or " " not in spelling
            ]
            # The values before --help are parsed, and nothing is started.
            done = run(command, *words, "--help")
            assert done.returncode == 0, done.stderr
        for option, form in sizes[:1]:
            assert run(command, f"{option}={form.format('32xb')}", "--help").returncode == 2, command


@pytest.mark.parametrize("flag", ["-h", "--help"])
def test_a_series_of_loadgen_shows_its_help_after_a_target(flag):
    assert run("loadgen sweep", "redis://127.0.0.1:1", flag).stdout == help_of("loadgen sweep", flag)


@pytest.mark.parametrize("source", ["arguments", "variables", "toml", "redis.conf"])
def test_a_size_has_the_same_value_in_every_source(tmp_path, source):
    sizes = {"max-memory": "1GiB", "max-memory-clients": "64MiB", "max-value": "1MB"}
    sizes["client-output-buffer-limit"] = "pubsub 2MiB 3k 60"
    file = tmp_path / "settings"
    options, variables = ["--config", file], []
    if source == "arguments":
        options = [f"--{name}={size}" for name, size in sizes.items()]
    elif source == "variables":
        options = []
        variables = [f"RINGWISE_{name.upper().replace('-', '_')}={size}" for name, size in sizes.items()]
    else:
        form = '{} = "{}"\n' if source == "toml" else "{} {}\n"
        file.write_text("".join(form.format(*setting) for setting in sizes.items()))
    with Server(*options, under=["env", *variables], cwd=tmp_path) as server, Wire(server.resp) as wire:

        def setting(name):
            return decoded(wire.ask("CONFIG", "GET", name))[1].decode()

        limits = [int(setting(name)) for name in ("maxmemory", "maxmemory-clients", "proto-max-bulk-len")]
        assert limits == [1 << 30, 64 << 20, 1 << 20]
        assert setting("client-output-buffer-limit").endswith("pubsub 2097152 3000 60")
