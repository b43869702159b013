"""Tests that the errors on macOS and Windows name the Docker command."""

import os
import subprocess

import pytest
from support.installs import INSTALL_SECONDS_MAX
from support.programs import ROOT

pytestmark = pytest.mark.extended

COMMAND = "docker build --target dht --tag ringwise-dht ."


def run(*words, status=0, **variables):
    options = {"cwd": ROOT, "env": os.environ | variables, "timeout": INSTALL_SECONDS_MAX}
    done = subprocess.run(words, check=False, capture_output=True, text=True, **options)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def test_the_demo_names_the_docker_command(tmp_path):
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    assert COMMAND in run("scripts/demo", status=2, PATH=f"{tmp_path}:{os.environ['PATH']}")


def test_the_build_script_names_the_docker_command(tmp_path):
    run("rustc", "--edition=2024", "-o", tmp_path / "script", "runtime/reactor/build.rs")
    assert "cargo::error" not in run(tmp_path / "script", CARGO_CFG_TARGET_OS="linux")
    for system in ("macos", "windows"):
        assert COMMAND in run(tmp_path / "script", CARGO_CFG_TARGET_OS=system).partition("cargo::error=")[2]


@pytest.mark.parametrize("target", ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"])
def test_no_crate_for_io_uring_is_compiled_before_the_build_script(target):
    tree = run("cargo", "tree", "--locked", "--edges=normal,build", "--prefix=none", "--target", target)
    crates = {line.partition(" ")[0] for line in tree.splitlines()}
    assert "ringwise-reactor" in crates and not crates & {"glommio-ng", "io-uring"}
