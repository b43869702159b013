"""Finds the files that a task leaves in the slot's working directory, which nobody can fetch."""

from __future__ import annotations

import os
import re

from .data import OUT
from .resources import Resources

# The working directory is also the home directory. Hidden caches, the downloads of these libraries, the names that
# `tempfile` generates, and SQLite's journals are not results.
DOWNLOADS = "(gensim|seaborn)-data|(mne|nilearn|nltk|scikit_learn)_data|stanza_resources|tensorflow_datasets"
SCRATCH = re.compile(rf"\.|({DOWNLOADS})$|tmp[a-z0-9_]{{8}}|__pycache__|.*-(wal|shm|journal)$")
NAMES_MAX = 5  # An error lists at most this many names.
REPORTED_MAX = 1000  # Once a process keeps more entries than this, it stops listing its directory after each task.
ADVICE = "return their contents, write to an absolute path that the worker shares (--mount), or use $TMPDIR"


def has_files(path: str) -> bool:
    return os.path.isfile(path) or not os.path.islink(path) and any(files for _, _, files in os.walk(path))


class DiscardedFiles:
    def __init__(self, place: str) -> None:
        self.place = place
        self.reported = {OUT}  # A process with an initializer keeps its files, and reports each only once.

    def take_problem(self, resources: Resources) -> str:
        """Returns an error message that names the new files, or ""."""
        try:
            # `State` sets the directory's modification time to zero, and a new entry changes it.
            if len(self.reported) > REPORTED_MAX or not os.stat(self.place).st_mtime_ns:
                return ""
            entries = set(os.listdir(self.place)) - self.reported
        except OSError:
            return ""
        if not resources.is_private:
            # Imports have created these files, and later tasks still find them.
            entries = {name for name in entries if os.path.join(self.place, name) not in resources.files}
        scratch = set(filter(SCRATCH.match, entries))
        names = sorted(name for name in entries - scratch if has_files(os.path.join(self.place, name)))
        if resources.is_private:
            self.reported.update(scratch, names)
        if not names:
            return ""
        listed = ", ".join(map(repr, names[:NAMES_MAX])) + ", ..." * (len(names) > NAMES_MAX)
        return f"the function left files in its working directory, which are discarded ({listed}): {ADVICE}"
