"""Takes orders from Kafka and charges each once, whatever its offset is and however often it is read. Three phases: claim, work, complete.

python consumer.py localhost:9092 http://eu.dedup:8080
"""

import json
import logging
import sys
import time
from contextlib import closing
from datetime import datetime, timezone
from hashlib import sha256

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from dedup_client import Advice, Claim, Client

TOPIC = "orders"
PAUSE_S = 1
# A partition is held so often for a message; then it goes on in the retry topic, and the others pass it.
HELD_MAX = 3
TRIES_MAX = 20
SETTINGS = {"group.id": "charge", "enable.auto.commit": False, "auto.offset.reset": "earliest"}


def charge(order, fence):
    """Your work. Who dies between this and its record has it done again: a unique key in its store, or the fence, keeps that out."""
    print(f"charged {order['id']}: {order['amount']}", flush=True)


def in_three_phases(client):
    def handle(body, sent_at):
        order = json.loads(body)
        # Who reads the topic from its beginning meets orders that the service has forgotten: their age tells them apart.
        question = Claim(order["id"], fingerprint=sha256(body).hexdigest(), sent_at=sent_at)
        result = client.process_once("orders", question, lambda work: charge(order, work.grant.fence))
        if result.advice is not Advice.ACK:
            logging.warning("%s: %s", order["id"], result)
        return result.advice

    return handle


def consume(servers, handle):
    """Gives each message's body and time to `handle`, and does with the message what that advises."""
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True})
    # (In the end it leaves its group, so that others need not wait for it.)
    with closing(Consumer({"bootstrap.servers": servers, **SETTINGS})) as consumer:
        # How often each partition was held for its next message.
        held = {}

        def let_go(_, partitions):
            # Its next owner begins with that message, as it is not committed. If that is us again, it must not be paused still.
            consumer.resume(partitions)
            held.clear()

        consumer.subscribe([TOPIC, f"{TOPIC}.retry"], on_revoke=let_go, on_lost=let_go)
        resumed = 0.0
        while True:
            if held and time.monotonic() > resumed + PAUSE_S:
                consumer.resume(list(held))
                resumed = time.monotonic()
            # To be called at all times, or the broker takes the partitions away.
            message = consumer.poll(0.1)
            if message is None:
                continue
            if message.error():
                logging.error("%s", message.error())
                continue
            partition = TopicPartition(message.topic(), message.partition(), message.offset())
            tries = held.pop(partition, 0) + 1
            advice = ask(handle, message, tries)
            if advice is Advice.HOLD and (tries < HELD_MAX or message.topic() != TOPIC):
                held[partition] = tries
                consumer.pause([partition])
                consumer.seek(partition)
            else:
                settle(producer, message, advice)
                consumer.commit(message)


def ask(handle, message, tries):
    try:
        return handle(message.value(), datetime.fromtimestamp(message.timestamp()[1] / 1000, timezone.utc))
    except Exception:
        # Nothing is recorded of it, so it is counted here.
        logging.exception("the work failed")
        return Advice.HOLD if tries < TRIES_MAX else Advice.DEAD_LETTER


def settle(producer, message, advice):
    """After it the message may be committed."""
    match advice:
        case Advice.HOLD:
            copy(producer, message, f"{TOPIC}.retry")
        case Advice.DEAD_LETTER:
            copy(producer, message, f"{TOPIC}.dead")
        case Advice.STOP:
            sys.exit("stopping: check the topic, token and request fields")


def copy(producer, message, topic):
    """Returns once the broker has it."""
    errors = []
    producer.produce(topic, message.value(), message.key(), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors != [None]:
        raise KafkaException(*errors)


def main(servers, *services):
    with Client(*services) as client:
        consume(servers, in_three_phases(client))


if __name__ == "__main__":
    main(*sys.argv[1:])
