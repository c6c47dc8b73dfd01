# SPDX-License-Identifier: MIT OR Apache-2.0
"""Who calls: a task, a greenlet, a thread, or one job that a thread runs in a copied context."""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
import weakref
from contextvars import ContextVar

# Marks an owner that may have passed a lock on, so that its wait for that lock is no deadlock.
_PASSES_ON = 0xC0C1 << 48


def _new_owner() -> int:
    return _PASSES_ON | int.from_bytes(os.urandom(6), "little")


class _Caller:
    def __init__(self, key: tuple[int, int], is_task: bool) -> None:
        thread = threading.current_thread()
        self.key = key
        self.thread = None if is_task else threading.get_ident()
        self.reference = weakref.ref(self)
        self.may_be_pooled = not is_task and thread is not threading.main_thread()
        # The threads of the default executor lock on behalf of many tasks.
        self.owner = None if not is_task and thread.name.startswith("asyncio_") else _new_owner()


_known: ContextVar[_Caller | None] = ContextVar("conclave.caller", default=None)


def current() -> tuple[weakref.ref[_Caller], int, bool, int | None]:
    """Return the fields of `Caller` in caller.rs."""
    loop = asyncio._get_running_loop()
    task = asyncio.current_task(loop) if loop else None
    key = os.getpid(), id(task) if task else threading.get_ident()
    # A copy of a context can belong to another task, thread or process.
    if (caller := _known.get()) is None or caller.key != key:
        _known.set(caller := _Caller(key, task is not None))
    return caller.reference, caller.owner or _new_owner(), caller.may_be_pooled, caller.thread


def is_in_exit(lock: object) -> bool:
    """Whether the `__exit__` or `__aexit__` of this object is among the callers."""
    frame = inspect.currentframe()
    while frame and (frame := frame.f_back):
        code = frame.f_code
        is_exit = code.co_name in ("__exit__", "__aexit__") and code.co_argcount > 0
        if is_exit and frame.f_locals.get(code.co_varnames[0]) is lock:
            return True
    return False
