// The Activity view: the prefixes and clients that cause the load, quotas, slow requests and lagging watchers.

import {call} from './api.js';
import {h} from './dom.js';
import {clockTime, count, fromBase64, milliseconds, rate, size} from './format.js';
import {link, navigate} from './route.js';
import {badge, button, card, choice, facts, heading, keyName, meter, muted, notice, prose, table} from './widgets.js';

export const title = 'Activity';
export const load = () => call('kvd/activity');

const SHORT_LIST = 8;
const RATES = [['reads', 'Reads', rate], ['writes', 'Writes', rate], ['events', 'Events', rate],
  ['bytes', 'Bytes', size]];
const PHASES = ['queue', 'log', 'followers', 'apply', 'read'];

const detail = (...content) => h('p.detail', content);

function clientName({address = 'unknown', port, user} = {}) {
  const host = port && address.includes(':') ? `[${address}]` : address;
  return [h('span.mono', host, port && `:${port}`), user && [' ', badge(keyName(fromBase64(user), 60))]];
}

function prefixLink(encoded) {
  const prefix = fromBase64(encoded);
  return prefix ? link('keys', {prefix}, keyName(prefix)) : muted('All other keys');
}

function phases(request) {
  return PHASES.map(phase => [phase, request[`${phase}_ms`]])
    .filter(([, ms]) => ms >= request.total_ms / 20)
    .sort((a, b) => b[1] - a[1])
    .map(([phase, ms]) => `${phase} ${milliseconds(ms)}`).join(', ');
}

// A card with the first rows of a table. The parameter `all` names the card that shows all rows.
function listCard(params, {id, title, hint, rows = [], ...definition}) {
  const all = params.all === id;
  const controls = rows.length > SHORT_LIST &&
    button(all ? 'Show fewer' : `Show all ${rows.length}`, () => navigate('activity', {...params, all: all ? '' : id}));
  return card({id, title, hint, controls}, table({rows: all ? rows : rows.slice(0, SHORT_LIST), ...definition}));
}

// A number with its limit. JSON has both as strings, and a limit of 0 means no limit.
function quotaUse(format, used = 0, limit = 0) {
  if (!Number(limit)) return format(used);
  const tone = used / limit >= 1 ? 'critical' : used / limit >= 0.8 ? 'warning' : 'accent';
  return [`${format(used)} of ${format(limit)}`, meter(used, limit, tone)];
}

const QUOTA_COLUMNS = [
  ['Prefix', row => prefixLink(row.quota.prefix)],
  ['Bytes', row => row.measuring ? muted('measuring') : quotaUse(size, row.bytes, row.quota.bytes), 'number'],
  ['History', row => row.measuring ? muted('–') : size(row.history_bytes), 'number'],
  ['Keys', row => quotaUse(count, row.keys, row.quota.keys), 'number'],
  ['Max writes/s', ({quota}) => Number(quota.writes_per_second) ? count(quota.writes_per_second) : muted('–'), 'number'],
  ['Rejected', row => count(row.refusals), 'number'],
];

export function show(activity, params) {
  const {total = {}, missing_members: missing} = activity;
  const {by = ''} = params;
  const sorted = (rows = []) => [...rows].sort((a, b) => (b.rates?.[by] ?? 0) - (a.rates?.[by] ?? 0));
  const rateColumns = RATES.map(([field, label, format]) => [`${label}/s`,
    ({rates = {}}) => rates[field] ? [format(rates[field]), meter(rates[field], total[field])] : muted('–'), 'number']);
  return [
    heading('h1', title, 'Estimated over the last 10 seconds, across all members.',
      choice('Sort by', [['', 'Busiest'], ...RATES], by, field => navigate('activity', {...params, by: field}))),
    missing && notice(`These members did not respond and are not included: ${missing.join(', ')}.`),
    facts('card totals', RATES.map(([field, label, format]) => [`${label} per second`, format(total[field])])),
    listCard(params, {
      id: 'prefixes', title: 'Busiest prefixes', ifEmpty: 'No key activity in the last 10 seconds.',
      rows: sorted(activity.prefixes), keyOf: row => row.prefix ?? '',
      columns: [
        ['Prefix', row => prefixLink(row.prefix)],
        ['Busiest client', row => row.busiest_client && clientName(row.busiest_client), 'wide'],
        ...rateColumns,
      ],
    }),
    listCard(params, {
      id: 'clients', title: 'Busiest clients', ifEmpty: 'No key activity in the last 10 seconds.',
      rows: sorted(activity.clients), keyOf: row => JSON.stringify([row.client, row.busiest_port]),
      columns: [
        ['Client', ({client, busiest_port: port, busiest_port_share: share = 0}) =>
          [clientName(client), port && h('span.detail', ` ${Math.round(100 * share)}% from port ${port}`)]],
        ['Busiest prefix', row => prefixLink(row.busiest_prefix), 'wide'],
        ...rateColumns,
      ],
    }),
    activity.quotas && listCard(params, {
      id: 'quotas', title: 'Quotas', hint: 'Bytes include history. Rejected requests are counted since each member last started.',
      rows: activity.quotas, keyOf: row => row.quota.prefix, columns: QUOTA_COLUMNS,
    }),
    listCard(params, {
      id: 'slow', title: 'Slow requests',
      ifEmpty: prose('No request took longer than `--warning-unary-request-duration`.'),
      rows: activity.slow_requests, keyOf: row => `${row.time_ms} ${row.total_ms}`,
      columns: [
        ['Request', row => [row.method, ' ', row.result !== 'OK' && badge(row.result, 'critical'),
          detail(keyName(fromBase64(row.key)))]],
        ['Client', row => clientName(row.client), 'wide'],
        ['Duration', row => [h('strong', milliseconds(row.total_ms)), detail(phases(row))]],
        ['Finished', row => [clockTime(row.time_ms), detail('on ', prose(row.member))]],
      ],
    }),
    listCard(params, {
      id: 'lagging', title: 'Lagging watchers', ifEmpty: 'All watchers are up to date.',
      rows: activity.lagging_watchers, keyOf: row => JSON.stringify([row.client, row.key]),
      columns: [
        ['First key', row => keyName(fromBase64(row.key))],
        ['Client', row => [clientName(row.client), detail('on ', prose(row.member))], 'wide'],
        ['Cause', row => row.blocked ? 'The client is reading too slowly.' : 'The watcher is catching up on old revisions.'],
        ['Revisions behind', row => count(row.revisions_behind), 'number'],
      ],
    }),
  ];
}
