import functools

import pytest

from kvdtest import last_release


@pytest.fixture
def old(folder):
    """The source tree of the last release."""
    (folder / "old").mkdir()
    return last_release.extract(folder / "old")


@pytest.fixture
def docs(folder):
    """The same with only its docs."""
    (folder / "old").mkdir()
    return last_release.extract(folder / "old", "docs")


@pytest.fixture
def assert_only_listed_breaks(request):
    return functools.partial(last_release.assert_only_listed_breaks, request.node.originalname)
