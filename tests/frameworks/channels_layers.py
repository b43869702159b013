"""Django Channels, with both layers of channels_redis. As a program, this file runs `runworker`."""

import asyncio
import sys

import django
from asgiref.testing import ApplicationCommunicator
from channels.consumer import AsyncConsumer
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter
from django.conf import settings
from django.core.management import call_command
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

from frameworks.harness import (
    NUMBERS,
    SQUARES,
    URL,
    client,
    hang_once,
    wait_for_hang,
    worker,
)

WORKER = [sys.executable, __file__]
# The channel layer blocks for 5 seconds at a time, which is also the default socket timeout of redis-py 8. The timeout
# is disabled, so that it cannot interrupt those calls.
CONFIG = {"hosts": [{"address": URL, "socket_timeout": None}]}

settings.configure(
    INSTALLED_APPS=["channels"],
    ASGI_APPLICATION="__main__.application",
    CHANNEL_LAYERS={
        "default": {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {**CONFIG, "expiry": 600}},
        "pubsub": {"BACKEND": "channels_redis.pubsub.RedisPubSubChannelLayer", "CONFIG": CONFIG},
    },
)
django.setup()


class Chat(AsyncWebsocketConsumer):
    groups = ("room",)

    async def receive(self, text_data):
        await self.channel_layer.group_send("room", {"type": "chat", "text": text_data})

    async def chat(self, event):
        await self.send(event["text"])


class PubSubChat(Chat):
    channel_layer_alias = "pubsub"


class Jobs(AsyncConsumer):
    async def square(self, event):
        await self.channel_layer.send("results", {"type": "result", "value": event["number"] ** 2})

    async def hang(self, _event):
        hang_once()


application = ChannelNameRouter({"jobs": Jobs.as_asgi()})


async def check_chat(consumer):
    members = [ApplicationCommunicator(consumer.as_asgi(), {"type": "websocket"}) for _ in range(3)]
    for member in members:
        await member.send_input({"type": "websocket.connect"})
        assert (await member.receive_output(WAIT_SECONDS_MAX))["type"] == "websocket.accept"
    if consumer is PubSubChat:
        # The channel layer does not wait for the confirmation of SUBSCRIBE, so wait here until the subscription exists.
        await asyncio.to_thread(until, lambda: client.pubsub_channels("*room"))
    for number in NUMBERS:
        await members[0].send_input({"type": "websocket.receive", "text": str(number)})
        for member in members:
            assert (await member.receive_output(WAIT_SECONDS_MAX))["text"] == str(number)
    for member in members:
        await member.send_input({"type": "websocket.disconnect", "code": 1000})
        await member.wait(WAIT_SECONDS_MAX)


async def check_killed_worker():
    layer = get_channel_layer()
    with worker(*WORKER):
        await layer.send("jobs", {"type": "hang"})
        wait_for_hang()
    for number in NUMBERS:
        await layer.send("jobs", {"type": "square", "number": number})
    with worker(*WORKER):
        values = set()
        while values != set(SQUARES):
            values.add((await asyncio.wait_for(layer.receive("results"), WAIT_SECONDS_MAX))["value"])


def test_group_messages_reach_every_websocket():
    asyncio.run(check_chat(Chat))


def test_group_messages_reach_every_websocket_through_pubsub():
    asyncio.run(check_chat(PubSubChat))


def test_new_worker_takes_over_from_killed_worker():
    asyncio.run(check_killed_worker())


if __name__ == "__main__":
    call_command("runworker", "jobs")
