"""Starts the servers that all pytest workers share, and runs pytest with the given arguments."""

import os
import sys

import pytest

from servers import Dedup, Kafka
from support import Moto

if __name__ == "__main__":
    with Dedup() as dedup, Moto() as moto, Kafka() as kafka:
        os.environ.update(TEST_DEDUP=dedup.url, TEST_SQS=moto.url, TEST_KAFKA=kafka.address)
        sys.exit(pytest.main())
