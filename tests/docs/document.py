"""Extracts the commands and their expected output from a Markdown page.

In an `sh` code block, every line is a command. In any other block, only the lines that start with `$ ` are commands.

A page can also define files. If the first line of a block is a comment with a file name, the block is the content of
that file. Likewise, the output shown for `$ cat FILE` is the content of FILE.

A block is skipped if `<!-- not run: REASON -->` precedes it. The marker `<!-- copy of PATH -->` declares that the next
block is a copy of the file at PATH in the repository.
"""

from __future__ import annotations

import dataclasses
import re
import subprocess

from support.timeouts import WAIT_SECONDS_MAX

BLOCK = re.compile(r"^(?:<!-- not run:(?P<reason>.*)-->\n)?```(?P<kind>\w*).*\n(?P<text>(?s:.*?))^```$", re.MULTILINE)
SCRIPT = re.compile(r"^```sh\n(?P<text>(?s:.*?))^```$(?:\n\n```text\n(?P<shown>(?s:.*?))^```$)?", re.MULTILINE)
FILE = re.compile(r"(?:#|//) ([\w-][\w./-]*\.\w+)$")
COPY = re.compile(r"^<!-- copy of (\S+) -->\n```.*\n((?s:.*?))^```$", re.MULTILINE)
# A comment is separated from its command by at least two spaces.
COMMENT = re.compile(r" {2,}# .*$")
SHOWN_FILE = re.compile(r"cat ([\w-][\w./-]*)$")
# When actual output is compared with the page, a plain number must match exactly. Other words with digits, such as
# times or names, may differ.
NUMBER = re.compile(r"\W*\d+\W*$")
WITH_DIGIT = re.compile(r"\w*\d\w*")


@dataclasses.dataclass
class Command:
    line: int
    text: str
    shown: list[str] = dataclasses.field(default_factory=list)

    def without_comment(self) -> str:
        return COMMENT.sub("", self.text)


@dataclasses.dataclass
class Page:
    commands: list[Command] = dataclasses.field(default_factory=list)
    files: dict[str, str] = dataclasses.field(default_factory=dict)


def read(text: str) -> Page:
    page = Page()
    for block in BLOCK.finditer(text):
        first = text.count("\n", 0, block.start("text")) + 1
        lines = block["text"].splitlines()
        if block["reason"] is not None:
            continue
        if lines and (file := FILE.match(lines[0])):
            page.files[file[1]] = block["text"]
        else:
            found = commands(first, lines, block["kind"] == "sh")
            page.commands += found
            page.files.update(shown_files(found))
    return page


def read_as_pasted(text: str) -> Page:
    """Reads a page whose `sh` blocks are pasted whole. A `text` block directly after such a block shows its output.

    Each block becomes one command, so nothing waits between its lines. The first line that fails ends the shell.
    """
    page = Page([Command(0, "set -e")])
    for block in SCRIPT.finditer(text):
        first = text.count("\n", 0, block.start("text")) + 1
        page.commands.append(Command(first, block["text"], (block["shown"] or "").splitlines()))
    return page


def has_commands(text: str) -> bool:
    """Returns whether `read` would find a command. Unlike `read`, this function starts no process."""
    blocks = (block for block in BLOCK.finditer(text) if block["reason"] is None)
    scripts = (block for block in blocks if not FILE.match(block["text"].partition("\n")[0]))
    return any(block["kind"] == "sh" or "\n$ " in "\n" + block["text"] for block in scripts)


def commands(first: int, lines: list[str], all_are: bool) -> list[Command]:
    found: list[Command] = []
    for number, line in enumerate(lines, first):
        if found and is_open(found[-1].text):
            found[-1].text += "\n" + line.removeprefix("> ")
        elif line.startswith("$ ") or (all_are and line.strip()):
            found.append(Command(number, line.removeprefix("$ ")))
        elif found and line.strip():
            found[-1].shown.append(line)
    return found


def is_open(text: str) -> bool:
    """Returns whether the shell would wait for another line, as it does in an open quote, loop or here-document."""
    if text.endswith("\\"):
        return True
    checked = subprocess.run(
        ["bash", "-n", "-c", text], check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX
    )
    return (
        "unexpected end of file" in checked.stderr
        or "unexpected EOF" in checked.stderr
        or "end-of-file" in checked.stderr
    )


def shown_files(found: list[Command]) -> dict[str, str]:
    named = ((SHOWN_FILE.match(command.text), command.shown) for command in found)
    return {name[1]: "\n".join(shown) + "\n" for name, shown in named if name and shown}


def matches(shown: str, printed: str) -> bool:
    """Returns whether the actual line `printed` starts with the line `shown` on the page.

    Only the start is compared, because log output can follow on the same line if the output has no trailing newline.
    """
    return re.match(r"\s+".join(map(pattern, shown.split())) + r"(?:(?<!\w)|(?!\w))", printed.strip()) is not None


def pattern(word: str) -> str:
    def other_digits(part: str) -> str:
        if NUMBER.match(word):
            return re.escape(part)
        return r"\w+".join(re.escape(rest) for rest in WITH_DIGIT.split(part))

    return ".*".join(map(other_digits, word.split("…")))
