"""Prints random requests in the format of contract_rows.h, without answers.

To compare kvd with etcd, record the answers of an empty etcd and play them against an empty kvd:

    python3 tests/unit/api/services/random_rows.py SEED [COUNT] > asked.txt
    contract_diff asked.txt ETCD --record > recorded.txt
    contract_diff recorded.txt KVD

Few keys, so that requests meet. random_rows.txt was made this way.
"""

import random
import sys

KEYS = ["a", "b", "ba", "bb", "c", r"c\000", r"\377"]
TARGETS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "VALUE": "value", "LEASE": "lease"}


class Requests:
    def __init__(self, seed):
        self.dice = random.Random(seed)
        self.revision = 1  # About the server's.

    def one_in(self, bound):
        return self.dice.randrange(bound) == 0

    def key(self):
        return "" if self.one_in(60) else f'key: "{self.dice.choice(KEYS)}" '

    def span(self, likely):
        if not self.one_in(likely):
            return self.key()
        return self.key() + f'range_end: "{self.dice.choice([*KEYS, chr(92) + "000", chr(92) + "000"])}" '

    def some_revision(self):
        return self.dice.choice([-2, -1, 0, self.revision + 3, *range(max(1, self.revision - 12), self.revision + 1)])

    def put(self, flags=("prev_kv", "ignore_value", "ignore_lease")):
        out = self.key()
        if not self.one_in(5):
            out += f'value: "{self.dice.randrange(4)}" '
        for field in flags:
            if self.one_in(6):
                out += f"{field}: true "
        if self.one_in(8):
            out += f"lease: {self.dice.choice([-1, 0, 7, 8])} "
        return out

    def delete(self):
        return self.span(2) + ("prev_kv: true " if self.one_in(2) else "")

    def put_in_txn(self):
        # etcd 3.7.3 ends itself if the transaction has deleted the key whose value or lease is kept.
        return self.put(flags=("prev_kv",))

    def range(self):
        out = self.span(2)
        if self.one_in(4):
            out += f"revision: {self.some_revision()} "
        if self.one_in(3):
            out += f"limit: {self.dice.randrange(-1, 4)} "
        if self.one_in(5):
            out += f"sort_order: {self.dice.randrange(3)} "
        if self.one_in(8):
            out += f"sort_target: {self.dice.randrange(5)} "
        for field in ("keys_only", "count_only", "serializable"):
            if self.one_in(8):
                out += f"{field}: true "
        for field in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
            if self.one_in(16):
                out += f"{field}: {self.some_revision()} "
        return out

    def compare(self):
        target, field = self.dice.choice(list(TARGETS.items()))
        number = self.dice.choice([0, 0, 1, 2, self.some_revision()])
        value = f'"{self.dice.randrange(4)}"' if target == "VALUE" else number
        out = f"{self.span(4)}target: {target} result: {self.dice.randrange(4)} "
        return out if self.one_in(8) else out + f"{field}: {value} "

    def txn(self, depth=0):
        out = "".join(f"compare {{ {self.compare()}}} " for _ in range(self.dice.randrange(3)))
        for branch in ("success", "failure"):
            for _ in range(self.dice.randrange(4)):
                kind = self.dice.choice(["put", "put", "range", "delete_range", "delete_range", "txn"])
                if kind == "txn" and depth < 2:
                    operation = self.txn(depth + 1)
                else:
                    operation = {"put": self.put_in_txn, "range": self.range}.get(kind, self.delete)()
                    kind = "delete_range" if kind == "txn" else kind
                out += f"{branch} {{ request_{kind} {{ {operation}}} }} "
        return out

    def next(self):
        self.revision += self.one_in(4)
        draw = self.dice.randrange(40)
        if draw < 8:
            return "KV/Put", self.put()
        if draw < 12:
            return "KV/DeleteRange", self.delete()
        if draw < 20:
            return "KV/Range", self.range()
        if draw < 23:
            return "KV/RangeStream", self.range()
        if draw < 38:
            return "KV/Txn", self.txn()
        if draw == 38:
            return "KV/Compact", f"revision: {self.some_revision() - 6} "
        return "Lease/LeaseGrant", f"ID: {self.dice.choice([7, 8])} TTL: 1000000 "


def main():
    requests = Requests(int(sys.argv[1]))
    for _ in range(int(sys.argv[2]) if len(sys.argv) > 2 else 1000):
        method, request = requests.next()
        print(f"{method} | {request.strip()} |")


main()
