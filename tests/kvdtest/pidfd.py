"""File descriptors for processes. Python builds that target old systems lack os.pidfd_open, so this calls glibc."""

import ctypes
import os

LIBC = ctypes.CDLL(None, use_errno=True)


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def pidfd_open(pid):
    return checked(LIBC.pidfd_open(pid, 0))


def pidfd_send_signal(pidfd, number):
    checked(LIBC.pidfd_send_signal(pidfd, int(number), None, 0))
