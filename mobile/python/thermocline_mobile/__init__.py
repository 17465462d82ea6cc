"""An offline-first store on SQLite that syncs one prefix with a Thermocline cluster."""

from ._errors import EvictedError, FullError, OfflineError, RefusedError, StoreError
from ._native import Remote, Store
from ._results import Conflict, LoggedConflict, Statistics, SyncReport

__all__ = [
    "Conflict",
    "EvictedError",
    "FullError",
    "LoggedConflict",
    "OfflineError",
    "RefusedError",
    "Remote",
    "Statistics",
    "Store",
    "StoreError",
    "SyncReport",
]
