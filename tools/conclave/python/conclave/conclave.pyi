# SPDX-License-Identifier: MIT OR Apache-2.0
"""The part of the package that is written in Rust.

A method whose name ends in `_async` behaves like the one without that ending, but lets the event
loop run.
"""

from typing import ClassVar, final

from typing_extensions import Self, disjoint_base

__all__ = [
    "Barrier", "BarrierBroken", "Deadlock", "Disconnected", "Election", "Error", "Forked", "Guard",
    "InvalidArgument", "Leader", "Leadership", "Lock", "LockLost", "Lockspace", "Misuse", "Mode",
    "NoDaemon", "NoLockspace", "NoQuorum", "NoToken", "PermissionDenied", "Timeout", "WouldBlock",
    "_disown_locks", "_note_crash",
]

def _disown_locks() -> None: ...
def _note_crash(is_thread: bool) -> None: ...

class Error(Exception):
    """The base of this module's exceptions. Each message names the cause and the remedy."""

class BarrierBroken(Error): ...
class Deadlock(Error): ...
class Disconnected(Error): ...
class Forked(Error): ...
class InvalidArgument(Error): ...
class LockLost(Error): ...
class Misuse(Error): ...
class NoDaemon(Error): ...
class NoLockspace(Error): ...
class NoQuorum(Error): ...
class NoToken(Error): ...
class PermissionDenied(Error): ...
class Timeout(Error): ...
class WouldBlock(Error): ...

@final
class Mode:
    """A lock mode. A shared lock is PROTECTED_READ."""

    NULL: ClassVar[Mode]
    CONCURRENT_READ: ClassVar[Mode]
    CONCURRENT_WRITE: ClassVar[Mode]
    PROTECTED_READ: ClassVar[Mode]
    PROTECTED_WRITE: ClassVar[Mode]
    EXCLUSIVE: ClassVar[Mode]
    def __int__(self) -> int: ...

@final
class Lockspace:
    def __new__(cls, name: str, *, grace: float = 0.0) -> Self:
        """Open a lockspace that this node has joined with `dlm_tool join`.

        A loss of quorum is no error until it has lasted for `grace`. Meanwhile holders and leaders
        continue, and new requests wait.
        """

    def lock(
        self,
        name: str | bytes,
        mode: Mode = ...,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        owner: int | None = None,
    ) -> Guard:
        """Wait for a lock, by default an exclusive one, and return it for one use. See also Lock.

        With blocking=False, raise WouldBlock instead of waiting for other holders.
        """

    async def lock_async(
        self,
        name: str | bytes,
        mode: Mode = ...,
        *,
        blocking: bool = True,
        timeout: float | None = None,
        owner: int | None = None,
    ) -> Guard: ...

@disjoint_base
class Lock:
    """A cluster lock that is acquired by `with` or `async with`, like threading.Lock.

    Any number of threads and tasks can use one object. They wait for each other as they do for
    other processes. The lock is not reentrant.

    check(), token() and wait_lost() mean the caller's acquisition, or else the only one. On `held`
    in `with lock as held`, they mean only the acquisition of that block, in any thread.

    `timeout` limits how long `with` waits for other holders before it raises Timeout. `owner` is a
    nonzero number below 2**63 that replaces the thread or task in deadlock detection.
    """

    def __init__(
        self,
        lockspace: Lockspace,
        name: str | bytes,
        mode: Mode = ...,
        *,
        timeout: float | None = None,
        owner: int | None = None,
    ) -> None: ...

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        """Wait for the lock. Return False only if another holder is in the way.

        A recovery of the cluster is always waited for. A timeout of -1 means None.
        """

    def release(self) -> None:
        """Release the lock. Raise NoQuorum or LockLost if it could not be trusted any more."""

    def locked(self) -> bool:
        """Whether a thread or task has acquired this object."""

    def check(self) -> None:
        """Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now."""

    def token(self, timeout: float | None = None) -> int:
        """Get a fencing token for an exclusive lock. Each call returns a greater one."""

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Return True as soon as check() would raise, or False at the timeout."""

    async def acquire_async(self, blocking: bool = True, timeout: float | None = None) -> bool: ...
    async def release_async(self) -> None: ...
    async def token_async(self, timeout: float | None = None) -> int: ...
    async def wait_lost_async(self, timeout: float | None = None) -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
    async def __aenter__(self) -> Self: ...
    async def __aexit__(self, *exception: object) -> None: ...
    def __copy__(self) -> Self: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class Guard:
    """A granted lock for one `with` block. Dropping it releases the lock, with a warning."""

    def check(self) -> None:
        """Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now."""

    def token(self, timeout: float | None = None) -> int:
        """Get a fencing token for an exclusive lock. Each call returns a greater one."""

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Return True as soon as check() would raise, or False at the timeout."""

    def release(self) -> None:
        """Release the lock, unless it is already released or belongs to the parent process."""

    async def release_async(self) -> None: ...
    async def token_async(self, timeout: float | None = None) -> int: ...
    async def wait_lost_async(self, timeout: float | None = None) -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
    async def __aenter__(self) -> Self: ...
    async def __aexit__(self, *exception: object) -> None: ...

@final
class Election:
    def __new__(cls, lockspace: Lockspace, name: str) -> Self:
        """Name an election. This takes no lock."""

    def campaign(self, id: str, timeout: float | None = None) -> Leadership:
        """Wait to be elected. Observers see `id`."""

    def leader(self, timeout: float | None = None) -> Leader | None:
        """Return the current leader."""

    def wait_changed(self, known: Leader | None, timeout: float | None = None) -> Leader | None:
        """Wait until the leader differs from `known`, and return it."""

    async def campaign_async(self, id: str, timeout: float | None = None) -> Leadership: ...
    async def leader_async(self, timeout: float | None = None) -> Leader | None: ...
    async def wait_changed_async(
        self, known: Leader | None, timeout: float | None = None
    ) -> Leader | None: ...

@final
class Leader:
    @property
    def id(self) -> str: ...
    @property
    def token(self) -> int | None: ...

@final
class Leadership:
    """A leader's term. Its methods behave like those of Guard."""

    @property
    def token(self) -> int | None:
        """The fencing token of this term, or None in a cluster without cmand."""

    def check(self) -> None: ...
    def wait_lost(self, timeout: float | None = None) -> bool: ...
    def resign(self) -> None: ...
    async def resign_async(self) -> None: ...
    async def wait_lost_async(self, timeout: float | None = None) -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
    async def __aenter__(self) -> Self: ...
    async def __aexit__(self, *exception: object) -> None: ...

@final
class Barrier:
    """One member of a barrier. It fails if an exception ends its `with` block or its thread."""

    def __new__(cls, name: str, size: int, timeout: float | None = None) -> Self:
        """Join a barrier that opens whenever `size` members are waiting."""

    def wait(self, timeout: float | None = None) -> int:
        """Arrive, wait for the others, and return the number of the round, from 1.

        Raise BarrierBroken if a member has failed. After Timeout the arrival stands, and the next
        call resumes the wait.
        """

    async def wait_async(self, timeout: float | None = None) -> int: ...
    def leave(self) -> None: ...
    def fail(self) -> None:
        """Depart as a failed member, so that the others get BarrierBroken."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
    async def __aenter__(self) -> Self: ...
    async def __aexit__(self, *exception: object) -> None: ...
