"""Tests the licences in the wheel and the packages, and the AppArmor profile of `faas`."""

import pathlib
import subprocess
import zipfile

import pytest
from support.installs import INSTALL_SECONDS_MAX
from support.programs import PROGRAMS, ROOT

pytestmark = pytest.mark.extended


def run(script, *words):
    subprocess.run([ROOT / script, *words], check=True, timeout=INSTALL_SECONDS_MAX)


def test_the_wheel_contains_both_licences(tmp_path):
    run("scripts/package", "--only", "wheel", "--to", tmp_path)
    [wheel] = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        found = {name.rsplit("/", 1)[1]: archive.read(name) for name in archive.namelist() if "/licenses/" in name}
    assert found == {name: (ROOT / name).read_bytes() for name in ("LICENSE-APACHE", "LICENSE-MIT")}


@pytest.mark.parametrize(
    "program, linked, absent",
    [
        ("dht", ["Lua.org, PUC-Rio", "c_src/mimalloc/", "aws-lc/LICENSE", "Mozilla Public License"], "zstd-sys"),
        ("balancer", ["zstd/LICENSE", "Meta Platforms", "======== brotli "], "lua-src"),
    ],
)
def test_a_package_has_the_licences_of_the_code_that_it_links(tmp_path, program, linked, absent):
    run("scripts/packages/files", PROGRAMS, program, tmp_path)
    folder = tmp_path / f"usr/share/doc/ringwise-{program}"
    text = (folder / "LICENSE-CRATES").read_text()
    assert [words for words in linked if words not in text] == []
    assert f"======== {absent} " not in text
    assert (folder / "LICENSE-MIT").read_bytes() == (ROOT / "LICENSE-MIT").read_bytes()


def test_the_apparmor_profile_names_the_installed_program(tmp_path):
    run("scripts/packages/files", PROGRAMS, "faas", tmp_path)
    profile = (tmp_path / "usr/share/ringwise/apparmor/ringwise-faas").read_text()
    [program] = [line.split()[2] for line in profile.splitlines() if line.startswith("profile ")]
    assert pathlib.Path(f"{tmp_path}{program}").is_file()
