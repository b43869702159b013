"""Tests that the generated pages of the manual are up to date, and that the programs write their man pages."""

import difflib
import subprocess

import pytest
from support.programs import PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX

from docs.options import NAMES, PAGES
from docs.reference import AGAIN, page, remade

pytestmark = pytest.mark.quick


def check(name):
    found, expected = page(name).read_text().splitlines(), remade(name).splitlines()
    changed = list(difflib.unified_diff(found, expected, "the page", "the programs", lineterm="", n=0))
    assert not changed, "\n".join([f"docs/reference/{name}.md is out of date; run {AGAIN}", *changed])


@pytest.mark.parametrize("name", PAGES)
def test_the_pages_of_options_match_the_programs(name):
    check(name)


def test_the_metrics_page_matches_the_programs():
    check("metrics")


def test_the_commands_page_matches_the_server():
    check("dht-commands")


@pytest.mark.parametrize("program", NAMES)
def test_programs_write_man_pages_and_completions(tmp_path, program):
    subprocess.run([PROGRAMS / program, "manual", tmp_path], check=True, timeout=WAIT_SECONDS_MAX)
    assert f"{program} \\-" in (tmp_path / f"man/man1/{program}.1").read_text()
    assert (tmp_path / f"zsh/vendor-completions/_{program}").read_text().startswith(f"#compdef {program}\n")
    assert f"-c {program} " in (tmp_path / f"fish/vendor_completions.d/{program}.fish").read_text()
    completions = tmp_path / "bash-completion/completions" / program
    subprocess.run(["bash", "-n", completions], check=True, timeout=WAIT_SECONDS_MAX)
