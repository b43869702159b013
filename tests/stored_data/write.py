"""Records the stored data of a release, with the facts that each archive must contain.

    PYTHONPATH=tests python3 -m stored_data.write OUT_DIR [NAME ...]

NAME selects archives, such as `dht-log`; the default is everything. RINGWISE_PROGRAMS holds the programs of the release,
and its examples in `examples`. `test_archives.py` reads the folders with later programs.
"""

import json
import lzma
import pathlib
import subprocess
import sys
import tempfile

from stored_data.archives import ARCHIVES
from stored_data.local_paths import local_paths
from stored_data.programs import run

OUT = pathlib.Path(sys.argv[1]).absolute()


def archive(name):
    write, _ = ARCHIVES[name]
    with tempfile.TemporaryDirectory() as folder:
        facts = json.dumps(write(pathlib.Path(folder)), indent=1, ensure_ascii=False) + "\n"
        # Logs are preallocated with zeros. As sparse files, they are much quicker to pack and unpack.
        run("find", folder, "-type", "f", "-size", "+1M", "-exec", "fallocate", "--dig-holes", "{}", ";")
        content = subprocess.check_output(["tar", "-S", "-C", folder, "-c", "."])
    if paths := local_paths(content + facts.encode()):
        sys.exit(f"{name} was not recorded, because it contains paths of this machine: {', '.join(paths)}")
    (OUT / f"{name}.tar.xz").write_bytes(lzma.compress(content))
    (OUT / f"{name}.json").write_text(facts)


OUT.mkdir(exist_ok=True)
for name in sys.argv[2:] or ARCHIVES:
    archive(name)
