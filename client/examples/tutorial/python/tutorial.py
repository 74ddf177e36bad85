"""The program of docs/develop/tutorial.md."""

import kvd

with kvd.connect() as kv:
    kv.delete_prefix("/tutorial/")

    kv.put("/tutorial/color", "blue")
    color = kv.get("/tutorial/color")  # None if the key doesn't exist.
    assert color
    print("color is", color.text)

    with kv.watch("/tutorial/") as watch:
        for new in "green", "red":
            try:
                kv.put("/tutorial/color", new, if_revision=color.revision)
                print("swapped to", new)
            except kvd.ConditionFailed:  # The first put has changed the revision.
                print("not swapped to", new)
        print("visits:", kv.increment("/tutorial/visits"))
        kv.put("/tutorial/session", "alice", ttl=2)

        for event in watch:
            if event.pair is None:
                print("delete", event.key)
                break
            print("put", event.key, event.pair.text)

    with kv.cache("/tutorial/flags/") as flags:
        flags.wait_for(kv.put("/tutorial/flags/dark", "on"))
        print("dark mode is", flags["/tutorial/flags/dark"].text)

    with kv.lock("/tutorial/lock") as lock:
        kv.put("/tutorial/report", "done", fence=lock)
        print("wrote the report under the lock")
