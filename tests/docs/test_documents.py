"""Tests the links, copies of files and mentioned commands of README.md and docs/, and runs the pages' commands.

The commands of the pages about dht, faas and scheduler have their own modules, so that they can run in parallel.
"""

import functools
import re
import subprocess
from collections.abc import Iterator

import pytest
from support.programs import PROGRAMS, ROOT
from support.timeouts import WAIT_SECONDS_MAX

from docs import document, links, shell

GUIDE = ROOT / "runtime/ringwise/guide"
# Matches a command that a sentence mentions in backticks.
MENTIONED = re.compile(r"`((?:balancer|dht|faas|loadgen|scheduler|waves) [a-z]+)( [^`]*)?`")
GENERATED = re.compile(r"<!-- written by scripts/bench: begin.*?: end -->|^```.*?^```$", re.MULTILINE | re.DOTALL)
# Matches the usual wordings of a measured result: a ratio, a cost, or a rate that a server is said to achieve.
MEASURED = re.compile(
    r"\d times (as (fast|slow|quick)|faster|slower)|ratio (of )?\d+\.\d|\d (\w+ ){0,3}per CPU-second"
    r"|(reach|answer|serve|run|get|handle)e?s? (about )?\d[\d,.]* (\w+ ){0,2}per second"
)
# The list of subcommands in the output of `--help`.
SUBCOMMANDS = re.compile(r"^Commands:\n((?: .*\n)+)", re.MULTILINE)


@functools.cache
def manual(command: str) -> str:
    """Returns the `--help` output of a command, or an empty string if the command does not exist."""
    words = [str(PROGRAMS / command.split()[0]), *command.split()[1:], "--help"]
    return subprocess.run(words, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX).stdout


def innermost_command(command: str, arguments: str) -> str:
    """Appends the arguments that are nested subcommands. For example, `dht cluster` becomes `dht cluster status`."""
    for word in arguments.split():
        listed = SUBCOMMANDS.search(manual(command))
        if listed and word in re.findall(r"^  (\S+)", listed[1], re.MULTILINE):
            command += f" {word}"
    return command


def mentions(text: str) -> Iterator[str]:
    """Checks the commands that sentences mention, without running them. Yields errors for unknown names or options."""
    for command, options in MENTIONED.findall(text):
        known = manual(command) + manual(innermost_command(command, options))
        missing = [each for each in re.findall(r" (--[a-z-]+)", options) if each not in known]
        if missing or not manual(command):
            yield f"`{command}{options}`: there is no {' '.join(missing) or command}"


def stale_copies(text: str) -> Iterator[str]:
    """Yields an error for each code block that is marked as a copy of a file but differs from that file.

    Tests compile those files, so a copy that matches its file is known to compile.
    """
    for file, shown in document.COPY.findall(text):
        if not (ROOT / file).is_file() or (ROOT / file).read_text() != shown:
            yield f"its copy of {file} differs from that file: paste the file in again"


def typed_figures(text: str) -> Iterator[str]:
    """Yields an error for each measured figure outside a generated block, because no new recording would update it."""
    for figure in MEASURED.finditer(" ".join(GENERATED.sub("", text).split())):
        yield f"`{figure[0]}` looks like a measured figure: record it with scripts/bench, and link to its table"


def test_only_typed_figures_are_found():
    claim = "It answers 25,900 requests\nper second, and is 1.3 times as fast."
    assert len([*typed_figures(claim)]) == 2
    assert not [
        *typed_figures(f"<!-- written by scripts/bench: begin -->{claim}<!-- written by scripts/bench: end -->")
    ]


@pytest.mark.parametrize("page", shell.pages())
def test_links_copies_and_mentions_are_up_to_date(page):
    text = (ROOT / page).read_text()
    failures = [*mentions(text), *stale_copies(text), *typed_figures(text), *links.broken(ROOT / page)]
    reasons = [block["reason"] for block in document.BLOCK.finditer(text) if block["reason"] is not None]
    failures += ["`not run` requires a reason" for reason in reasons if not reason.strip()]
    assert not failures, "\n".join(failures)


def test_links_of_pages_outside_the_manual_work_in_the_repository():
    pages = [
        page
        for pattern in ("*.md", "*/README.md", "bench-results/*.md", "runtime/*/*.md")
        for page in ROOT.glob(pattern)
    ]
    pages += GUIDE.glob("*.md")
    failures = [f"{page.relative_to(ROOT)} {failure}" for page in pages for failure in links.broken(page)]
    for page in GUIDE.glob("*.md"):
        text = page.read_text()
        failures += [f"{page.name}: {failure}" for failure in [*stale_copies(text), *typed_figures(text)]]
    assert not failures, "\n".join(failures)


def test_every_page_is_within_two_clicks_of_the_index():
    first = links.linked_pages(ROOT / "docs/README.md")
    reached = first.union(*map(links.linked_pages, first))
    assert not {page.resolve() for page in [*ROOT.glob("docs/**/*.md"), *GUIDE.glob("*.md")]} - reached


@pytest.mark.root
@pytest.mark.parametrize("page", shell.pages_with_commands())
def test_commands_print_what_the_page_shows(page):
    shell.check_commands(page)
