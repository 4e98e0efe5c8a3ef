"""RocketMQ's remoting protocol. Its admin tool would start a JVM for each call."""

import json
import re
import socket
import struct
from typing import Any

from .. import wait_until

# Request codes.
SEND_MESSAGE = 10
QUERY_CONSUMER_OFFSET = 14
CREATE_TOPIC = 17
GET_MAX_OFFSET = 30
GET_ROUTE = 105
# Response codes.
NOT_FOUND = 22

# A broker registers a topic with its own name.
BROKER_NAME = "test-broker"


class RejectedError(Exception):
    """RocketMQ returned an error code."""


def create_topic(name_server: str, name: str, queues: int = 1) -> None:
    fields = {
        "topic": name,
        "defaultTopic": "TBW102",
        "readQueueNums": queues,
        "writeQueueNums": queues,
        "perm": 6,
        "topicFilterType": "SINGLE_TAG",
        "order": "false",
    }
    request(find_broker(name_server), CREATE_TOPIC, fields)
    find_broker(name_server, name)


def find_broker(name_server: str, topic: str = BROKER_NAME) -> str:
    """Waits until the topic has a route, and returns the address of its broker."""
    _, route = wait_until(
        lambda: request(name_server, GET_ROUTE, {"topic": topic}),
        what=f"the route of {topic}",
        ignore=(RejectedError,),
    )
    return str(re.findall(r"127\.0\.0\.1:\d+", route)[0])


def request(
    address: str, code: int, fields: dict[str, object], body: bytes = b""
) -> tuple[dict[str, Any], str]:
    """Returns the header and the body of RocketMQ's response."""
    host, port = address.split(":")
    texts = {name: str(value) for name, value in fields.items()}
    header = json.dumps({"code": code, "language": "OTHER", "extFields": texts}).encode()
    with socket.create_connection((host, int(port)), 60) as link, link.makefile("rb") as stream:
        link.sendall(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)
        length, header_length = struct.unpack(">II", stream.read(8))
        frame = stream.read(length - 4)
    response = json.loads(frame[:header_length])
    if response["code"] not in (0, NOT_FOUND):
        raise RejectedError(f"RocketMQ rejected request {code}: {response.get('remark')}")
    return response, frame[header_length:].decode()
