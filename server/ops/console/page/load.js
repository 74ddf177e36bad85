// The charts of the Cluster view. A member that is down reports no history, so the page keeps a copy.

import {chart} from './chart.js';
import {h} from './dom.js';
import {milliseconds, rate, visible} from './format.js';
import {redraw} from './route.js';
import {choice, heading} from './widgets.js';

const STEP_SECONDS = 5, WINDOW_SECONDS = 15 * 60;

const sum = values => values.reduce((a, b) => a + b);
const slowestMs = seconds => 1000 * Math.max(...seconds) || null;  // 0 means that there was no request.

// A series is [field of LoadHistory, label, color]. `combine` merges the values of the members.
const CHARTS = [
  {title: 'Requests per second', combine: sum, format: rate,
    series: [['reads', 'Reads', 'blue'], ['writes', 'Writes', 'teal'], ['failures', 'Failed', 'red']]},
  {title: 'Latency', combine: slowestMs, format: milliseconds,
    series: [['latency_p50', 'Median', 'blue'], ['latency_p99', '99th percentile', 'orange']]},
  {title: 'Watches', combine: sum, format: rate,
    series: [['watchers', 'Watchers', 'blue'], ['events', 'Events per second', 'teal']]},
];

let samples = new Map();  // Member ID -> time -> field of LoadHistory -> value.
let chosenId = '';  // The member whose load is shown. Empty for all members.

export function rememberLoad({members}) {
  if (!members) return;
  samples = new Map(members.map(({id, history: {time: times = [], ...fields} = {}}) => {
    const byTime = samples.get(id) ?? new Map();
    times.forEach((time, index) =>
      byTime.set(time, Object.fromEntries(Object.entries(fields).map(([name, values]) => [name, values[index]]))));
    for (const time of byTime.keys()) if (time < times.at(-1) - WINDOW_SECONDS) byTime.delete(time);
    return [id, byTime];
  }));
}

// Omits the newest time while some members have not reported it, because its sums would be too low.
function chartTimes({members, member_id: selfId}) {
  const newest = member => member?.history?.time?.at(-1);
  const known = [...samples.values()].flatMap(byTime => [...byTime.keys()]);
  const now = newest(members.find(member => member.id === selfId)) ?? Math.max(...known);
  const end = members.some(member => newest(member) === now - STEP_SECONDS) ? now - STEP_SECONDS : now;
  const oldest = Math.min(...known);
  const times = [];
  for (let time = Math.max(oldest, end - WINDOW_SECONDS); time <= end; time += STEP_SECONDS) times.push(time);
  return times;
}

function choose(id) {
  chosenId = id;
  redraw();
}

export function loadCharts(status) {
  if (!samples.has(chosenId)) chosenId = '';
  const histories = chosenId ? [samples.get(chosenId)] : [...samples.values()];
  const times = chartTimes(status);
  const rows = ({series, combine}) => times.map(time => {
    const known = histories.map(byTime => byTime.get(time)).filter(Boolean);
    const value = ([field]) => known.length ? combine(known.map(sample => sample[field])) : null;
    return [new Date(time * 1000), ...series.map(value)];
  });
  const options = [['', 'All members'], ...status.members.map(member => [member.id, visible(member.name)])];
  const hint = `Up to the last 15 minutes.${histories.length > 1 ? ' Latency is shown for the slowest member.' : ''}`;
  return [
    heading('h2', 'Load', hint, status.members.length > 1 && choice('Member', options, chosenId, choose)),
    h('div.charts', CHARTS.map(definition => chart(definition, rows(definition)))),
  ];
}
