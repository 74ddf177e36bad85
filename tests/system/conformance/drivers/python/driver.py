"""The Python library's driver. ../../README.md describes the protocol."""

import json
import sys
import threading

import kvd

KINDS = "OutcomeUnknown Unavailable Unauthenticated PermissionDenied ConditionFailed Compacted LockHeld LockLost"
KINDS += " Unsupported InvalidRequest"

kv = kvd.connect()
handles = {}
output = threading.Lock()


def say(**message):
    with output:
        print(json.dumps(message), flush=True)


def describe(error):
    kind = type(error).__name__
    return {"error": kind if kind in KINDS.split() else "Other", "message": repr(error)}


def keep(name, handle):
    handles[name] = handle
    return handle


def report_events(name, watch):
    try:
        for event in watch:
            say(watch=name, key=event.key, value=event.pair and event.pair.text, revision=event.revision)
    except Exception as error:
        say(watch=name, **describe(error))


def run(op, key=None, value=None, name=None, prefix=None, ttl=None, fence=None, wait=None):
    match op:
        case "put":
            return kv.put(key, value, ttl=ttl, fence=fence and handles[fence])
        case "get":
            return (pair := kv.get(key)) and pair.text
        case "delete":
            return kv.delete(key) is not None
        case "increment":
            return kv.increment(key)
        case "scan":
            return {pair.key: pair.text for pair in kv.scan(prefix)}
        case "snapshot":
            return {pair.key: pair.text for pair in handles[name]}
        case "lock":
            return keep(name, kv.lock(key, ttl=ttl, wait=wait)).token
        case "held":
            return handles[name].held
        case "await_loss":
            return handles[name].wait_lost()
        case "create":
            kv.put(key, value, if_revision=0)
        case "append":
            kv.update(key, lambda pair: (pair.text if pair else "") + value)
        case "watch":
            threading.Thread(target=report_events, args=(name, kv.watch(prefix)), daemon=True).start()
        case "cache":
            keep(name, kv.cache(prefix))
        case "lease":
            kv.put(key, value, lease=keep(name, kv.lease(ttl)))
        case "release":
            handles[name].release()
        case _:
            raise NotImplementedError(op)
    return True


def respond(id, **request):
    try:
        say(id=id, result=run(**request))
    except Exception as error:
        say(id=id, **describe(error))


for line in sys.stdin:
    threading.Thread(target=respond, kwargs=json.loads(line), daemon=True).start()
