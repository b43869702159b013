"""Installs the third-party packages of all tests in advance, so that no installation disturbs a running test.

With --extended, it installs those of the extended tests as well.
"""

import sys

from support import installs
from support.programs import ROOT
from support.reference_servers import references

for lock in installs.TESTS.rglob("package-lock.json"):
    installs.node_modules(lock.parent)
for requirements in installs.TESTS.glob("*/requirements*.txt"):
    installs.python_with(requirements)
installs.cargo_output(installs.TESTS / "dht/redis_rs")
for reason in references()[1]:
    print(reason)
if "--extended" in sys.argv:
    sys.path.append(str(ROOT / "scripts"))
    from benchmarks import tools

    for name in tools.CRATES:
        installs.cargo_output(ROOT / "scripts" / name)
    for package, version in tools.CONDA_VERSIONS.items():
        installs.conda_program(package, version)
    installs.python_with(tools.LIBRARIES["Celery"])
