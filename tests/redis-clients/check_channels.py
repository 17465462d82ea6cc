"""Checks both Redis channel layers of Django Channels, with a consumer on each node."""

import asyncio
import unittest
from typing import Any

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from redis import Redis

from support import URLS, wait_for


class Layers(unittest.IsolatedAsyncioTestCase):
    async def join(self, layer: Any) -> tuple[Any, str]:
        self.addAsyncCleanup(layer.flush)
        channel = await layer.new_channel()
        await layer.group_add("room", channel)
        return layer, channel

    async def chat(self, members: list[tuple[Any, str]]) -> None:
        for number, (sender, _) in enumerate(members * 5):
            message = {"type": "chat", "number": number}
            received = asyncio.gather(*(layer.receive(channel) for layer, channel in members))
            await sender.group_send("room", message)
            self.assertEqual(await asyncio.wait_for(received, 30), [message] * len(members))

    async def test_group(self) -> None:
        await self.chat([await self.join(RedisChannelLayer([url])) for url in URLS * 2])

    async def test_group_over_pubsub(self) -> None:
        members = [await self.join(RedisPubSubChannelLayer([url])) for url in URLS]
        # This layer does not wait for the reply to SUBSCRIBE.
        with Redis.from_url(URLS[0]) as client:
            wait_for("the subscriptions", lambda: client.pubsub_numsub("asgi__group__room")[0][1] == len(URLS))
        await self.chat(members)

    async def test_flush(self) -> None:
        layer, channel = await self.join(RedisChannelLayer([URLS[0]]))
        await layer.send(channel, {"type": "chat"})
        with Redis.from_url(URLS[1]) as client:
            self.assertEqual(len(client.keys("asgi*")), 2)
            await layer.flush()
            self.assertEqual(client.keys("asgi*"), [])
