"""Real servers for tests. They listen on loopback only and end with the process that started them.

Importing this package needs only the standard library.
"""

from .dedup import Dedup
from .host import accepts_connections, free_port, wait_until, work_dir
from .kafka import Kafka
from .mysql import MySql
from .postgres import AppPostgres
from .process import JavaProcess, Process
from .rabbit import rabbitmq
from .rocketmq import RocketMq

__all__ = [
    "AppPostgres",
    "Dedup",
    "JavaProcess",
    "Kafka",
    "MySql",
    "Process",
    "RocketMq",
    "accepts_connections",
    "free_port",
    "rabbitmq",
    "wait_until",
    "work_dir",
]
