"""The values that the store returns. The extension module passes their fields by position."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Conflict:
    """The argument of a conflict callback. A value of None means that the key is absent."""

    key: bytes
    base: bytes | None
    """The common ancestor, for a three-way merge. Also None if it is evicted."""
    base_evicted: bool
    local: bytes | None
    server: bytes | None


@dataclass(frozen=True)
class LoggedConflict:
    """An entry of the conflict log. It stays until Store.dismiss removes it."""

    id: int
    key: bytes
    outcome: Literal["server_won", "client_won", "merged", "refused", "unconfirmed"]
    local: bytes | None
    server: bytes | None
    reason: str | None
    """The cluster's error message for a refused write."""


@dataclass(frozen=True)
class SyncReport:
    """The work of one sync."""

    pushed: int
    pulled: int
    conflicts: int
    queued: int
    """Writes that are left for the next sync."""
    resynced: bool
    """Whether a snapshot was needed."""


@dataclass(frozen=True)
class Statistics:
    """The current state of a store."""

    synced_keys: int
    evicted_keys: int
    queued: int
    conflicts: int
    bytes: int
    """Bytes that count towards the size cap."""
    synced_at_ms: int | None
    """Unix time up to which the store has all of the cluster's changes. None until the first sync completes."""
