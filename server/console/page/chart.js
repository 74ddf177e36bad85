// A line chart, drawn by dygraphs. The library writes labels as HTML, so it gets only numbers and constants.

import {h} from './dom.js';
import {clockTime} from './format.js';
import {redraw} from './route.js';
import {muted} from './widgets.js';

// Omits the library's legend, because the Content-Security-Policy forbids its style attributes.
Dygraph.PLUGINS = [Dygraph.Plugins.Axes, Dygraph.Plugins.Grid];

const graphs = new Map();  // Title -> {element, graph, drawn}.
let pointedTime;           // The legends show the values at this time. Undefined: the newest values.

function pointAt(time) {
  pointedTime = time;
  redraw();
}

function plot(element, {title, series, format}, rows) {
  const color = name => getComputedStyle(element).getPropertyValue(`--${name}`).trim();
  const end = Number(rows.at(-1)[0]);
  const options = {
    labels: ['Time', ...series.map(([, label]) => label)],
    colors: series.map(([, , name]) => color(name)),
    gridLineColor: color('line'), axisLineColor: color('line'), gridLineWidth: 1, axisLabelFontSize: 11,
    strokeWidth: 1.75, fillGraph: true, fillAlpha: 0.08,
    dateWindow: [Math.min(rows[0][0], end - 60000), end],
    valueRange: [0, 1.15 * Math.max(1, ...rows.flatMap(row => row.slice(1)))],
    axes: {
      x: {drawGrid: false, pixelsPerLabel: 70},
      y: {axisLabelFormatter: value => format(value), axisLabelWidth: 42, pixelsPerLabel: 30},
    },
    interactionModel: {},  // No zoom, so that a finger on a chart scrolls the page.
    highlightCallback: (_, time) => pointAt(time),
    unhighlightCallback: () => pointAt(undefined),
  };
  const drawn = JSON.stringify([rows, options.colors]);
  const old = graphs.get(title);
  if (old?.element !== element) {
    old?.graph.destroy();
    graphs.set(title, {element, drawn, graph: new Dygraph(element, rows, options)});
  } else if (old.drawn !== drawn) {
    old.drawn = drawn;
    old.graph.updateOptions({file: rows, ...options});
  }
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
      {role: 'img', 'aria-label': peaks.join(' '), draw: element => plot(element, definition, rows)}));
}
