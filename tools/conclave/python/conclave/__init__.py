# SPDX-License-Identifier: MIT OR Apache-2.0
"""Cluster locks, fencing tokens, leader election and barriers.

Timeouts are in seconds, and None waits indefinitely.
"""

import atexit
import os
import sys
import threading

from . import _waits
from .conclave import (
    Barrier,
    BarrierBroken,
    Deadlock,
    Disconnected,
    Election,
    Error,
    Forked,
    Guard,
    InvalidArgument,
    Leader,
    Leadership,
    Lock,
    LockLost,
    Lockspace,
    Misuse,
    Mode,
    NoDaemon,
    NoLockspace,
    NoQuorum,
    NoToken,
    PermissionDenied,
    Timeout,
    WouldBlock,
    _disown_locks,
    _note_crash,
)

__all__ = [
    "Barrier", "BarrierBroken", "Deadlock", "Disconnected", "Election", "Error", "Forked", "Guard",
    "InvalidArgument", "Leader", "Leadership", "Lock", "LockLost", "Lockspace", "Misuse", "Mode",
    "NoDaemon", "NoLockspace", "NoQuorum", "NoToken", "PermissionDenied", "Timeout", "WouldBlock",
]


def _at_exit() -> None:
    # The interpreter sets last_value when it prints an uncaught exception.
    if hasattr(sys, "last_value") and not hasattr(sys, "ps1"):
        _note_crash(is_thread=False)


def _on_thread_exception(arguments: threading.ExceptHookArgs) -> None:
    if arguments.exc_type is not SystemExit:
        _note_crash(is_thread=True)
    _next_hook(arguments)


_waits.make_coroutines(Barrier, Election, Guard, Leadership, Lock, Lockspace)
# Lock compares its methods with these, to see whether a subclass or a patch has replaced one.
_LOCK_METHODS = dict(vars(Lock))
_next_hook, threading.excepthook = threading.excepthook, _on_thread_exception
atexit.register(_at_exit)
os.register_at_fork(after_in_child=_disown_locks)
