// Live changes in the Keys view. The watch starts only on request, because it adds load to the member.

import {streamLines} from './api.js';
import {h} from './dom.js';
import {count, fromBase64, size} from './format.js';
import {link, redraw} from './route.js';
import {badge, button, card, keyName, notice, table} from './widgets.js';

const MAX_ROWS = 50, REDRAW_MS = 300;
// If more arrives between two refreshes of the view, the watch closes until the next refresh.
const MAX_BYTES_PER_REFRESH = 2e6;

class ChangeFeed {
  enabled = false;
  created = false;  // The member has confirmed the watch.
  changes = [];  // The newest change comes first.
  warning;
  #page;
  #connection;
  #bytes = 0;
  #redrawTimer;

  constructor(prefix) {
    this.prefix = prefix;
  }

  // Opens the watch if it is closed, at most once for each ChildrenResponse.
  follow(page) {
    if (!this.enabled || page === this.#page || !page.readable || document.hidden) return;
    this.#page = page;
    this.#bytes = 0;
    if (!this.#connection) this.#watch(page.readable);
  }

  close(warning) {
    if (!this.#connection) return;
    this.#connection.abort();
    this.#connection = null;
    this.created = false;
    this.warning = warning;
  }

  toggle() {
    this.close();
    this.enabled = !this.enabled;
    this.#page = this.warning = null;
    if (this.enabled) this.changes = [];
    redraw();
  }

  async #watch(ranges) {
    const {signal} = this.#connection = new AbortController();
    try {
      for await (const line of streamLines('watch', ranges.map(range => ({create_request: range})), signal)) {
        this.#receive(JSON.parse(line));
        this.#bytes += line.length;
        if (this.#bytes > MAX_BYTES_PER_REFRESH) this.close('Keys are changing too quickly, so some changes are not shown.');
        if (signal.aborted) return;
      }
      throw new Error('the member closed it');
    } catch (error) {
      if (!signal.aborted) this.close(`Some changes may be missing because the watch was interrupted: ${error.message}`);
    }
  }

  #receive({result, error}) {
    if (error || result.canceled) throw new Error(error?.message ?? result.cancel_reason ?? 'the member canceled it');
    this.created = true;
    const changes = (result.events ?? []).slice(-MAX_ROWS).map(({type, kv}) => ({
      kind: type === 'DELETE' ? 'Deleted' : kv.version === '1' ? 'Created' : 'Updated',
      key: fromBase64(kv.key),
      revision: kv.mod_revision,
      bytes: fromBase64(kv.value).length,
    }));
    this.changes = [...changes, ...this.changes].sort((a, b) => b.revision - a.revision).slice(0, MAX_ROWS);
    this.#redrawTimer ??= setTimeout(() => {
      this.#redrawTimer = null;
      redraw();
    }, REDRAW_MS);
  }
}

let feed;

export const pause = () => feed?.close('Changes made while this list was hidden are not shown.');

export function changesCard(prefix, page) {
  if (feed?.prefix !== prefix) {
    feed?.close();
    feed = new ChangeFeed(prefix);
  }
  feed.follow(page);
  const hint = prefix ? ['Keys that start with ', keyName(prefix, 60)] : 'All keys that you can read';
  const controls = button(feed.enabled ? 'Stop' : 'Watch', page.readable && (() => feed.toggle()));
  return card({id: 'changes', title: 'Live changes', hint, controls},
    feed.warning && notice(feed.warning),
    h('div.scroll', table({
      columns: [
        ['Key', ({key}) => link('keys', {prefix, key}, keyName(key))],
        ['Change', ({kind}) => badge(kind, {Created: 'good', Deleted: 'critical'}[kind])],
        ['Size', ({kind, bytes}) => kind === 'Deleted' ? '–' : size(bytes), 'number'],
        ['Revision', ({revision}) => count(revision), 'number'],
      ],
      rows: feed.changes,
      keyOf: ({revision, key}) => `${revision} ${key}`,
      ifEmpty: !feed.enabled ? 'Press Watch to see changes as they happen.'
        : feed.created ? 'Watching. No changes yet.' : 'Connecting…',
    })));
}
