"""Tools that read or maintain the files of a server. They change metadata, but nobody means that as a restore."""

import subprocess

from support.timeouts import WAIT_SECONDS_MAX

# Each script gets the paths of files as its arguments, and an empty directory on their file system as $TO.
TOOLS = {
    "cpio": 'printf "%s\\n" "$@" | cpio -oa > "$TO/archive"',
    "tar": 'tar --atime-preserve -cf "$TO/archive" "$@" || [ $? = 1 ]',
    "rsync": 'rsync -aR "$@" "$TO"',
    "touch -a": 'touch -a "$@"',
    "rounded times": 'for f; do touch -m -d "@$(($(stat -c %Y "$f") / 2 * 2 + 2))" "$f"; done',
    "chown": 'chown --reference="$TO" "$@"',
    "hard links": 'cp -l --parents "$@" "$TO"',
}
REFLINK_TOOLS = {
    "reflinks": 'cp --reflink=always --parents "$@" "$TO"',
    "deduplication": """cp --reflink=never --parents "$@" "$TO"
        for f; do [ ! -s "$TO/$f" ] || xfs_io -c "dedupe $TO/$f 0 0 $(stat -c %s "$TO/$f")" "$f"; done""",
}
TOOLS_BY_FILE_SYSTEM = {
    "tmpfs": TOOLS,
    "xfs": TOOLS | REFLINK_TOOLS | {"defragmentation": 'xfs_fsr "$@"'},
    "btrfs": TOOLS | REFLINK_TOOLS | {"defragmentation": 'btrfs filesystem defragment -f -czstd "$@"'},
}
# These tools replace each file with another one that has the same contents.
REPLACING_TOOLS = {
    "gzip and gunzip": 'for f; do gzip -f "$f" && gunzip "$f.gz"; done',
    "links to the backup": 'cp --parents "$@" "$TO" && for f; do ln -f "$TO/$f" "$f"; done',
}


def run_tool(script, volume, to, names):
    """Runs a script of this module on those files of `volume`."""
    to.mkdir()
    command = ["env", f"TO={to}", "sh", "-ec", script, "sh", *names]
    done = subprocess.run(command, cwd=volume.path, capture_output=True, check=False, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 0, done.stderr
