# SPDX-License-Identifier: MIT OR Apache-2.0
"""A reusable lock for threads and asyncio tasks."""

from __future__ import annotations

import asyncio
import os
import secrets
import threading
import weakref
from typing import TYPE_CHECKING

from .conclave import Forked, Guard, Lockspace, Misuse, Mode, Timeout, WouldBlock

if TYPE_CHECKING:
    from typing_extensions import Self

# The first and the longest pause between two looks at a request, in seconds.
_PAUSE_MIN = 0.0005
_PAUSE_MAX = 0.02

# Marks an owner that may have passed a lock on, so that its wait for that lock is no deadlock.
_PASSES_ON = 0xC0C1 << 48

_task_owners: weakref.WeakKeyDictionary[object, int] = weakref.WeakKeyDictionary()

# An acquired lock stays held even if the program has no reference to it.
_held: set[Guard] = set()


def _caller() -> object:
    """The running task, or else the thread."""
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task or threading.current_thread()


class Lock:
    """A cluster lock that is acquired by `with` or `async with`, like threading.Lock.

    Any number of threads and tasks can use one object. They wait for each other as they do for
    other processes. The lock is not reentrant.

    `timeout` limits how long `with` waits for other holders before it raises Timeout. `owner` is a
    nonzero number below 2**63 that replaces the thread or task in deadlock detection.
    """

    def __init__(
        self,
        lockspace: Lockspace,
        name: str | bytes,
        mode: Mode = Mode.EXCLUSIVE,
        *,
        timeout: float | None = None,
        owner: int | None = None,
    ) -> None:
        self._lockspace = lockspace
        self._name = name
        self._mode = mode
        self._timeout = timeout
        self._owner = owner
        self._pid = os.getpid()
        # In a shared mode there can be several holders. Each dict operation is atomic.
        self._guards: dict[Guard, object] = {}
        # The callers in a `with` block. After an early release, they must not find another's guard.
        self._inside: weakref.WeakSet[object] = weakref.WeakSet()

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        """Wait for the lock. Return False only if another holder is in the way.

        A recovery of the cluster is always waited for. A timeout of -1 means None.
        """
        patience = _patience(blocking, timeout)
        request = self._lockspace._request(self._name, self._mode, patience, self._owner)
        try:
            self._keep(request.wait())
        except WouldBlock:
            return False
        finally:
            request.cancel()
        return True

    async def acquire_async(self, blocking: bool = True, timeout: float | None = None) -> bool:
        """Like acquire(). Cancelling it withdraws the request."""
        owner = self._owner or _task_owners.setdefault(_caller(), _PASSES_ON | secrets.randbits(48))
        patience = _patience(blocking, timeout)
        request = self._lockspace._request(self._name, self._mode, patience, owner)
        pause = _PAUSE_MIN
        try:
            while (guard := request.poll()) is None:
                await asyncio.sleep(pause)
                pause = min(2 * pause, _PAUSE_MAX)
            self._keep(guard)
        except WouldBlock:
            return False
        finally:
            request.cancel()
        return True

    def release(self) -> None:
        """Release the lock. Raise NoQuorum or LockLost if it could not be trusted any more."""
        if self._pid == os.getpid():
            self._take().release()

    def locked(self) -> bool:
        """Whether a thread or task has acquired this object."""
        return bool(self._guards) and self._pid == os.getpid()

    def check(self) -> None:
        """Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now."""
        self._guard().check()

    def token(self, timeout: float | None = None) -> int:
        """Get a fencing token for an exclusive lock. Each call returns a greater one."""
        return self._guard().token(timeout)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Return True as soon as check() would raise, or False at the timeout."""
        try:
            return self._guard().wait_lost(timeout)
        except (Forked, Misuse):
            return True

    def __enter__(self) -> Self:
        self._refuse_nesting()
        if not self.acquire(timeout=self._timeout):
            raise self._timed_out()
        self._inside.add(_caller())
        return self

    def __exit__(self, *exception: object) -> None:
        try:
            if self._pid == os.getpid():
                self._take().__exit__(*exception)
        finally:
            self._inside.discard(_caller())

    async def __aenter__(self) -> Self:
        self._refuse_nesting()
        if not await self.acquire_async(timeout=self._timeout):
            raise self._timed_out()
        self._inside.add(_caller())
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.__exit__(*exception)

    def _keep(self, guard: Guard) -> None:
        self._guards[guard.__enter__()] = _caller()
        _held.add(guard)

    def _own(self) -> Guard | None:
        caller = _caller()
        return next((it for it, holder in self._guards.copy().items() if holder is caller), None)

    def _guard(self) -> Guard:
        """The caller's guard, or else the only one."""
        if (guard := self._own()) is not None:
            return guard
        if len(guards := list(self._guards)) != 1 or _caller() in self._inside:
            raise Misuse("the lock is not held here; use it inside its `with` block")
        return guards[0]

    def _take(self) -> Guard:
        guard = self._guard()
        if self._guards.pop(guard, None) is None:
            raise Misuse("the lock was already released; release it only once")
        _held.discard(guard)
        return guard

    def _refuse_nesting(self) -> None:
        if self._own() is not None:
            raise Misuse("this thread or task already holds the lock, which is not reentrant")

    def _timed_out(self) -> Timeout:
        return Timeout(f"the lock {self._name!r} is still in use after {self._timeout} s")


def _patience(blocking: bool, timeout: float | None) -> float | None:
    timeout = None if timeout == -1 else timeout
    if not blocking and timeout is not None:
        raise ValueError("a call that does not block cannot have a timeout")
    return timeout if blocking else 0
