"""Installs the third-party packages of all tests in advance, so that no installation disturbs a running test.

With --benchmarks, it also builds and installs the peers of the benchmarks, which tests/tools runs.
"""

import sys

from balancer.other_proxies import CADDY
from faas import pythons
from library import first_programs
from support import installs
from support.programs import ROOT
from support.reference_servers import references

for lock in installs.TESTS.rglob("package-lock.json"):
    installs.node_modules(lock.parent)
for requirements in installs.TESTS.glob("*/requirements*.txt"):
    installs.python_with(requirements)
for version in pythons.EXTREMES:
    pythons.extreme(version)
installs.conda_program(*CADDY)
first_programs.prepare()
for reason in references()[1]:
    print(reason)
if "--benchmarks" in sys.argv:
    sys.path.append(str(ROOT / "scripts"))
    from benchmarks import tools

    for name in tools.CRATES - {"ecosystem"}:
        installs.cargo_output(ROOT / "scripts" / name)
    for package, version in tools.CONDA_VERSIONS.items():
        installs.conda_program(package, version)
    installs.python_with(tools.LIBRARIES["Celery"])
