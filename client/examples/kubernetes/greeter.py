import time

import kvd

with kvd.connect("kvd", ca_file="/run/kvd/ca.crt", token_file="/run/kvd/token") as kv:
    while True:
        try:
            revision = kv.put("/greeter/greeting", "hello")
            print(f"hello at revision {revision}")
        except kvd.Error as error:
            print(f"{type(error).__name__}: {error}")
        time.sleep(2)
