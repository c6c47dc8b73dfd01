# SPDX-License-Identifier: MIT OR Apache-2.0
"""The part of the package that is written in Rust."""

from typing import ClassVar, final

from typing_extensions import Self

__all__ = [
    "Barrier", "BarrierBroken", "Deadlock", "Disconnected", "Election", "Error", "Forked", "Guard",
    "InvalidArgument", "Leader", "Leadership", "LockLost", "Lockspace", "Misuse", "Mode",
    "NoDaemon", "NoLockspace", "NoQuorum", "NoToken", "PermissionDenied", "Timeout", "WouldBlock",
    "_Request", "_disown_locks", "_note_crash",
]

def _disown_locks() -> None: ...
def _note_crash(is_thread: bool) -> None: ...

@final
class _Request:
    def wait(self) -> Guard: ...
    def poll(self) -> Guard | None: ...
    def cancel(self) -> None: ...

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

    def _request(
        self, name: str | bytes, mode: Mode, patience: float | None, owner: int | None
    ) -> _Request: ...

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

@final
class Guard:
    """A granted lock. Its one `with` block releases it, and so does the end of its last reference."""

    def check(self) -> None:
        """Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now."""

    def token(self, timeout: float | None = None) -> int:
        """Get a fencing token for an exclusive lock. Each call returns a greater one."""

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Return True as soon as check() would raise, or False at the timeout."""

    def release(self) -> None:
        """Release the lock, unless it is already released or belongs to the parent process."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...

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
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...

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

    def leave(self) -> None: ...
    def fail(self) -> None:
        """Depart as a failed member, so that the others get BarrierBroken."""

    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
