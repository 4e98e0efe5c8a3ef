"""The shop in one mode: a consumer group and its tables."""

import signal

from .app import ShopApp, ShopProcess
from .database import Database

MODES = ("transactional", "claim", "mysql", "none")


class Deployment:
    def __init__(self, app: ShopApp, broker: str, mode: str, database: Database) -> None:
        self.mode = mode
        self.database = database
        self.group = f"{broker}-{mode}"
        self.consumers: list[ShopProcess] = []
        self.former_consumers: list[ShopProcess] = []
        self.kills = 0
        self.leaves = 0
        self._app = app
        self._settings = database.settings | {
            "spring.profiles.active": f"{broker},{mode}",
            "shop.group": self.group,
        }

    def join(self, *, record: bool = False) -> ShopProcess:
        self.consumers.append(self._app.start(self.mode, self._settings, record=record))
        return self.consumers[-1]

    def kill(self, consumer: ShopProcess) -> None:
        consumer.java.kill()
        self._remove(consumer)
        self.kills += bool(consumer.logged["Applied"])

    def leave(self, consumer: ShopProcess) -> None:
        consumer.java.send_signal(signal.SIGTERM)
        # Writing the class data archive can take minutes on a busy machine.
        consumer.java.wait(timeout=600)
        self._remove(consumer)
        self.leaves += 1

    def count_logged(self, verb: str) -> int:
        return sum(len(each.logged[verb]) for each in self.consumers + self.former_consumers)

    def _remove(self, consumer: ShopProcess) -> None:
        consumer.poll()
        self.consumers.remove(consumer)
        self.former_consumers.append(consumer)
