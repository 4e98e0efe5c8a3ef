"""Takes orders from NATS JetStream and charges each once, however often it is delivered. Three phases: claim, work, complete.

python consumer.py nats://localhost http://eu.dedup:8080
"""

import asyncio
import json
import logging
import sys
from hashlib import sha256

import nats
from dedup_client import Advice, AsyncClient, Claim
from nats.errors import TimeoutError as NothingNew
from nats.js.api import ConsumerConfig

STREAM = "orders"
WORKERS = 8
ACK_WAIT_S = 30
PAUSE_S = 1
DELIVERIES_MAX = 20


async def charge(order, fence):
    """Your work. Who dies between this and its record has it done again: a unique key in its store, or the fence, keeps that out."""
    print(f"charged {order['id']}: {order['amount']}", flush=True)


def in_three_phases(client):
    async def handle(body):
        order = json.loads(body)
        question = Claim(order["id"], fingerprint=sha256(body).hexdigest())
        result = await client.process_once("orders", question, lambda work: charge(order, work.grant.fence))
        if result.advice is not Advice.ACK:
            logging.warning("%s: %s", order["id"], result)
        return result.advice

    return handle


async def declare(stream):
    """One stream for the orders and for those that nobody can handle."""
    await stream.add_stream(name=STREAM, subjects=[f"{STREAM}.new", f"{STREAM}.dead"])


async def keep(message):
    """Work may take longer than the broker waits for an acknowledgement."""
    while True:
        await asyncio.sleep(ACK_WAIT_S / 3)
        await message.in_progress()


async def settle(stream, message, handle):
    """Gives the message's body to `handle`, and does with the message what that advises."""
    keeper = asyncio.create_task(keep(message))
    try:
        advice = await handle(message.data)
    except Exception:
        # Nothing is recorded of it, so the broker's count has to bound it.
        logging.exception("the work failed")
        advice = Advice.HOLD if message.metadata.num_delivered < DELIVERIES_MAX else Advice.DEAD_LETTER
    finally:
        keeper.cancel()
    match advice:
        case Advice.ACK:
            # Returns once the broker has taken it: a lost acknowledgement would only bring a duplicate, but a late one.
            await message.ack_sync()
        case Advice.HOLD:
            await message.nak(delay=PAUSE_S)
        case Advice.DEAD_LETTER:
            # Returns once it is stored.
            await stream.publish(f"{STREAM}.dead", message.data)
            await message.term()
        case Advice.STOP:
            sys.exit("stopping: check the topic, token and request fields")


async def consume(url, handle):
    connection = await nats.connect(url)
    stream = connection.jetstream()
    await declare(stream)

    async def work():
        config = ConsumerConfig(ack_wait=ACK_WAIT_S)
        subscription = await stream.pull_subscribe(f"{STREAM}.new", durable="charge", config=config)
        while True:
            try:
                [message] = await subscription.fetch(1, timeout=30)
            except NothingNew:
                continue
            await settle(stream, message, handle)

    await asyncio.gather(*(work() for _ in range(WORKERS)))


async def main(url, *services):
    async with AsyncClient(*services) as client:
        await consume(url, in_three_phases(client))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
