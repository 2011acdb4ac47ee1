"""The fixture `weft_lab`. pytest loads this module when the package is installed."""

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Any

import pytest

from .errors import LabError
from .lab import Lab


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "weft_lab(file): the lab file of the fixture weft_lab, relative to the test")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the logs of the labs among a failed test's fixtures to its report."""
    report = (yield).get_result()
    if report.failed and report.when != "teardown":
        for lab in {it for it in getattr(item, "funcargs", {}).values() if isinstance(it, Lab)}:
            with suppress(LabError, OSError):
                report.sections.extend((f"Captured log of {title}", text) for title, text in lab.logs())


@pytest.fixture
def weft_lab(request: pytest.FixtureRequest) -> Iterator[Lab]:
    """A new lab for each test, from `lab.yml` beside the test's file, or from the file of the marker `weft_lab`."""
    marker = request.node.get_closest_marker("weft_lab")
    names = [*marker.args, *marker.kwargs.values()] if marker else []
    with Lab(request.path.parent / next(iter(names), "lab.yml")) as lab:
        yield lab
