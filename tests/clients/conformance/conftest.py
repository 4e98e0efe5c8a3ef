import signal

import pytest
from testkit import DedupStart


def pytest_addoption(parser):
    parser.addoption("--without", action="append", default=[], metavar="LANGUAGE", help="omit the targets named LANGUAGE-*")


def pytest_collection_modifyitems(config, items):
    """Applies `--without`. A `-k` option cannot do this, because pytest uses only the last one."""
    prefixes = tuple(f"test_scenario[{language}-" for language in config.getoption("without"))
    config.hook.pytest_deselected(items=[item for item in items if item.name.startswith(prefixes)])
    items[:] = [item for item in items if not item.name.startswith(prefixes)]


@pytest.fixture(scope="session")
def service():
    # KeyboardInterrupt would wait for every running scenario. The servers end with this process.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with DedupStart() as service:
        yield service
