// The Cluster view: problems, quorum, members, backup, load and events. The server diagnoses the problems.

import {onClientPort} from './api.js';
import {h} from './dom.js';
import {capitalize, count, duration, hexId, milliseconds, plural, size, utcTime, visible} from './format.js';
import {loadCharts} from './load.js';
import {badge, card, facts, meter, muted, prose, table} from './widgets.js';

export const title = 'Cluster';

const isUp = member => member.role !== 'DOWN';
const toneOf = problem => problem.severity === 'CRITICAL' ? 'critical' : 'warning';

export function health({problems = []}) {
  if (!problems.length) return {label: 'Healthy', tone: 'good'};
  return {label: plural(problems.length, 'problem'), tone: toneOf(problems[0])};
}

function quorum({members = [], spare_voters: spare = 0}) {
  const voters = members.filter(member => member.voter);
  return voters.length > 0 && h('div.quorum',
    h('div.voters', {'aria-hidden': true}, voters.map(voter => h('span', {class: isUp(voter) ? 'good' : 'critical'}))),
    h('strong', `${voters.filter(isUp).length} of ${plural(voters.length, 'voter')} up`),
    muted(spare < 0 ? 'Quorum is lost.'
      : spare === 0 ? 'Cannot tolerate a voter failure.' : `Can tolerate losing ${plural(spare, 'voter')}.`));
}

function verdict(status, stale) {
  const row = (tone, summary, text) => h('li', {class: tone},
    h('span.sign', {role: 'img', 'aria-label': tone}, {good: '✓', warning: '!', critical: '✕'}[tone]),
    h('div', h('h2', prose(summary)), text && h('p', prose(text))));
  return h('section.card.verdict', {class: health(status).tone},
    h('ul', status.problems?.map(problem => row(toneOf(problem), capitalize(problem.summary), problem.next_step)) ??
      (stale ? row('warning', 'Cluster status is unknown', 'The cluster was healthy before the connection was lost.')
        : row('good', 'The cluster is healthy', 'No member reports a problem.'))),
    quorum(status));
}

function totals(members) {
  const newest = members.reduce((a, b) => Number(b.applied_index ?? 0) > Number(a.applied_index ?? 0) ? b : a);
  return facts('card totals', [
    ['Keys', count(newest.keys)],
    ['Data', size(newest.data_bytes)],
    ['Revision', count(newest.revision)],
    ['Leases', count(newest.leases)],
    ['Connections', count(members.reduce((sum, member) => sum + Number(member.connections ?? 0), 0))],
  ]);
}

function vitalFacts(vitals = {}) {
  const {processor_throttled: throttled, round_trips: trips} = vitals;
  const time = ms => milliseconds(Math.round(ms * 10) / 10);
  const percent = share => `${Math.round(100 * share)}%`;
  const known = (value, format) => value === undefined ? muted('unknown') : format(value);
  const marked = (cause, content) => vitals.slow_cause === cause ? h('strong.slow.warning', content) : content;
  return [
    ['Sync', marked('disk', known(vitals.sync_ms, time))],
    ['CPU', marked('processor', [
      known(vitals.processor_use, use => `${percent(use)} used`),
      vitals.processor_delay_ms !== undefined && `, ${time(vitals.processor_delay_ms)} delay`,
      throttled !== undefined && `, ${percent(throttled)} throttled`,
    ])],
    trips && ['Round trips', marked('link', trips.map(({to, ms = 0}) => `${visible(to)} ${time(ms)}`).join(', '))],
  ];
}

function memberFacts(member) {
  const {data_bytes: data, data_bytes_max: quota, disk_used_bytes: used = 0, disk_free_bytes: free = 0} = member;
  const usage = (part, whole) => meter(part, whole, part / whole > 0.8 ? 'warning' : 'accent');
  return [
    facts('inline', [
      ['Version', visible(member.version)],
      ['Uptime', duration(member.uptime_seconds)],
      ['Lag', count(member.lag), muted(member.lag === '1' ? ' entry' : ' entries')],
      ['Memory', size(member.memory?.resident)],
    ]),
    facts('rows', [
      ['Data', size(data), quota && [muted(` of ${size(quota)}`), usage(data, quota)]],
      ['Disk', size(used), muted(`, ${size(free)} free`), usage(used, Number(used) + Number(free))],
      ...vitalFacts(member.vitals),
      ...(member.certificates ?? []).map(({port, seconds_left: left}) =>
        [`${capitalize(port)} certificate`, left > 0 ? `expires in ${duration(left)}` : badge('Expired', 'critical')]),
    ]),
  ];
}

function memberCard(member, allAlarms) {
  const role = member.standby && isUp(member) ? 'STANDBY' : member.role ?? 'unknown';
  const alarms = new Set(allAlarms.filter(alarm => alarm.member_id === member.id).map(alarm => alarm.type));
  return h('li.card.member', {key: member.id, class: (!isUp(member) || alarms.size > 0) && 'critical'},
    h('div.name',
      h('h3', visible(member.name)),
      [...alarms].map(type => badge(`Alarm ${type}`, 'critical')),
      member.vitals?.slow_cause && badge(`Slow ${visible(member.vitals.slow_cause)}`, 'warning'),
      isUp(member) && !member.leader_id && badge('No leader', 'warning'),
      badge(capitalize(role.toLowerCase()), {LEADER: 'accent', DOWN: 'critical'}[role])),
    h('p.muted', [...member.client_urls ?? [], hexId(member.id)].map(visible).join(' · ')),
    isUp(member) ? memberFacts(member) : h('p.failure', visible(member.error)));
}

function backupCard({backup, members}) {
  if (!backup) {
    return h('section.card.backup', h('h2', 'Backup'),
      h('p.muted', prose('Continuous backup is off. Enable it with `--backup-url` (`backup.url` in the Helm chart).')));
  }
  const {restorable_time: restorable, lag_seconds: lag, verified_time: verified} = backup;
  const uploaders = members.filter(member => member.backup?.uploads).map(member => visible(member.name));
  return h('section.card.backup',
    h('h2', 'Backup', !backup.encrypted && badge('Not encrypted', 'warning'),
      backup.has_hole && badge('Has a gap', 'warning'), backup.other_timelines?.length > 0 && badge('Forked', 'warning')),
    facts('', [
      ['Restorable up to', restorable
        ? [utcTime(restorable), muted(`, revision ${count(backup.restorable_revision)}`)] : 'No backup yet'],
      backup.first_time && ['Restorable from', [utcTime(backup.first_time), muted(`, revision ${count(backup.first_revision)}`)]],
      restorable && ['Writes backed up', lag ? `All but the last ${duration(lag)}` : 'All'],
      ['Uploader', uploaders.join(', ') || 'None'],
      ['Last verification', verified ? utcTime(verified) : 'Never'],
    ]));
}

function eventsCard({events = []}) {
  return card({id: 'events', title: 'Events', hint: 'The last 100, newest first. They are lost if all members stop at the same time.'},
    h('div.scroll', {tabindex: 0}, table({
      columns: [
        ['Time', event => utcTime(Math.floor(event.time_ms / 1000))],
        ['Event', event => [badge(capitalize(String(event.kind).toLowerCase())), ' ', visible(event.summary)], 'wide'],
        ['Reason', event => visible(event.reason), 'wide'],
      ],
      rows: [...events].reverse(),
      keyOf: event => event.id,
      ifEmpty: 'No events.',
    })));
}

export function show(status, {stale}) {
  const {members = []} = status;
  const self = members.find(member => member.id === status.member_id);
  const alarms = members.flatMap(member => member.alarms ?? []);
  return [
    h('h1.spoken', title),
    verdict(status, stale),
    members.length > 0 && [
      totals(members),
      h('h2.spoken', 'Members'),
      h('ul.members', members.map(member => memberCard(member, alarms))),
      backupCard(status),
      loadCharts(status),
      eventsCard(status),
    ],
    h('footer.muted',
      self && h('p', `Cluster ${hexId(status.cluster_id)}, as seen by member ${visible(self.name)}.`),
      !onClientPort && h('p', 'Keys, activity, leases and locks are on the client port, at ',
        h('code', `${visible(self?.client_urls?.[0])}/ui/`))),
  ];
}
