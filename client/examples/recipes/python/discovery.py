"""`discovery.py ADDRESS` keeps this instance registered under /app/instances/ while it runs."""

import sys
from contextlib import suppress

import kvd

if len(sys.argv) != 2:
    sys.exit("usage: discovery.py ADDRESS")

with kvd.connect() as kv:
    while True:
        # An outage causes these errors. Any other, such as a wrong password, ends the program.
        with suppress(kvd.Unavailable, kvd.OutcomeUnknown, kvd.LeaseLost), kv.lease(ttl=10) as lease:
            # Each lease has its own key, so a delayed put can't replace a newer registration.
            kv.put(f"/app/instances/{lease.id}", sys.argv[1], lease=lease)
            print("registered", flush=True)
            lease.wait_lost()
