"""Appends numbers to one key while another thread syncs, until it is killed. Prints each number once it is durable."""

import itertools
import sys
import threading
import time

from thermocline_mobile import Conflict, Remote, Store


def merge(conflict: Conflict) -> bytes:
    """Not idempotent: resending an applied write would duplicate its numbers."""
    return (conflict.server or b"") + (conflict.local or b"").removeprefix(conflict.base or b"")


def keep_syncing(store: Store, remote: Remote) -> None:
    while True:
        store.sync(remote)


def main(path: str, prefix: str, endpoint: str, first: str) -> None:
    store = Store(path, prefix, on_conflict=merge)
    threading.Thread(target=keep_syncing, args=(store, Remote(endpoint)), daemon=True).start()
    for number in itertools.count(int(first)):
        old = store.get("log")
        if store.compare_and_swap("log", old, (old or b"") + b"%d " % number):
            print(number, flush=True)
        time.sleep(0.005)


if __name__ == "__main__":
    main(*sys.argv[1:])
