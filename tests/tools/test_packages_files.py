"""Tests that the wheel contains its licences, and that the `faas` package contains its AppArmor profile."""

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


def test_the_apparmor_profile_names_the_installed_program(tmp_path):
    run("scripts/packages/files", PROGRAMS, "faas", tmp_path)
    profile = (tmp_path / "usr/share/ringwise/apparmor/ringwise-faas").read_text()
    [program] = [line.split()[2] for line in profile.splitlines() if line.startswith("profile ")]
    assert pathlib.Path(f"{tmp_path}{program}").is_file()
