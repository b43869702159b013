#!/bin/sh
# Pickles one function by value with several Pythons: make.sh PYTHON... (each needs dill). The output is checked in, so
# that a worker's handling of another Python's pickles can be tested on a machine with only one Python.
here=$(dirname "$0")
for python in "$@"; do
    version=$("$python" -c 'import sys; print("%d.%d" % sys.version_info[:2])')
    "$python" - > "$here/dill-$version.pickle" <<'END'
import dill, sys
text = "def example(n):\n    total = sum(range(n))\n    return total + len('abcdefg')\n"
names = {"__name__": "__main__"}
exec(text, names)
sys.stdout.buffer.write(dill.dumps(names["example"], protocol=4, recurse=True))
END
done
