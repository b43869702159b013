"""Runs a command under a seccomp filter that refuses io_uring, as the default profile of Docker does.

Usage: python3 -P tests/support/without_io_uring.py COMMAND [ARGUMENT...]
"""

import ctypes
import errno
import os
import signal
import struct
import sys
from dataclasses import dataclass

# This environment variable is set for the command.
IS_ACTIVE = "TESTS_WITHOUT_IO_URING"

# These system calls have the same numbers on x86-64 and aarch64.
IO_URING_SETUP = 425
EPOLL_PWAIT2 = 441

PR_SET_SECCOMP = 22
PR_SET_NO_NEW_PRIVS = 38
SECCOMP_MODE_FILTER = 2
BPF_LOAD_WORD = 0x20
BPF_JUMP_IF_EQUAL = 0x15
BPF_JUMP_IF_AT_LEAST = 0x35
BPF_RETURN = 0x06
RETURN_ERRNO = 0x0005_0000
RETURN_ALLOW = 0x7FFF_0000


@dataclass
class AtLeast:
    number: int


def refuse(call: int | AtLeast, error: int, arguments: dict[int, int | AtLeast] | None = None) -> None:
    """Makes a system call fail in this process and its descendants.

    `arguments` restricts that to the calls whose arguments at the given positions match in their lower 32 bits.
    """
    conditions = {0: call} | {16 + 8 * position: value for position, value in (arguments or {}).items()}
    instructions = [(BPF_RETURN, 0, 0, RETURN_ERRNO | error), (BPF_RETURN, 0, 0, RETURN_ALLOW)]
    for offset, value in conditions.items():
        jump, number = (
            (BPF_JUMP_IF_AT_LEAST, value.number) if isinstance(value, AtLeast) else (BPF_JUMP_IF_EQUAL, value)
        )
        instructions[:0] = [(BPF_LOAD_WORD, 0, 0, offset), (jump, 0, len(instructions) - 1, number)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    # Root needs no PR_SET_NO_NEW_PRIVS, which would break setgid programs such as crontab.
    if libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0) == 0:
        return
    if libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter")


if __name__ == "__main__":
    refuse(IO_URING_SETUP, errno.EPERM)
    os.environ.pop("RINGWISE_IO", None)
    os.environ[IS_ACTIVE] = "1"
    # Python ignores these signals, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])
