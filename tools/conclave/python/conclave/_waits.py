# SPDX-License-Identifier: MIT OR Apache-2.0
"""Pauses a task or a greenlet until a call of the native module can make progress.

The native module owns the request, and withdraws it if anything here raises.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import select
import sys
import time
import weakref
from collections.abc import Awaitable, Callable, Iterator
from typing import Protocol

# The seconds between two looks for what no descriptor reports, such as a removed lockspace.
_RECHECK = 0.25

# How many of the queued requests each look covers. If one has ended, it covers them all.
_SAMPLE = 8


class _Waiter(Protocol):
    def has_rung(self) -> bool: ...
    def recheck(self, is_thorough: bool) -> bool: ...


class _Readers:
    """The tasks of one event loop that wait for descriptors. Several can wait for the same one."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiters: dict[int, dict[asyncio.Future[None], _Waiter]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._round = 0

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
        waiting = [(fd, *it) for fd, each in self._waiters.items() for it in each.items()]
        stride, self._round = len(waiting) // _SAMPLE + 1, self._round + 1
        has_ended = any(who.recheck(True) for _, _, who in waiting[self._round % stride :: stride])
        for fd, future, who in waiting:
            if who.recheck(has_ended):
                _resume(future)
                self.remove(fd, future)


# By the id of the event loop, which keeps the object alive for as long as a task waits. A
# WeakValueDictionary has callbacks, in which the exception of a signal handler would be lost.
_readers: dict[int, weakref.ref[_Readers]] = {}


def _readers_of(loop: asyncio.AbstractEventLoop) -> _Readers:
    if (known := _readers.get(id(loop))) and (readers := known()):
        return readers
    for key, other in _readers.copy().items():
        if other() is None and _readers.get(key) is other:
            _readers.pop(key, None)
    _readers[id(loop)] = weakref.ref(readers := _Readers(loop))
    return readers


def _resume(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def pause_task(
    waiter: _Waiter, fd: int | None, is_doorbell: bool, seconds: float | None
) -> Iterator[object]:
    """Yield the future that ends the pause. The caller then closes the generator."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[None] = loop.create_future()
    readers = _readers_of(loop)
    timer = None if seconds is None else loop.call_later(seconds, _resume, future)
    try:
        if fd is not None:
            readers.add(fd, is_doorbell, future, waiter)
        yield from future.__await__()
    finally:
        if fd is not None:
            readers.remove(fd, future)
        if timer:
            timer.cancel()


async def then(first: Awaitable[object], finish: Callable[[object], object]) -> object:
    """Pass the result of `first` to `finish`."""
    return finish(await first)


def make_coroutines(*classes: type) -> None:
    """Turn the `_async` methods into coroutine functions, which do nothing until they are run."""

    def wrap(method: Callable[..., Awaitable[object]]) -> object:
        @functools.wraps(method)
        async def coroutine(*arguments: object, **keywords: object) -> object:
            return await method(*arguments, **keywords)

        return coroutine

    for each in classes:
        for name in [name for name in vars(each) if name.endswith("_async")]:
            setattr(each, name, wrap(getattr(each, name)))


def is_green(function: object) -> bool:
    """Whether this is gevent's `select.select`, and the caller is not its hub, which cannot wait."""
    hub = sys.modules.get("gevent.hub")
    is_patched = getattr(function, "__module__", None) == "gevent.select"
    return is_patched and hub is not None and not isinstance(hub.getcurrent(), hub.Hub)


def pause_greenlet(fd: int | None, seconds: float) -> None:
    """Let other greenlets run until the descriptor is readable, or the time is over."""
    if fd is None:
        return time.sleep(seconds)
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    poll.poll(1000 * seconds)
