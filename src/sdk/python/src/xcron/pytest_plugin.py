"""The `xcron_node` fixture. pytest loads this module by itself once the package is installed."""

from collections.abc import Iterator

import pytest

from .testing import DevNode


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "xcron(clock): the time at which the clock of xcron_node starts")


@pytest.fixture
def xcron_node(request: pytest.FixtureRequest) -> Iterator[DevNode]:
    """A new xcron node whose clock stands at 2027-01-01T00:00:00Z, or at `@pytest.mark.xcron(clock=...)`."""
    marker = request.node.get_closest_marker("xcron")
    with DevNode(*marker.args, **marker.kwargs) if marker else DevNode() as node:
        yield node
