// A line chart in SVG.

import {h} from './dom.js';
import {clockTime} from './format.js';
import {redraw} from './route.js';
import {muted} from './widgets.js';

let pointedTime;  // The legends show the values at this time, or the newest values if it is undefined.

function pointAt(time) {
  pointedTime = time;
  redraw();
}

// Returns round, whole numbers from 0 to at least `peak`.
function gridValues(peak) {
  const unit = 10 ** Math.max(0, Math.floor(Math.log10(peak / 4)));
  const step = unit * [1, 2, 5, 10].find(factor => 4 * unit * factor >= peak);
  return Array.from({length: Math.ceil(peak / step) + 1}, (_, index) => index * step);
}

// All coordinates are percentages of the plot.
function plot({series, format}, rows, pointed) {
  const end = Number(rows.at(-1)[0]);
  const begin = Math.min(rows[0][0], end - 60000);
  const grid = gridValues(Math.max(1, ...rows.flatMap(row => row.slice(1))));
  const x = time => 100 * (time - begin) / (end - begin);
  const y = value => 100 - 100 * value / grid.at(-1);
  const curve = column => rows.map((row, index) => !Number.isFinite(row[column]) ? '' :
    `${Number.isFinite(rows[index - 1]?.[column]) ? 'L' : 'M'}${x(row[0])} ${y(row[column])}h0`).join('');
  const onpointermove = event => {
    const box = event.currentTarget.getBoundingClientRect();
    const distance = ([time]) => Math.abs(x(time) - 100 * (event.clientX - box.left) / box.width);
    pointAt(Number(rows.reduce((best, row) => distance(row) < distance(best) ? row : best)[0]));
  };
  return [
    h('div.values', grid.map(value => h('span', format(value)))),
    h('svg', {viewBox: '0 0 100 100', preserveAspectRatio: 'none', onpointermove, onpointerleave: () => pointAt()},
      h('path.rules', {d: grid.map(value => `M0 ${y(value)}H100`).join('') + (pointed ? `M${x(pointed[0])} 0V100` : '')}),
      series.map(([, , color], index) => h('path', {d: curve(index + 1), style: {stroke: `var(--${color})`}}))),
    h('div.times', [begin, (begin + end) / 2, end].map(time => h('span', clockTime(time)))),
  ];
}

// A row is a Date, then one value for each series. Null makes a gap.
export function chart(definition, rows) {
  const {title, series, format} = definition;
  const pointed = rows.find(([time]) => Number(time) === pointedTime);
  const [time, ...values] = pointed ?? rows.at(-1) ?? [];
  const peaks = series.map(([, label], index) =>
    `${label}: at most ${format(Math.max(0, ...rows.map(row => row[index + 1])))}.`);
  return h('section.card.chart',
    h('h3', title, pointed && muted(` at ${clockTime(time)}`)),
    h('dl.legend', series.map(([, label, color], index) => h('div',
      h('dt', h('span', {style: {background: `var(--${color})`}}), label),
      h('dd', Number.isFinite(values[index]) ? format(values[index]) : '–')))),
    rows.length < 2 ? h('p.plot.empty', 'The chart appears in a few seconds.') : h('div.plot',
      {role: 'img', 'aria-label': peaks.join(' ')}, plot(definition, rows, pointed)));
}
