// Substring search on key names, in the Keys view. Its parameters are `prefix`, `text`, `deleted` and `from`.

import {call} from './api.js';
import {h} from './dom.js';
import {count, fromBase64} from './format.js';
import {link} from './route.js';
import {keyName, table} from './widgets.js';

const MAX_REQUESTS = 10, ENOUGH_MATCHES = 100;

let last;  // {id, result}. A search reads every name, so the periodic refresh of the view must not repeat it.

export function forgetSearch() {
  last = null;
}

// Joins several pages of the member into one SearchResponse.
async function search(request) {
  const matches = [];
  for (let requests = 1; ; requests++) {
    const page = await call('kvd/browse/search', request);
    matches.push(...page.matches ?? []);
    if (!page.next || matches.length >= ENOUGH_MATCHES || requests === MAX_REQUESTS) return {...page, matches};
    request.from = page.next;
  }
}

// Returns nothing if the parameters ask for the tree.
export function loadMatches({prefix = '', text = '', deleted, from = ''}) {
  if (!text && !deleted) return forgetSearch();
  const request = {prefix: btoa(prefix), text: btoa(text), deleted: Boolean(deleted), from: btoa(from)};
  const id = JSON.stringify(request);
  if (last?.id !== id) {
    last = {id, result: search(request)};
    last.result.catch(forgetSearch);
  }
  return last.result;
}

export function matchList({matches, next, revision}, {prefix, text, deleted, from, key: chosen}) {
  const name = match => {
    const key = fromBase64(match.key);
    return link('keys', {prefix, text, deleted, from, key}, keyName(key), {class: 'entry', 'aria-current': key === chosen});
  };
  return [
    h('div.scroll', {key: `${prefix} ${text} ${deleted} ${from}`}, table({
      columns: [['Key', name], ['Revision', match => count(match.mod_revision), 'number']],
      rows: matches,
      keyOf: match => match.key,
      ifEmpty: `No ${deleted ? 'deleted' : 'existing'} key${from || next ? ' on this page' : ''} matches.`,
    })),
    h('p.footnote', `Searched at revision ${count(revision)}.`,
      next && ' The next page searches more keys.',
      deleted && ' Deleted keys are listed until their history is compacted.'),
  ];
}
