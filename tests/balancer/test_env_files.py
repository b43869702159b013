"""Tests `replica-env-file` beside real shells."""

import json
import os
import random
import subprocess
import sys

import pytest
from support.programs import BALANCER
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from balancer.routed import configured
from balancer.server import Balancer

PRELUDE = "T_SET='a $b}'\nT_EMPTY=\n"
SECRET = "hunter2"
NAMES = ["T_SET", "T_EMPTY", "T_UNSET", "T_OUTER"]
OPERATORS = [":-", "-", ":+", "+", ":?", "?"]
RARE_OPERATORS = [":=", "=", "#", "%%", "/", ":1", "::-", ":", " "]
TEXTS = ["x", "é", " ", " #", "/", ":", "-", "{", "''", "'a b'", '"a b"']
RARE_TEXTS = ["'", '"', "\\", "\\n", "\\}", "$", "$T_SET", "~", "'}'", "${", "${#T_SET}", "${1}", "${}"]
DUMP = "import json, os; json.dump(dict(os.environ), open('new', 'w')); os.rename('new', 'seen')"


def variables_of(content):
    """Returns the variables that a worker gets from an env file."""
    script = f"{DUMP}; import signal; signal.pause()"
    command = json.dumps(f'{sys.executable} -c "{script}"')
    with configured(f'[app.shop]\nreplica-env-file = "env"\nworker-command = {command}\n') as site:
        site.write("env", content)
        with Balancer("--config", "balancer.toml", folder=site.folder):
            until((site.folder / "seen").exists, "the worker to start")
            return json.loads((site.folder / "seen").read_text())


@pytest.fixture
def refusal(monkeypatch):
    """Returns a function that gives the error for an env file, or None."""
    monkeypatch.setenv("T_OUTER", SECRET)
    with configured('[app.shop]\nreplica-env-file = "env"\nreplica-command = "true"\n') as site:

        def check(content):
            site.write("env", content)
            command = [BALANCER, "check", "balancer.toml"]
            done = subprocess.run(
                command, check=False, cwd=site.folder, text=True, capture_output=True, timeout=WAIT_SECONDS_MAX
            )
            assert done.returncode in (0, 2) and SECRET not in done.stderr, done
            return done.stderr if done.returncode else None

        yield check


def reference(rng, depth=0):
    def choose(usual, rare):
        return rng.choice(rare if rng.random() < 0.12 else usual)

    if rng.random() < 0.2:
        return "${" + rng.choice(NAMES) + "}"
    parts = [
        reference(rng, depth + 1) if depth < 3 and rng.random() < 0.3 else choose(TEXTS, RARE_TEXTS)
        for _ in range(rng.randrange(4))
    ]
    return "${" + rng.choice(NAMES) + choose(OPERATORS, RARE_OPERATORS) + "".join(parts) + "}"


def in_shell(shell, lines):
    """Returns the value that each line assigns."""
    script = "set -u\n" + PRELUDE + "".join(f"{line}\nprintf '%s\\0' \"${line.partition('=')[0]}\"\n" for line in lines)
    done = subprocess.run(shell, input=script, text=True, capture_output=True, timeout=WAIT_SECONDS_MAX, check=False)
    assert not done.stderr, "the shell refuses a line that the balancer accepts"
    return done.stdout.split("\0")[:-1]


def test_a_random_reference_gets_the_result_of_a_shell_or_is_refused(refusal):
    accepted = []
    count = 100 * int(os.environ.get("RINGWISE_SEEDS", "1"))
    for seed in range(count):
        rng = random.Random(seed)
        quote = rng.choice(["", '"'])
        line = f"T_{seed}={quote}{rng.choice(['', 'p'])}{reference(rng)}{rng.choice(['', '/s'])}{quote}"
        error = refusal(PRELUDE + line + "\n")
        assert error is None or "env: line 3: " in error, line
        accepted += [] if error else [line]
    assert len(accepted) > count / 2
    seen = variables_of(PRELUDE + "\n".join(accepted))
    for shell in [["sh"], ["bash", "--posix"]]:
        for line, value in zip(accepted, in_shell(shell, accepted), strict=True):
            assert seen[line.partition("=")[0]] == value, (shell, line)


def test_values_outside_references_keep_their_meaning():
    values = {
        "${T_SET:?set the password}": "a $b}",
        "${T_EMPTY-x}${T_UNSET-y}${T_SET:+z}": "yz",
        "${T_UNSET:-${T_EMPTY:-a #b }} # c": "a #b ",
        "${T_SET:-${T_UNSET:?}}": "a $b}",
        " $T_SET  'b' $$ \\n#c\t#d": "$T_SET  'b' $$ \\n#c",
        " # nothing": "",
        "'${T_SET:=a} ${'": "${T_SET:=a} ${",
        '"\\${T_SET} \\$${T_EMPTY:-1}\\t$T_SET"': "${T_SET} $1\t$T_SET",
        "${t.port:-1}": "80",
        '"${T_UNSET:-it\'s} on"': "it's on",
        '"${T_SET:-it\'s}"': "a $b}",
    }
    lines = "".join(f"T_{number}={text}\n" for number, text in enumerate(values))
    seen = variables_of(f"{PRELUDE}t.port=80\n{lines}")
    assert [seen[f"T_{number}"] for number in range(len(values))] == list(values.values())


def test_a_refusal_names_the_line_and_shows_no_secret(refusal):
    for text, cause in [
        (f"${{T_UNSET:?{SECRET}}}", "T_UNSET is required"),
        ("${T_UNSET}", "T_UNSET is required"),
        (f"${{{SECRET}?}}", "a variable is required"),
        (f"${{T_OUTER%{SECRET}}}", "are supported"),
        (f"a${{{SECRET}", "not closed"),
        ("$${T_OUTER}", "ambiguous"),
        ("\\${T_OUTER}", "ambiguous"),
        ("${a-b}", "hyphen"),
        ("${T_UNSET:-" * 100_000, "nested"),
        ("${T_OUTER}" * 100_000, "96 KiB"),
    ]:
        error = refusal(f"a-b={SECRET}\n\nA={text}\n")
        assert "env: line 3: " in error and cause in error, text[:50]


def test_special_characters_that_a_shell_skips_or_keeps_are_accepted(refusal):
    kept = ["it\\'s", "$\\a", "'a$'", "'a\\b'", "<(a)", ">(a b)"]
    skipped = [*kept, "a\\\\b", "a\\\\", "\\$a", "$T_OUTER", "'$T_OUTER'", "$(echo a)", "`echo a`"]
    values = [f'"${{T_UNSET:-{word}}}"' for word in kept]
    values += [f"{quote}${{T_SET:-{word}}}{quote}" for word in skipped for quote in ["", '"']]
    lines = [f"T_{number}={value}" for number, value in enumerate(values)]
    assert refusal(PRELUDE + "\n".join(lines)) is None
    seen = variables_of(PRELUDE + "\n".join(lines))
    for shell in [["sh"], ["bash", "--posix"]]:
        assert [seen[f"T_{number}"] for number in range(len(lines))] == in_shell(shell, lines)
    for value in ["${T_UNSET:-<(a)}", "\"${T_UNSET:-'$T_SET'}\"", "${T_UNSET:-$(a)}", "${T_SET:-$(a})}"]:
        assert "a shell would interpret" in refusal(f"{PRELUDE}A={value}")


def test_an_unsupported_form_is_not_blamed_on_a_variable(refusal):
    for text in ["${A:=x}", "${A%x}", "${1}"]:
        assert refusal(f"X={text}").rstrip().endswith("put the value in single quotes")


def test_a_missing_variable_is_reported_with_the_remedy(refusal, monkeypatch):
    assert "T_UNSET is required, but it is unset or empty;" in refusal("A=${T_UNSET:?m}")
    shop = '[app.shop]\nhost = "shop"\nreplica-env-file = "env"\nreplica-command = "true"\n'
    with configured(f"{shop}[app.blog]\nREPLICA\n") as site:
        site.write("env", "A=${T_UNSET?m}")
        with Balancer("--config", "balancer.toml", folder=site.folder) as balancer:
            until(lambda: "shop v1: no replica is healthy" in balancer.process.logged(), "the warning")
            log = balancer.process.logged()
            assert "environment needs a restart" in log and "/add" not in log
            monkeypatch.setenv("T_UNSET", "1")
            error = site.run("deploy", "shop", status=2)
            assert "T_UNSET is required, but it is unset;" in error and "the running balancer" in error


def test_only_comments_may_be_in_latin_1(refusal):
    seen = variables_of(b"# f\xfcr\nT_A=\xc3\xbc # f\xfcr\nT_B='\xe2\x82\xac' # f\xfcr\n")
    assert (seen["T_A"], seen["T_B"]) == ("ü", "€")
    assert "env: line 2: it is not UTF-8" in refusal(b"# f\xfcr\nT_A=f\xfcr\n")
