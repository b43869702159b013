"""Finds paths of this machine in recorded data, such as the source file that a pickled function names."""

import base64
import os
import pathlib
import re
import sys
import tempfile

from support.programs import PROGRAMS, ROOT

LOCAL_DIRECTORIES = {ROOT, PROGRAMS, pathlib.Path.home(), tempfile.gettempdir(), sys.prefix, sys.base_prefix}
# These are the same on every machine.
SYSTEM_DIRECTORIES = {"bin", "dev", "etc", "proc", "usr"}


def decodings(content):
    """Yields `content`, and the decoded form of everything in it that may be base64."""
    yield content
    for text in re.findall(rb"[A-Za-z0-9+/]{16,}", re.sub(rb"\n|\\n", b"", content)):
        # The bytes before an encoded value may look like a part of it.
        for shifted in (text[start:] for start in range(4)):
            yield base64.b64decode(shifted[: len(shifted) // 4 * 4])


def local_paths(content):
    """Returns the paths in `content` that are within `LOCAL_DIRECTORIES`, or whose first component exists here."""
    text = b"\0".join(decodings(content)).decode("latin-1")
    found = {f"{directory}/" for directory in LOCAL_DIRECTORIES if f"{directory}/" in text}
    roots = "|".join(map(re.escape, set(os.listdir("/")) - SYSTEM_DIRECTORIES))
    # The names of an archive's members begin with a dot.
    return sorted(found | set(re.findall(rf"(?<!\0\.)/(?:{roots})/[\w./-]+", text, re.ASCII)))
