"""The programs load all the data and backups of each release."""

import base64
import json
import pathlib
import tempfile

import dill
import pytest

from stored_data.archives import ARCHIVES
from stored_data.local_paths import local_paths
from stored_data.programs import run

RECORDED = sorted(pathlib.Path(__file__).parent.glob("*/*.tar.xz"))


def title(archive):
    return f"{archive.parent.name}-{archive.name.removesuffix('.tar.xz')}"


@pytest.mark.parametrize("archive", RECORDED, ids=title)
def test_recorded_data_opens_whole(archive):
    name = archive.name.removesuffix(".tar.xz")
    _, read = ARCHIVES[name]
    with tempfile.TemporaryDirectory() as where:
        run("tar", "--no-same-owner", "-C", where, "-xJf", archive)
        assert read(pathlib.Path(where), json.loads(archive.with_name(f"{name}.json").read_text())) == []


def test_every_kind_of_archive_is_recorded():
    assert {archive.name.removesuffix(".tar.xz") for archive in RECORDED} == set(ARCHIVES)


@pytest.mark.parametrize("encode", [bytes, base64.b64encode, base64.encodebytes])
def test_the_writer_finds_a_path_in_pickled_code(encode):
    for file, is_local in [(__file__, True), ("/var/lib/write.py", True), ("triple.py", False)]:
        content = b"payload" + encode(dill.dumps(compile("3 * x", file, "eval")))
        assert bool(local_paths(content)) == is_local, file
