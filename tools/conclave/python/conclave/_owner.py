# SPDX-License-Identifier: MIT OR Apache-2.0
"""The default owner of a lock, for deadlock detection."""

import asyncio
import os
import threading
from contextvars import ContextVar

# Marks an owner that may have passed a lock on, so that its wait for that lock is no deadlock.
_PASSES_ON = 0xC0C1 << 48

# The process, the task or thread, and its owner. A copy of a context can belong to another.
_known: ContextVar[tuple[int, int, int]] = ContextVar("conclave.owner", default=(0, 0, 0))


def current() -> int:
    """One number for each task, thread or greenlet, and for each call of `asyncio.to_thread`."""
    loop = asyncio._get_running_loop()
    task = asyncio.current_task(loop) if loop else None
    pid, caller = os.getpid(), id(task) if task else threading.get_ident()
    known = _known.get()
    if known[:2] == (pid, caller):
        return known[2]
    owner = _PASSES_ON | int.from_bytes(os.urandom(6), "little")
    # The threads of the default executor lock on behalf of many tasks.
    if task or not threading.current_thread().name.startswith("asyncio_"):
        _known.set((pid, caller, owner))
    return owner
