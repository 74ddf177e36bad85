"""Checks that the clients of the other members go on while only one member is sick."""

import collections
import dataclasses
import json
import subprocess

from soak.machines import PASSWORD

# In seconds. Replacing a leader that hangs takes two, and a split vote two more. The rest is for a busy machine.
LONGEST_WAIT = 6


def send_crowd(program, member):
    """Runs tests/bench/crowd/soak.go. Returns how many of its calls were served, and the count of each error."""
    flags = [f"--endpoints=https://{member.endpoint}", f"--cacert={member.cluster.ca.cert}", f"--password={PASSWORD}"]
    served, errors = 0, collections.Counter()
    with subprocess.Popen([program, *flags, "soak"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as crowd:
        for verb, result in map(json.loads, crowd.stdout):
            if verb == "report":
                served += result["served"]
                errors.update(result["errors"])
            crowd.stdin.write(b"\n")
    assert crowd.returncode == 0, f"the program of the crowd has exited with status {crowd.returncode}"
    return served, errors


def longest_wait(windows, member, what, began, ended):
    """The longest time without a success. The judge sends nothing between its windows, so that time does not count."""
    longest = carried = 0
    for window in windows:
        first, last = max(began, window["Began"]), min(ended, window["Ended"])
        if first < last:
            successes = sorted(moment for moment in window["Successes"][member].get(what, []) if first < moment < last)
            moments = [first - carried, *successes, last]
            waits = [later - earlier for earlier, later in zip(moments, moments[1:])]
            longest, carried = max(longest, *waits), waits[-1]
    return longest


@dataclasses.dataclass
class Sickness:
    """The time from a fault of one member until its recovery, without any other fault."""

    kind: str
    member: str
    role: str
    others: dict  # The names of the other members, by their place in the judge's list.
    began: float
    ended: float
    crowd_served: int
    crowd_errors: dict

    def worst_wait(self, windows):
        """Returns the seconds, the member of the clients, and what they have waited for."""
        return max(
            (longest_wait(windows, place, what, self.began, self.ended), name, what)
            for place, name in self.others.items()
            for what in ("reads", "writes", "events")
        )

    def errors(self, windows):
        return [
            error
            for window in windows
            for error in window["Errors"]
            if error["Member"] in self.others and self.began < error["Sent"] < self.ended
        ]

    def complaints(self, windows):
        seconds, name, what = self.worst_wait(windows)
        if seconds > LONGEST_WAIT:
            yield f"the clients of {name} had no {what} for {seconds:.1f} s"
        refusals = [(error["Member"], error["Text"]) for error in self.errors(windows) if not error["Timeout"]]
        for (place, text), count in collections.Counter(refusals).items():
            yield f"{self.others[place]} failed {count} requests with `{text}`"
        for text, count in self.crowd_errors.items():
            yield f"{count} calls of the crowd failed with `{text}`"
