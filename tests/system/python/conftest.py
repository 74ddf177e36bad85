import pytest

import kvd
from kvdtest.environment import TIMEOUT
from kvdtest.proxy import Proxy
from kvdtest.stores import single


@pytest.fixture
def store(stack):
    return stack.enter_context(single()).start()


@pytest.fixture
def proxy(store, stack):
    return stack.enter_context(Proxy(*store.members))


@pytest.fixture
def kv(proxy, stack):
    """A client that reaches `store` through `proxy`."""
    return stack.enter_context(kvd.connect(proxy.endpoint, timeout=TIMEOUT))
