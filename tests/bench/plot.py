"""Draws the plots of the benchmarks as SVG."""

import math
import statistics

COLORS = {"kvd": "#0969da", "etcd": "#bc4c00"}
LEFT, RIGHT, TOP, BOTTOM = 70, 680, 65, 370


def axis(values, start, end):
    """Returns round ticks that enclose the values, and a function from a value to its position."""
    ticks = [digit * 10**power for power in range(-3, 9) for digit in (1, 2, 5)]
    low, high = max(t for t in ticks if t <= min(values)), min(t for t in ticks if t > max(values))
    return (
        [tick for tick in ticks if low <= tick <= high],
        lambda value: round(start + (end - start) * math.log(value / low, high / low), 1),
    )


def text(x, y, words, anchor="middle", color="#24292f"):
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{color}">{words}</text>'


def latency_plot(stores, limit):
    """`stores` is {name: {nodes: [milliseconds of each round]}}."""
    # A run that gave up during its warm-up has no latency.
    stores = {name: {nodes: rounds for nodes, rounds in store.items() if all(rounds)} for name, store in stores.items()}
    sizes = [size for store in stores.values() for size in store.items()]
    x_ticks, x = axis([nodes for nodes, _ in sizes] or [1], LEFT, RIGHT)
    y_ticks, y = axis([limit, *(ms for _, rounds in sizes for ms in rounds)], BOTTOM, TOP)
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 425" font-family="sans-serif" font-size="13">',
        '<rect width="730" height="425" fill="white"/>',
        text(LEFT, 26, "p99 write latency or watch delay, whichever is higher, in ms", "start"),
        text(LEFT, 46, "Dots are individual rounds and lines are medians.", "start", "#57606a"),
        text((LEFT + RIGHT) / 2, BOTTOM + 42, "Kubernetes nodes"),
    ]
    for tick in x_ticks:
        parts += [f'<path d="M{x(tick)} {TOP}V{BOTTOM}" stroke="#e5e7eb"/>', text(x(tick), BOTTOM + 20, f"{tick:,}")]
    for tick in y_ticks:
        parts += [
            f'<path d="M{LEFT} {y(tick)}H{RIGHT}" stroke="#e5e7eb"/>',
            text(LEFT - 8, y(tick) + 4, f"{tick:g}", "end"),
        ]
    parts += [
        f'<path d="M{LEFT} {y(limit)}H{RIGHT}" stroke="#24292f" stroke-dasharray="6 4"/>',
        text(RIGHT + 6, y(limit) + 4, "limit", "start"),
    ]
    for number, (name, store) in enumerate(stores.items()):
        color = COLORS[name]
        line = " ".join(f"{x(nodes)},{y(statistics.median(store[nodes]))}" for nodes in sorted(store))
        parts += [
            f'<polyline points="{line}" fill="none" stroke="{color}" stroke-width="2"/>',
            text(RIGHT - 65 * number, 46, f"&#9679; {name}", "end", color),
        ]
        parts += [
            f'<circle cx="{x(nodes)}" cy="{y(ms)}" r="3" fill="{color}" opacity="0.6"/>'
            for nodes, rounds in store.items()
            for ms in rounds
        ]
    return "\n".join([*parts, "</svg>\n"])


def timeline_panel(stores, left, top, first, last):
    width, height = 295, 110

    def x(second):
        return round(left + width * (second - first) / (last - first), 1)

    def y(ms):
        return round(top + height * (1 - math.log(max(ms, 0.5) / 0.5, 20_000)), 1)

    parts = [f'<path d="M{x(0)} {top}H{x(last)}v{height}H{x(0)}z" fill="#f3f4f6"/>']
    for ms, label in {1: "1 ms", 10: "10 ms", 100: "100 ms", 1000: "1 s", 10_000: "10 s"}.items():
        parts += [f'<path d="M{left} {y(ms)}h{width}" stroke="#d8dee4"/>', text(left - 6, y(ms) + 4, label, "end")]
    parts += [text(x(second), top + height + 15, f"{second} s") for second in range(0, last + 1, 5)]
    for name, (points, failures) in sorted(stores.items()):
        style = f'fill="none" stroke="{COLORS[name]}" stroke-width="2" stroke-linejoin="round"'
        parts.append(f'<polyline points="{" ".join(f"{x(at)},{y(ms)}" for at, ms in points)}" {style}/>')
        parts += [f'<path d="M{x(at)} {y(ms)}m-4 -4l8 8m0 -8l-8 8" {style}/>' for at, ms in failures]
    return parts


def timeline_plot(panels, first, last):
    """Draws latency from the second `first` to `last`, with two panels in a row.

    `panels` is {(title of the row, title): {store: (points, failures)}}. Both lists have (second, milliseconds).
    """
    height = 60 + 180 * math.ceil(len(panels) / 2)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 {height}" font-family="sans-serif" font-size="12">',
        f'<rect width="730" height="{height}" fill="white"/>',
        text(58, 22, "Mean put latency per half second", "start"),
        text(58, 40, "The fault starts at 0 s and persists. Crosses mark failed requests.", "start", "#57606a"),
    ]
    parts += [
        text(713 - 60 * number, 22, f"&#9679; {name}", "end", color)
        for number, (name, color) in enumerate(COLORS.items())
    ]
    for number, ((row, title), stores) in enumerate(panels.items()):
        left, top = 58 + 360 * (number % 2), 100 + 180 * (number // 2)
        if number % 2 == 0:
            parts.append(f'<g font-weight="bold">{text(left, top - 26, row, "start")}</g>')
        parts += [text(left, top - 9, title, "start", "#57606a"), *timeline_panel(stores, left, top, first, last)]
    return "\n".join([*parts, "</svg>\n"])


def recovery_panel(stores, agents, left, top):
    width, height = 285, 110
    longest = max((times[-1] for times in stores.values() if times), default=1)
    step = next(step for step in (0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 1000) if 5 * step > longest)

    def x(second):
        return round(left + width * second / (5 * step), 1)

    def y(count):
        return round(top + height * (1 - count / agents), 1)

    parts = [text(x(tick * step), top + height + 15, f"{tick * step:g} s") for tick in range(6)]
    for count in (0, agents // 2, agents):
        parts += [
            f'<path d="M{left} {y(count)}h{width}" stroke="#d8dee4"/>',
            text(left - 6, y(count) + 4, f"{count:,}", "end"),
        ]
    for number, (name, times) in enumerate(stores.items()):
        # Every tenth agent is enough for a smooth line.
        counts = [*range(1, len(times), 10), len(times)] if times else []
        steps = "".join(f"H{x(times[count - 1])}V{y(count)}" for count in counts)
        result = f"{times[-1]:.2f} s" if len(times) == agents else f"only {len(times)} agents"
        parts += [
            f'<path d="M{left} {y(0)}{steps}H{left + width}" fill="none" stroke="{COLORS[name]}" stroke-width="2"/>',
            text(left + 130 * number, top - 9, f"&#9679; {name}: {result}", "start", COLORS[name]),
        ]
    return parts


def recovery_plot(panels, agents, rounds):
    """Draws how many agents are up to date over time. `panels` is {title: {store: sorted seconds of the agents}}."""
    shown = "the best of two rounds" if rounds == 2 else "the median round"  # The lower median of two is the best.
    height = 60 + 180 * math.ceil(len(panels) / 2)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 {height}" font-family="sans-serif" font-size="12">',
        f'<rect width="730" height="{height}" fill="white"/>',
        text(58, 22, "Agents that are up to date", "start"),
        text(
            58,
            40,
            f"Processes start at 0 s. Lines show {shown} and the slowest of three rolling restarts.",
            "start",
            "#57606a",
        ),
    ]
    for number, (title, stores) in enumerate(panels.items()):
        left, top = 58 + 360 * (number % 2), 100 + 180 * (number // 2)
        parts += [
            f'<g font-weight="bold">{text(left, top - 26, title, "start")}</g>',
            *recovery_panel(stores, agents, left, top),
        ]
    return "\n".join([*parts, "</svg>\n"])


def ratio_plot(rows):
    """Draws a line for each row, sorted by its lowest ratio. `rows` is {(title, least ratio or 0): {age: ratio}}."""
    left, right, top, step = 345, 710, 84, 15
    bottom = top + step * len(rows)
    ticks, x = axis([0.5, 3, *(ratio for ages in rows.values() for ratio in ages.values())], left, right)
    height = bottom + 30

    def dot(at, y, age, color):
        fill = "white" if age == "new" else color
        return f'<circle cx="{at}" cy="{y}" r="3.5" fill="{fill}" stroke="{color}" stroke-width="1.5"/>'

    def target(at, y):
        return f'<path d="M{at} {y - 6}v12" stroke="#57606a" stroke-width="2"/>'

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 {height}" font-family="sans-serif" font-size="12">',
        f'<rect width="730" height="{height}" fill="white"/>',
        text(20, 22, "kvd's throughput relative to etcd, with one client", "start"),
        text(20, 40, "kvd is faster to the right of the line.", "start", "#57606a"),
        dot(left + 4, 36, "new", COLORS["kvd"]),
        text(left + 13, 40, "new store", "start"),
        dot(left + 94, 36, "aged", COLORS["kvd"]),
        text(left + 103, 40, "aged store, or the named history", "start"),
        target(right - 46, 36),
        text(right - 39, 40, "target", "start"),
    ]
    parts += [f'<path d="M20 {y}H{right}v{step}H20z" fill="#f3f4f6"/>' for y in range(top, bottom, 2 * step)]
    for tick in ticks:
        parts.append(f'<path d="M{x(tick)} {top}V{bottom}" stroke="{"#24292f" if tick == 1 else "#d8dee4"}"/>')
        if len(ticks) <= 12 or math.log10(tick).is_integer():
            parts += [text(x(tick), y, f"{tick:g}") for y in (top - 8, bottom + 16)]
    for number, ((title, least), ages) in enumerate(sorted(rows.items(), key=lambda row: -min(row[1].values()))):
        y = top + step * (number + 0.5)
        parts += [text(left - 10, y + 4, title, "end"), *([target(x(least), y)] if least else [])]
        parts += [dot(x(ratio), y, age, COLORS["kvd" if ratio >= 1 else "etcd"]) for age, ratio in ages.items()]
    return "\n".join([*parts, "</svg>\n"])
