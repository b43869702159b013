"""Seccomp filters that imitate old kernels and sandboxes. Pass one as the `preexec_fn` of a process."""

import errno
import platform
import socket

from support.without_io_uring import AtLeast, refuse


def number(x86_64: int, aarch64: int) -> int:
    return {"x86_64": x86_64, "aarch64": aarch64}[platform.machine()]


LISTEN, SETSOCKOPT, GETSOCKOPT = number(50, 201), number(54, 208), number(55, 209)
FDATASYNC, PREADV2, PWRITEV2 = number(75, 83), number(327, 286), number(328, 287)
MADVISE, PRCTL, WAITID, TIMERFD_SETTIME = number(28, 233), number(157, 167), number(247, 95), number(286, 86)
SIGNALFD4 = number(289, 74)
CLONE3, FACCESSAT2 = 435, 439

# Every system call that was added after Linux 4.18 has at least this number.
NEWER_CALLS = AtLeast(424)


def linux_4_18() -> None:
    refuse(NEWER_CALLS, errno.ENOSYS)
    refuse(MADVISE, errno.EINVAL, {2: AtLeast(20)})
    refuse(PRCTL, errno.EINVAL, {0: AtLeast(54)})
    refuse(WAITID, errno.EINVAL, {0: AtLeast(3)})
    for call in PREADV2, PWRITEV2:
        refuse(call, errno.EOPNOTSUPP, {5: AtLeast(0x20)})
    for call in SETSOCKOPT, GETSOCKOPT:
        refuse(call, errno.ENOPROTOOPT, {1: socket.SOL_SOCKET, 2: AtLeast(61)})
        refuse(call, errno.ENOPROTOOPT, {1: socket.IPPROTO_TCP, 2: AtLeast(37)})


def strict_sandbox() -> None:
    """Answers newer calls with EPERM, as old container profiles do, and also refuses flags that gVisor lacks."""
    refuse(NEWER_CALLS, errno.EPERM)
    # The C library falls back from these calls only after ENOSYS.
    for call in CLONE3, FACCESSAT2:
        refuse(call, errno.ENOSYS)
    for call in PREADV2, PWRITEV2:
        refuse(call, errno.EOPNOTSUPP)
    refuse(PRCTL, errno.EINVAL, {0: 36})  # PR_SET_CHILD_SUBREAPER
    refuse(TIMERFD_SETTIME, errno.EINVAL, {1: AtLeast(2)})  # TFD_TIMER_CANCEL_ON_SET
    refuse(GETSOCKOPT, errno.ENOPROTOOPT, {1: socket.SOL_SOCKET, 2: 57})  # SO_COOKIE
    refuse(SETSOCKOPT, errno.ENOPROTOOPT, {1: socket.IPPROTO_TCP, 2: socket.TCP_NOTSENT_LOWAT})
