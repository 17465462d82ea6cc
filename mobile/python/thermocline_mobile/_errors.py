"""The exceptions of the store. None of them removes a write from the queue."""


class StoreError(Exception):
    """An operation failed."""


class EvictedError(StoreError):
    """The key exists, but the size cap evicted its value. Store.fetch downloads it."""


class FullError(StoreError):
    """Unsynced writes and logged conflicts fill the size cap."""


class OfflineError(StoreError):
    """The cluster is unreachable or overloaded. Sync again later."""


class RefusedError(StoreError):
    """The cluster refuses the device, for example because of its password or its permissions."""
