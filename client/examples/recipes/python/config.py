"""Prints the settings under /app/config/ at the start and after each change."""

import math

import kvd

# Only loading the cache can time out. After that, it survives any outage.
with kvd.connect() as kv, kv.cache("/app/config/", timeout=math.inf) as cache:
    for settings in cache.snapshots():
        print("settings:", *(f"{key}={settings[key].text}" for key in sorted(settings)), flush=True)
