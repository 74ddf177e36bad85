"""Takes a lock, reads a line, and writes it to /app/report only if it still holds the lock."""

import kvd

with kvd.connect() as kv, kv.lock("/app/lock") as lock:
    print("locked with token", lock.token, flush=True)
    report = input()  # This stands for work during which the lock may be lost.
    kv.put("/app/report", report, fence=lock)  # Raises kvd.LockLost in that case.
    print("written", flush=True)
