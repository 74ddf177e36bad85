"""Draws latency against the number of nodes as SVG, with two logarithmic axes."""

import math
import statistics

COLORS = {"kvd": "#0969da", "etcd": "#bc4c00"}
LEFT, RIGHT, TOP, BOTTOM = 70, 680, 65, 370


def axis(values, start, end):
    """Returns round ticks that enclose the values, and a function from a value to its position."""
    ticks = [digit * 10 ** power for power in range(-3, 9) for digit in (1, 2, 5)]
    low, high = max(t for t in ticks if t <= min(values)), min(t for t in ticks if t > max(values))
    return ([tick for tick in ticks if low <= tick <= high],
            lambda value: round(start + (end - start) * math.log(value / low, high / low), 1))


def text(x, y, words, anchor="middle", color="#24292f"):
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{color}">{words}</text>'


def latency_plot(stores, limit):
    """`stores` is {name: {nodes: [milliseconds of each round]}}."""
    # A run that gave up during its warm-up has no latency.
    stores = {name: {nodes: rounds for nodes, rounds in store.items() if all(rounds)}
              for name, store in stores.items()}
    sizes = [size for store in stores.values() for size in store.items()]
    x_ticks, x = axis([nodes for nodes, _ in sizes] or [1], LEFT, RIGHT)
    y_ticks, y = axis([limit, *(ms for _, rounds in sizes for ms in rounds)], BOTTOM, TOP)
    parts = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 730 425" font-family="sans-serif" font-size="13">',
             '<rect width="730" height="425" fill="white"/>',
             text(LEFT, 26, "99th percentile of write latency or watch delay, whichever is higher, in ms", "start"),
             text(LEFT, 46, "Dots are single rounds, lines are medians.", "start", "#57606a"),
             text((LEFT + RIGHT) / 2, BOTTOM + 42, "Kubernetes nodes")]
    for tick in x_ticks:
        parts += [f'<path d="M{x(tick)} {TOP}V{BOTTOM}" stroke="#e5e7eb"/>',
                  text(x(tick), BOTTOM + 20, f"{tick:,}".replace(",", " "))]
    for tick in y_ticks:
        parts += [f'<path d="M{LEFT} {y(tick)}H{RIGHT}" stroke="#e5e7eb"/>',
                  text(LEFT - 8, y(tick) + 4, f"{tick:g}", "end")]
    parts += [f'<path d="M{LEFT} {y(limit)}H{RIGHT}" stroke="#24292f" stroke-dasharray="6 4"/>',
              text(RIGHT + 6, y(limit) + 4, "limit", "start")]
    for number, (name, store) in enumerate(stores.items()):
        color = COLORS[name]
        line = " ".join(f"{x(nodes)},{y(statistics.median(store[nodes]))}" for nodes in sorted(store))
        parts += [f'<polyline points="{line}" fill="none" stroke="{color}" stroke-width="2"/>',
                  text(RIGHT - 65 * number, 46, f"&#9679; {name}", "end", color)]
        parts += [f'<circle cx="{x(nodes)}" cy="{y(ms)}" r="3" fill="{color}" opacity="0.6"/>'
                  for nodes, rounds in store.items() for ms in rounds]
    return "\n".join([*parts, "</svg>\n"])
