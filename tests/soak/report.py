"""Writes the report of a soak: report.md, soak.svg, faults.txt and resources.json."""

import collections
import json
import math
import time

from soak.bystanders import LONGEST_WAIT
from soak.nemesis import KINDS, SINGLE_KINDS
from soak.resources import trends

LEFT, WIDTH, COLUMNS = 140, 740, 370
BLUE, ORANGE, RED, GRAY = "#1f6fb2", "#e08a1e", "#c0392b", "#555"
GREEN, PALE_GREEN = "#2e7d32", "#e6f4e6"
ROWS = [*KINDS, "crowd"]


def percentile(values, share):
    return sorted(values)[int(len(values) * share)]


def clock(moment):
    return time.strftime("%T", time.gmtime(moment))


class Report:
    def __init__(self, folder, title):
        self.folder, self.title, self.began = folder, title, time.time()
        self.faults, self.sicknesses, self.single_phases, self.checks = [], [], [], []
        self.samples = collections.defaultdict(list)  # What resources.measure returned, by the name of a row.

    def windows(self):
        return [json.loads(line) for line in (self.folder / "windows.jsonl").read_text().split("\n")[:-1]]

    def complaints(self, windows):
        return [
            f"{clock(sickness.began)}, {sickness.kind} of the {sickness.role} {sickness.member}: {complaint}"
            for sickness in self.sicknesses
            for complaint in sickness.complaints(windows)
        ]

    def describe_sicknesses(self, windows):
        minutes = sum(ended - began for began, ended in self.single_phases) / 60
        yield (
            f"For {minutes:.0f} minutes, only one member was sick at a time. The table shows the clients of the other "
            f"members. They may wait {LONGEST_WAIT} s for a read, a write or an event.\n"
        )
        yield "| fault | times | of the leader | longest wait | failed requests | calls of crowds: served | failed |"
        yield "|---|---|---|---|---|---|---|"
        for kind in SINGLE_KINDS:
            if cases := [sickness for sickness in self.sicknesses if sickness.kind == kind]:
                cells = [
                    kind.replace("_", " "),
                    len(cases),
                    sum(case.role == "leader" for case in cases),
                    f"{max(case.worst_wait(windows)[0] for case in cases):.1f} s",
                    sum(len(case.errors(windows)) for case in cases),
                    sum(case.crowd_served for case in cases),
                    sum(sum(case.crowd_errors.values()) for case in cases),
                ]
                yield f"| {' | '.join(map(str, cells))} |"
        for complaint in self.complaints(windows):
            yield f"\n**Failure:** {complaint}."

    def write(self, verdict):
        windows, now = self.windows(), time.time()
        total = {name: sum(w[name] for w in windows) for name in "Reads Writes Events Unknown Applied Late".split()}
        counts = collections.Counter(fault.kind for fault in self.faults)
        lines = [
            f"# Soak: {verdict}\n",
            f"{self.title}, {time.strftime('%Y-%m-%d', time.gmtime(now))}, {(now - self.began) / 60:.0f} minutes.\n",
            "![Latency, failed requests and faults over time](soak.svg)\n",
            f"- etcd's validators accepted {len(windows)} windows, with {total['Reads']} reads, "
            f"{total['Writes']} writes and {total['Events']} watch events.",
            f"- {total['Unknown']} more writes got an error or no response. {total['Applied']} of them took effect, "
            f"{total['Late']} in a later window.",
            f"- {len(self.faults)} faults: {', '.join(f'{k} {counts[k]}' for k in ROWS).replace('_', ' ')}.",
            *(f"- {check}" for check in self.checks),
            "\n## One sick member\n",
            *self.describe_sicknesses(windows),
            "\n## Resources\n",
            "| member | resource | peak in the first half | median in the last fifth | limit |\n|---|---|---|---|---|",
            *(f"| {who} | {' | '.join(map(str, row))} |" for who, rows in self.samples.items() for row in trends(rows)),
        ]
        (self.folder / "report.md").write_text("\n".join(lines) + "\n")
        (self.folder / "soak.svg").write_text(self.plot(windows, now))
        (self.folder / "resources.json").write_text(json.dumps(self.samples))
        with open(self.folder / "faults.txt", "w") as file:
            for fault in self.faults:
                length = f"{fault.ended - fault.began:.1f} s" if fault.ended else "unfinished"
                print(clock(fault.began), length, fault.kind, fault.details, file=file)

    def plot(self, windows, now):
        seconds, parts = now - self.began, []
        step = math.ceil(seconds / COLUMNS)

        def x(moment):
            return LEFT + WIDTH * max(0, moment - self.began) / seconds

        def y(microseconds):  # From 0.1 ms to 10 s.
            return 230 - 40 * max(0, math.log10(microseconds) - 2)

        def text(left, top, words, anchor="end", color=GRAY):
            parts.append(f'<text x="{left:.0f}" y="{top + 4:.0f}" text-anchor="{anchor}" fill="{color}">{words}</text>')

        def box(left, top, width, height, color):
            parts.append(f'<path d="M{left:.1f} {top:.1f}h{width:.1f}v{height:.1f}h-{width:.1f}z" fill="{color}"/>')

        latencies, failures = collections.defaultdict(list), collections.Counter()
        for window in windows:
            for second, values in window["Microseconds"].items():
                latencies[int(second) // step * step] += values
            for error in window["Errors"]:
                failures[int(error["Sent"]) // step * step] += 1
        bottom, column = 375 + 15 * len(ROWS), WIDTH * step / seconds
        text(LEFT + WIDTH, 14, "green: only one member is faulty", color=GREEN)
        for began, ended in self.single_phases:
            box(x(began), 30, x(ended) - x(began), bottom - 30, PALE_GREEN)
        for power, label in enumerate(["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"], 2):
            box(LEFT, y(10**power), WIDTH, 1, "#e4e4e4")
            text(LEFT - 8, y(10**power), label)
        for minute in range(0, int(seconds / 60) + 1, math.ceil(seconds / 800)):
            box(x(self.began + 60 * minute), 30, 1, bottom - 30, "#e4e4e4")
            text(x(self.began + 60 * minute), bottom + 12, f"{minute} min", "middle")
        text(LEFT, 14, "latency of successful requests:", "start")
        for left, label, share, color in (270, "99th percentile", 0.99, ORANGE), (200, "median", 0.5, BLUE):
            text(LEFT + left, 14, label, "start", color)
            path = "".join(  # The line has a gap where no request succeeded.
                f"{'L' if moment - step in latencies else 'M'}{x(moment):.1f} {y(percentile(values, share)):.0f}"
                for moment, values in sorted(latencies.items())
            )
            parts.append(f'<path d="{path}" fill="none" stroke="{color}"/>')
        text(LEFT - 8, 262, "failed requests")
        text(LEFT - 8, 278, "0 to 100 %")
        box(LEFT, 245, WIDTH, 50, "#0000000d")
        for moment, count in failures.items():
            height = 50 * count / (count + len(latencies[moment]))
            box(x(moment), 295 - height, column, height, RED)
        for row, words in enumerate(["longest wait at the", "other members", f"0 to {LONGEST_WAIT} s"]):
            text(LEFT - 8, 319 + 16 * row, words)
        box(LEFT, 310, WIDTH, 50, "#0000000d")
        for sickness in self.sicknesses:
            share = sickness.worst_wait(windows)[0] / LONGEST_WAIT
            left, height = x(sickness.began), 50 * min(1, share)
            box(left, 360 - height, x(sickness.ended) - left, height, RED if share > 1 else GREEN)
        for row, kind in enumerate(ROWS):
            text(LEFT - 8, 380 + 15 * row, kind.replace("_", " "))
        for fault in self.faults:
            width = max(1, x(fault.ended or now) - x(fault.began))
            box(x(fault.began), 375 + 15 * ROWS.index(fault.kind), width, 10, GRAY)
        return (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 910 {bottom + 28}" font-family="sans-serif" '
            'font-size="12">\n<rect width="100%" height="100%" fill="white"/>\n' + "\n".join(parts) + "\n</svg>\n"
        )
