"""The programs still load all the data and backups of each release, and still accept its options."""

import base64
import functools
import json
import pathlib
import re
import subprocess
import tempfile

import dill
import pytest
from support.programs import PROGRAMS

from released.archives import ARCHIVES
from released.local_paths import local_paths
from released.programs import recorded, run, title


# These include the archives of formats that have changed between releases.
@pytest.mark.parametrize("archive", recorded("*.tar.xz"), ids=title)
def test_recorded_data_opens_whole(archive):
    name = archive.name.removesuffix(".tar.xz")
    _, read = ARCHIVES[name]
    with tempfile.TemporaryDirectory() as where:
        run("tar", "--no-same-owner", "-C", where, "-xJf", archive)
        assert read(pathlib.Path(where), json.loads(archive.with_name(f"{name}.json").read_text())) == []


def test_every_kind_of_archive_is_recorded():
    assert {archive.name.removesuffix(".tar.xz") for archive in recorded("*.tar.xz")} == set(ARCHIVES)


@pytest.mark.parametrize("encode", [bytes, base64.b64encode, base64.encodebytes])
def test_the_writer_finds_a_path_in_pickled_code(encode):
    for file, is_local in [(__file__, True), ("/var/lib/write.py", True), ("triple.py", False)]:
        content = b"payload" + encode(dill.dumps(compile("3 * x", file, "eval")))
        assert bool(local_paths(content)) == is_local, file


@functools.cache
def is_refused(program, subcommand, flag):
    """Returns whether a program refuses an option. Most options are in several releases, so the result is cached."""
    # The unknown option is passed twice, because `flag` might consume the first copy as its value.
    words = [PROGRAMS / program, *subcommand.split(), flag, "--surely-no-option", "--surely-no-option"]
    errors = subprocess.run(words, check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL).stderr
    return bool(re.search(rf"unexpected argument '{flag}'|unrecognized subcommand", errors))


@pytest.mark.parametrize("file", recorded("options.json"), ids=title)
def test_recorded_options_are_accepted(file):
    refused = [
        f"{program} {subcommand} {flag}"
        for program, subcommands in json.loads(file.read_text()).items()
        for subcommand, flags in subcommands.items()
        for flag in flags
        if is_refused(program, subcommand, flag)
    ]
    assert refused == []
