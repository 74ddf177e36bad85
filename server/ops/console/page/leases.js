// The Leases and locks view: the time left, the keys, and who holds or waits for each lock.

import {call} from './api.js';
import {h} from './dom.js';
import {count, duration, fromBase64, hexId} from './format.js';
import {link, navigate} from './route.js';
import {badge, card, heading, keyLink, keyName, meter, muted, notice, pager, table} from './widgets.js';

export const title = 'Leases and locks';
export const readsStore = true;
export const load = ({from}) => Promise.all([call('kvd/browse/locks'), call('kvd/browse/leases', {from})]);

const MAX_KEY_COUNT = 1000;  // The member stops counting here.

function timeLeft({seconds_left: left, ttl_seconds: ttl}) {
  return [left === undefined ? 'unknown' : duration(left), muted(` of ${duration(ttl)}`), meter(left, ttl)];
}

const ownerOf = ({owner}) => owner && muted(' owned by ', keyName(fromBase64(owner), 60));

function leaseKeys({keys = [], key_count: total = 0}) {
  if (!total) return muted('No keys');
  return [
    keys.map(key => h('p', {key}, keyLink(fromBase64(key)))),
    total > keys.length && h('p.detail', `${count(total)}${total >= MAX_KEY_COUNT ? ' or more' : ''} in total`),
  ];
}

function queue({candidates = [], candidate_count: total}) {
  return [
    h('ol.queue', candidates.map(({key, value, lease = {}}, position) => h('li', {key},
      position ? badge('Waiting') : badge('Holder', 'good'),
      h('span', value && [h('strong', keyName(fromBase64(value), 60)), ' '],
        muted('lease ', h('span.mono', hexId(lease.id))), ownerOf(lease)),
      h('span.number', timeLeft(lease))))),
    total > candidates.length && h('p.detail', `${count(total - candidates.length)} more waiting.`),
  ];
}

export function show([{locks, incomplete}, {leases, next}], {from}) {
  const lockLink = name => link('keys', {prefix: `${name}/`}, keyName(name));
  return [
    heading('h1', title, 'When a lease expires, kvd deletes its keys and releases its locks.'),
    card({id: 'locks', title: 'Locks and elections'},
      incomplete && notice('This list is incomplete, because there are too many leases, keys or locks.'),
      table({
        columns: [['Name', lock => lockLink(fromBase64(lock.name)), 'third'], ['Holder and waiters', queue, 'wide']],
        rows: locks, keyOf: lock => lock.name, ifEmpty: 'No locks are visible to you.',
      })),
    card({id: 'leases', title: 'Leases'},
      table({
        columns: [
          ['ID', lease => [h('span.mono', hexId(lease.id)), ownerOf(lease)], 'third'],
          ['Keys', leaseKeys, 'wide'],
          ['Time left', timeLeft, 'number'],
        ],
        rows: leases, keyOf: lease => lease.id,
        ifEmpty: from || next ? 'No leases on this page are visible to you.' : 'No leases are visible to you.',
      }),
      pager(from, next, start => navigate('leases', {from: start}))),
  ];
}
