"""Checks valkey-glide with one address and with all of them, in standalone and in cluster mode."""

import socket
import unittest
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

from glide_sync import (
    GlideClient,
    GlideClientConfiguration,
    GlideClusterClient,
    GlideClusterClientConfiguration,
    GlideError,
    NodeAddress,
)

import cluster
from support import URLS, wait_for

ADDRESSES = [NodeAddress(url.hostname or "", url.port or 0) for url in map(urlsplit, URLS)]
SELECTIONS = [ADDRESSES, ADDRESSES[1:], *([address] for address in ADDRESSES)]


class Modes(unittest.TestCase):
    def test_standalone(self) -> None:
        for count, addresses in enumerate(SELECTIONS * 4, 1):
            client = GlideClient.create(GlideClientConfiguration(addresses))
            self.assertEqual(client.incr("standalone"), count)
            client.close()

    def test_separate_clients_that_connect_at_once_and_idle(self) -> None:
        configurations = [GlideClientConfiguration([address]) for address in ADDRESSES]
        for copies in [1, 1, 1, 4]:
            with ThreadPoolExecutor(copies * len(ADDRESSES)) as pool:
                clients = list(pool.map(GlideClient.create, configurations * copies))
            for client in clients:
                self.assertEqual(client.set("separate", "1"), "OK")
                self.assertIsNone(client.try_get_pubsub_message())
                client.close()

    def test_an_address_that_is_down(self) -> None:
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        for addresses in [ADDRESSES, ADDRESSES[:1]]:
            client = GlideClient.create(GlideClientConfiguration([*addresses, NodeAddress(*closed.getsockname())]))
            self.assertEqual(client.set("down", "1"), "OK")
            client.close()

    def test_cluster(self) -> None:
        for count, addresses in enumerate(SELECTIONS * 4, 1):
            client = GlideClusterClient.create(GlideClusterClientConfiguration(addresses))
            self.assertEqual(client.incr("cluster"), count)
            self.assertEqual(client.mget(["cluster", "none"]), [str(count).encode(), None])
            client.close()


class Faults(unittest.TestCase):
    def test_cluster_mode_survives_the_loss_of_its_primary(self) -> None:
        client = GlideClusterClient.create(GlideClusterClientConfiguration(ADDRESSES))
        self.addCleanup(client.close)

        def writes() -> bool:
            try:
                return client.incr("a") > 0
            except GlideError:
                return False

        with cluster.without_node(cluster.redis_primary()):
            wait_for("a write", writes, seconds=90)
