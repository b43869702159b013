"""Generates the pages of options from each program's `manual` subcommand, and prints shared options only once."""

import dataclasses
import functools
import re
import subprocess

from support.programs import PROGRAMS
from support.timeouts import WAIT_SECONDS_MAX

NAMES = ["dht", "balancer", "faas", "scheduler", "waves", "loadgen"]
COMMON_PAGE = "options"
PAGES = [COMMON_PAGE, *(f"{program}-options" for program in NAMES)]
HEADER = "| option | default | meaning |\n|---|---|---|\n"
# Each group has the options that its example commands share, except those of earlier groups. Every command that takes
# all options of a group links to the group instead of listing them.
GROUPS = {
    "Programs that serve": ["dht serve", "balancer serve", "faas serve", "scheduler up", "waves up"],
    "Outgoing TLS connections": ["dht serve", "dht export", "scheduler list"],
    "Links between nodes": ["dht serve", "scheduler node"],
    "Checks of a machine": ["dht doctor", "balancer doctor", "waves doctor"],
    "Commands for a cluster": ["dht cluster status", "dht cluster drain"],
    "Commands for a running balancer": ["balancer deploy", "balancer reload", "balancer status"],
    "Services": ["faas serve", "faas dispatcher"],
    "Commands for schedules": ["faas schedules list", "faas schedules set"],
    "Nodes": ["scheduler serve", "scheduler cron", "scheduler up", "scheduler node"],
    "Commands for a running scheduler": ["scheduler status", "scheduler logs", "scheduler backup"],
}


@dataclasses.dataclass
class Group:
    title: str
    page: str
    rows: list[str]

    def text(self) -> str:
        return f"## {self.title}\n\n{HEADER}{''.join(self.rows)}"

    def link(self, from_page: str) -> str:
        file = "" if from_page == self.page else f"{self.page}.md"
        return f"[{self.title[0].lower()}{self.title[1:]}]({file}#{self.title.lower().replace(' ', '-')})"


@functools.cache
def sections() -> dict[str, str]:
    """Returns the Markdown for each program and subcommand, by its title."""
    manuals = [
        subprocess.check_output([PROGRAMS / program, "manual"], text=True, timeout=WAIT_SECONDS_MAX)
        for program in NAMES
    ]
    found = re.split(r"^(?=##)", "\n".join(manuals), flags=re.MULTILINE)[1:]
    return {section.splitlines()[0].strip("# "): section for section in found}


def rows(command: str) -> list[str]:
    return [line for line in sections()[command].splitlines(keepends=True) if line.startswith("| `-")]


def page_of(command: str) -> str:
    return f"{command.split()[0]}-options"


@functools.cache
def groups() -> list[Group]:
    found: list[Group] = []
    for title, commands in GROUPS.items():
        earlier = {row for group in found for row in group.rows}
        shared = [row for row in rows(commands[0]) if all(row in rows(each) for each in commands)]
        own = [row for row in shared if row not in earlier]
        assert own, f"the commands of the group {title!r} share no options"
        pages = {page_of(command) for command in commands}
        found.append(Group(title, pages.pop() if len(pages) == 1 else COMMON_PAGE, own))
    return found


def section_text(command: str) -> str:
    """Returns the section of a command, in which links replace the options of groups."""
    taken = [group for group in groups() if set(group.rows) <= set(rows(command))]
    shared = {row for group in taken for row in group.rows}
    lines = sections()[command].splitlines(keepends=True)
    text = "".join(line for line in lines if line not in shared).rstrip("\n") + "\n"
    if taken:
        *others, last = (group.link(page_of(command)) for group in taken)
        listed = f"{', '.join(others)} and {last}" if others else last
        sentence = f"It takes the options for {listed}.\n"
        text = text.replace(HEADER, f"{sentence}\n{HEADER}" if f"{HEADER}|" in text else sentence)
    # The page's title already names the program, so its subcommands move up by one level.
    return text.removeprefix("#") if " " in command else text.partition("\n\n")[2]


def page_text(page: str) -> str:
    commands = [section_text(command) for command in sections() if page_of(command) == page]
    return "\n".join([*commands, *(group.text() for group in groups() if group.page == page)])
