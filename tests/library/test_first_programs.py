"""The library's packages are complete, and the first programs of the README and of the guide build from them."""

from pathlib import Path

import pytest
from support.programs import ROOT

from library import first_programs


@pytest.fixture(scope="module")
def packages() -> dict[str, Path]:
    return first_programs.package_library()


def test_only_the_library_can_be_published(packages: dict[str, Path]) -> None:
    parts = ["consensus", "machine", "macros", "reactor", "sim", "state", "tls", "web", "wire"]
    assert sorted(packages) == ["ringwise", *(f"ringwise-{part}" for part in parts)]


@pytest.mark.parametrize("name", ["LICENSE-APACHE", "LICENSE-MIT"])
def test_every_package_contains_the_license(packages: dict[str, Path], name: str) -> None:
    for folder in packages.values():
        assert (folder / name).read_text() == (ROOT / name).read_text()


@pytest.mark.parametrize("page", first_programs.PAGES)
def test_first_program_builds_and_passes_its_test(packages: dict[str, Path], page: str) -> None:
    crate = first_programs.create_crate(page, packages)
    # Unlike `cargo test`, this command gets no features from the dev-dependencies.
    first_programs.cargo("build", cwd=crate)
    assert "test result: ok. 1 passed" in first_programs.cargo("test", cwd=crate)
