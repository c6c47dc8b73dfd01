# SPDX-License-Identifier: MIT OR Apache-2.0
"""Cluster locks, fencing tokens, leader election and barriers.

Timeouts are in seconds, and None waits indefinitely.
"""

from typing import ClassVar, final

from typing_extensions import Self

__all__ = [
    "Barrier", "BarrierBroken", "Deadlock", "Disconnected", "Election", "Error", "Forked", "Guard",
    "InvalidArgument", "Leader", "Leadership", "LockLost", "Lockspace", "Misuse", "Mode",
    "NoDaemon", "NoLockspace", "NoQuorum", "NoToken", "PermissionDenied", "Timeout", "WouldBlock",
]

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
    def __new__(cls, name: str) -> Self:
        """Open a lockspace that this node has joined with `dlm_tool join`."""

    def lock(
        self,
        name: str | bytes,
        mode: Mode = ...,
        *,
        blocking: bool = True,
        timeout: float | None = None,
    ) -> Guard:
        """Wait for a lock, by default an exclusive one.

        With blocking=False, raise WouldBlock instead of waiting for other holders.
        """

@final
class Guard:
    """A granted lock. It is released at the end of its `with` block, or with its last reference."""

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
    """One member of a barrier. An exception that ends its `with` block counts as its failure."""

    def __new__(cls, name: str, size: int, timeout: float | None = None) -> Self:
        """Join a barrier that opens whenever `size` members are waiting."""

    def wait(self, timeout: float | None = None) -> int:
        """Arrive, wait for the others, and return the number of the round, from 1.

        Raise BarrierBroken if a member has failed. After Timeout the arrival stands, and the next
        call resumes the wait.
        """

    def leave(self) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
