"""Sends requests in the background while a test causes faults."""

import itertools
import threading

from kvdtest.cluster import await_condition


class Load:
    """Calls each step again and again, in a thread of its own, until `finish` or the end of `cluster`.

    A step gets a number that no other call gets, and returns whether its request was acknowledged.
    If a step raises an exception, its thread ends, and `check` raises that exception in the test.
    """

    def __init__(self, *steps, cluster=None, pause=0):
        self.acknowledged, self.failures = [], []
        self.numbers = itertools.count(1)
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.repeat, args=(step, pause), daemon=True) for step in steps]
        if cluster:
            cluster.loads.append(self)
        for thread in self.threads:
            thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.finish()

    def repeat(self, step, pause):
        try:
            while not self.stopping.wait(pause):
                if step(number := next(self.numbers)):
                    self.acknowledged.append(number)
        except Exception as failure:
            self.failures.append(failure)

    def check(self):
        if self.failures:
            raise self.failures[0]

    def await_more(self, count):
        wanted = len(self.acknowledged) + count
        await_condition(f"{count} more acknowledged requests", lambda: self.check() or len(self.acknowledged) >= wanted)

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def finish(self):
        """Stops the threads, and returns the numbers of the acknowledged steps."""
        self.stop()
        self.check()
        return self.acknowledged


def write_new_keys(cluster):
    """Starts a Load that puts a new key in each step."""

    def put(number):
        return cluster.kvctl("put", f"w/{number:06}", str(number), check=False, timeout="5s").returncode == 0

    return Load(put, cluster=cluster)


def assert_acknowledged(cluster, acknowledged):
    """Checks that the cluster has these keys of write_new_keys."""
    words = cluster.kvctl("get", "w/", "--prefix").stdout.split()
    missing = {(f"w/{number:06}", str(number)) for number in acknowledged} - set(zip(words[::2], words[1::2]))
    assert not missing, "acknowledged writes are missing"
