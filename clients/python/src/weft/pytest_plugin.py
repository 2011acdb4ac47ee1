"""The fixture `weft_lab`. pytest loads this module when the package is installed."""

from collections.abc import Iterator

import pytest

from .lab import Lab


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "weft_lab(file): the lab file of the fixture weft_lab, relative to the test")


@pytest.fixture
def weft_lab(request: pytest.FixtureRequest) -> Iterator[Lab]:
    """A new lab for each test, from `lab.yml` beside the test's file, or from the file of the marker `weft_lab`."""
    marker = request.node.get_closest_marker("weft_lab")
    names = [*marker.args, *marker.kwargs.values()] if marker else []
    with Lab(request.path.parent / next(iter(names), "lab.yml")) as lab:
        yield lab
