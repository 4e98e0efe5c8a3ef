"""Apache Kafka, Apache RocketMQ, RabbitMQ and NATS.

Most tests call `shared`. A test that kills or configures a broker creates a `Kafka` or `RocketMq`.
"""

from .kafka import Kafka
from .rocketmq import RocketMq
from .sharing import private, shared

__all__ = ["Kafka", "RocketMq", "private", "shared"]
