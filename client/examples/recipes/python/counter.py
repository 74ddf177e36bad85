"""Increments /app/counter exactly once for each line of its input, and prints the new number."""

import math
import sys

import kvd

# Without a deadline, an increment waits out an outage instead of ending with an unknown outcome.
with kvd.connect(timeout=math.inf) as kv:
    for _ in sys.stdin:
        print(kv.increment("/app/counter"), flush=True)
