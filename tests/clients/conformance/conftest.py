import signal

import pytest
from testkit import DedupStart


@pytest.fixture(scope="session")
def service():
    # KeyboardInterrupt would wait for every running scenario. The servers end with this process.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with DedupStart() as service:
        yield service
