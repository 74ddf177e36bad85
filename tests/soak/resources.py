"""Measures the memory, files and descriptors of members, and finds those that creep up."""

import contextlib
import os
import pathlib
import shutil
import statistics

# A resource may exceed its earlier peak by this share, plus this amount.
SLACK = {"memory, MiB": (0.2, 0), "descriptors": (0, 16), "threads": (0, 2), "files": (0.2, 8), "disk, MiB": (0.2, 8)}
SHORTEST_RUN = 1800  # In seconds. In a shorter run, the caches and the log still grow.


def measure(member):
    """The values in the order of SLACK, or None if the member is down. Files that a repair has set aside count too."""
    process = member.process
    with contextlib.suppress(OSError):
        if process and process.poll() is None:
            folder = pathlib.Path(f"/proc/{process.pid}")
            return (
                int((folder / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20,
                len(os.listdir(folder / "fd")),
                len(os.listdir(folder / "task")),
                sum(len(files) for _, _, files in os.walk(member.data_dir)),
                shutil.disk_usage(member.disk).used >> 20,
            )


def trends(samples):
    """Yields each resource, its peak in the first half, its median in the last fifth, and the limit of that median."""
    for (name, (share, amount)), values in zip(SLACK.items(), zip(*samples)):
        peak = max(values[: len(values) // 2 + 1])
        yield name, peak, statistics.median_high(values[len(values) * 4 // 5 :]), int(peak * (1 + share)) + amount


def creeping(samples):
    return [f"{name}: {late}, limit {limit}" for name, _, late, limit in trends(samples) if late > limit]
