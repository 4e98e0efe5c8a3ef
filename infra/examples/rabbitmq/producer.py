"""Sends an order, and returns once the broker has it. Not sure? Send it again: its id is what counts.

python producer.py amqp://guest:guest@localhost order-1/placed 100
"""

import json
import sys

import pika

import consumer


def send(url, orders):
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        consumer.declare(channel)
        # From here on each publish waits for the broker's confirmation, and raises without it.
        channel.confirm_delivery()
        for order in orders:
            properties = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)
            channel.basic_publish("", consumer.QUEUE, json.dumps(order).encode(), properties, mandatory=True)


if __name__ == "__main__":
    send(sys.argv[1], [{"id": sys.argv[2], "amount": int(sys.argv[3])}])
