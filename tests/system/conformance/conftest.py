import pytest

from kvdtest.drivers import Driver
from kvdtest.proxy import Proxy
from kvdtest.stores import single


@pytest.fixture
def connect(language, stack):
    """Starts a client in the test's language."""
    return lambda endpoints, **settings: stack.enter_context(Driver(language, endpoints, **settings))


@pytest.fixture
def new_proxy(stack):
    return lambda *members: stack.enter_context(Proxy(*members))


@pytest.fixture
def store(stack):
    """A cluster of one member."""
    return stack.enter_context(single()).start()


@pytest.fixture
def proxy(store, new_proxy):
    return new_proxy(*store.members)


@pytest.fixture
def client(connect, proxy):
    """Reaches `store` through `proxy`."""
    return connect(proxy.endpoint)
