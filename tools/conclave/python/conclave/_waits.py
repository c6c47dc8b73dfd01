# SPDX-License-Identifier: MIT OR Apache-2.0
"""Pauses a task or a greenlet until a call of the native module can make progress.

The native module owns the request, and withdraws it if anything here raises.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import weakref
from collections.abc import Awaitable, Iterator
from typing import Protocol, TypeVar

_T = TypeVar("_T")

# The seconds between two looks for what no descriptor reports, such as a removed lockspace.
_RECHECK = 0.25


class _Waiter(Protocol):
    def has_rung(self) -> bool: ...
    def recheck(self) -> bool: ...


class _Readers:
    """The tasks of one event loop that wait for descriptors. Several can wait for the same one."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiters: dict[int, dict[asyncio.Future[None], _Waiter]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, fd: int, is_doorbell: bool, future: asyncio.Future[None], who: _Waiter) -> None:
        self._timer = self._timer or self._loop.call_later(_RECHECK, self._recheck)
        if not self._waiters.get(fd):
            self._loop.add_reader(fd, self._on_readable, fd, is_doorbell)
        self._waiters.setdefault(fd, {})[future] = who

    def remove(self, fd: int, future: asyncio.Future[None]) -> None:
        waiters = self._waiters.get(fd, {})
        waiters.pop(future, None)
        if not waiters and self._waiters.pop(fd, None) is not None:
            self._loop.remove_reader(fd)

    def _on_readable(self, fd: int, is_doorbell: bool) -> None:
        if is_doorbell:
            with contextlib.suppress(BlockingIOError):
                os.read(fd, 65536)
        if not self._waiters.get(fd):
            self._loop.remove_reader(fd)
        for future, waiter in list(self._waiters.get(fd, {}).items()):
            if waiter.has_rung():
                _resume(future)
                self.remove(fd, future)

    def _recheck(self) -> None:
        self._timer = None
        if self._waiters:
            self._timer = self._loop.call_later(_RECHECK, self._recheck)
        for fd, waiters in list(self._waiters.items()):
            for future in [future for future, waiter in list(waiters.items()) if waiter.recheck()]:
                _resume(future)
                self.remove(fd, future)


# By the id of the event loop, which keeps the object alive for as long as a task waits.
_readers: weakref.WeakValueDictionary[int, _Readers] = weakref.WeakValueDictionary()


def _resume(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def pause_task(
    waiter: _Waiter, fd: int | None, is_doorbell: bool, seconds: float | None
) -> Iterator[object]:
    """Yield the future that ends the pause. The caller then closes the generator."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[None] = loop.create_future()
    with contextlib.ExitStack() as stack:
        if seconds is not None:
            stack.callback(loop.call_later(seconds, _resume, future).cancel)
        if fd is not None:
            readers = _readers.get(id(loop)) or _readers.setdefault(id(loop), _Readers(loop))
            stack.callback(readers.remove, fd, future)
            readers.add(fd, is_doorbell, future, waiter)
        yield from future.__await__()


async def run(call: Awaitable[_T]) -> _T:
    """A coroutine for a call of the native module."""
    return await call


def is_green(function: object) -> bool:
    """Whether this replacement of `select.select` lets other greenlets run."""
    return str(getattr(function, "__module__", "")).startswith(("gevent.", "eventlet."))


def pause_greenlet(fd: int | None, seconds: float) -> None:
    """Let other greenlets run until the descriptor is readable, or the time is over."""
    select.select([] if fd is None else [fd], [], [], seconds)
