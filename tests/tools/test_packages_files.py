"""Tests that the wheel contains its licences, and that the `faas` package contains its AppArmor profile."""

import pathlib
import subprocess
import tempfile
import zipfile

from support.programs import DHT

TREE = pathlib.Path(__file__).resolve().parents[2]


def test_the_wheel_contains_both_licences():
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([TREE / "scripts/package", "--only", "wheel", "--to", folder], check=True)
        [wheel] = pathlib.Path(folder).glob("*.whl")
        with zipfile.ZipFile(wheel) as archive:
            found = {name.rsplit("/", 1)[1]: archive.read(name) for name in archive.namelist() if "/licenses/" in name}
    assert found == {name: (TREE / name).read_bytes() for name in ("LICENSE-APACHE", "LICENSE-MIT")}


def test_the_apparmor_profile_names_the_installed_program():
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([TREE / "scripts/packages/files", pathlib.Path(DHT).parent, "faas", folder], check=True)
        profile = pathlib.Path(folder, "usr/share/ringwise/apparmor/ringwise-faas").read_text()
        [program] = [line.split()[2] for line in profile.splitlines() if line.startswith("profile ")]
        assert pathlib.Path(folder + program).is_file()
