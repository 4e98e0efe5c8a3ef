import signal

import pytest

from servers import start_service


@pytest.fixture(scope="session")
def service():
    # Unwind the fixtures on SIGTERM too, so that a deadline leaves no process behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with start_service() as url:
        yield url
