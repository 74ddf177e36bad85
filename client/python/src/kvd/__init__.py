"""The Python client of kvd.

    with kvd.connect("host1,host2,host3") as kv:
        kv.put("/app/color", "blue")

Calls block, are thread-safe, and are retried until their deadline. Each write takes effect exactly once.
"""

import pkgutil

from kvd._cache import Cache
from kvd._client import Client, connect
from kvd._errors import (
    Closed,
    Compacted,
    ConditionFailed,
    Error,
    InvalidRequest,
    LeaseLost,
    LimitExceeded,
    LockHeld,
    LockLost,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unsupported,
)
from kvd._lease import Lease
from kvd._lock import Lock
from kvd._types import Event, Pair, Pairs, Revision
from kvd._watch import Watch

# Stubs that a program generates for kvd's other services also land in a folder kvd/v1.
__path__ = pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Cache",
    "Client",
    "Closed",
    "Compacted",
    "ConditionFailed",
    "Error",
    "Event",
    "InvalidRequest",
    "Lease",
    "LeaseLost",
    "LimitExceeded",
    "Lock",
    "LockHeld",
    "LockLost",
    "NotFound",
    "OutcomeUnknown",
    "Pair",
    "Pairs",
    "PermissionDenied",
    "Revision",
    "Unauthenticated",
    "Unavailable",
    "Unsupported",
    "Watch",
    "connect",
]
