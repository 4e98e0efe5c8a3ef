"""Sends an order, and returns once the broker has it. Not sure? Send it again: its id is what counts, not its offset.

python producer.py localhost:9092 order-1/placed 100
"""

import json
import sys

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

import consumer

PARTITIONS = 3


def declare(servers):
    """Makes the topics that are not there yet."""
    # Retention goes by timestamp. With the original one, Kafka could delete the copy of an old message at once.
    on_arrival = {"message.timestamp.type": "LogAppendTime"}
    topics = [NewTopic(consumer.TOPIC, PARTITIONS)]
    topics += [NewTopic(consumer.TOPIC + kind, PARTITIONS, config=on_arrival) for kind in (".retry", ".dead")]
    admin = AdminClient({"bootstrap.servers": servers})
    for made in admin.create_topics(topics).values():
        try:
            made.result()
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise


def send(servers, orders):
    declare(servers)
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True})
    errors = []
    for order in orders:
        producer.produce(consumer.TOPIC, json.dumps(order), order["id"], on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors) or len(errors) < len(orders):
        raise KafkaException(next(filter(None, errors), None))


if __name__ == "__main__":
    send(sys.argv[1], [{"id": sys.argv[2], "amount": int(sys.argv[3])}])
