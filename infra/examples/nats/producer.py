"""Sends an order, and returns once the broker has stored it. Not sure? Send it again: its id is what counts.

python producer.py nats://localhost order-1/placed 100
"""

import asyncio
import json
import sys

import nats

import consumer


async def send(url, orders):
    async with await nats.connect(url) as connection:
        stream = connection.jetstream(timeout=consumer.TIMEOUT_S)
        await consumer.declare(stream)
        for order in orders:
            await stream.publish(f"{consumer.STREAM}.new", json.dumps(order).encode())


if __name__ == "__main__":
    asyncio.run(send(sys.argv[1], [{"id": sys.argv[2], "amount": int(sys.argv[3])}]))
