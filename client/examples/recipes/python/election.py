"""`election.py NAME` campaigns for leadership. While it leads, /app/leader holds its name."""

import sys
from contextlib import suppress

import kvd

if len(sys.argv) != 2:
    sys.exit("usage: election.py NAME")

with kvd.connect() as kv:
    while True:
        # An outage causes these errors. Any other, such as a wrong password, ends the program.
        with suppress(kvd.Unavailable, kvd.OutcomeUnknown, kvd.LockLost), kv.lock("/app/election") as lock:
            kv.put("/app/leader", sys.argv[1], lease=lock, fence=lock)
            print("leading", flush=True)
            lock.wait_lost()  # A real leader works here, and fences each write.
            print("deposed", flush=True)
