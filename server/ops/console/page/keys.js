// The Keys view. It loads one page of one level of the tree, so the size of the store does not matter.

import {call, isReadOnly} from './api.js';
import {changesCard, pause as pauseChanges} from './changes.js';
import {h} from './dom.js';
import {createKey, editorCard, undoBar} from './editor.js';
import {count, fromBase64, keyInput, keyNeedsEscapes, parseInput, size} from './format.js';
import {link, navigate} from './route.js';
import {forgetSearch, loadMatches, matchList} from './search.js';
import {loadValue, valueCard} from './value.js';
import {VERBATIM, badge, button, choice, directoryOf, escapeOption, heading, keyName, meter, pager, table} from './widgets.js';

export const title = 'Keys';
export const readsStore = true;

export function pause() {
  pauseChanges();
  forgetSearch();
}

export async function load(params) {
  const {prefix = '', from = ''} = params;
  const [page, found, value, readOnly] = await Promise.all([
    call('kvd/browse/children', {prefix: btoa(prefix), from: btoa(from)}),
    loadMatches(params),
    params.key && loadValue(params),
    isReadOnly(),
  ]);
  return {page, found, value, readOnly};
}

// The content of the search form for these parameters.
function searchFields({prefix = '', text = ''}) {
  const escaped = keyNeedsEscapes(prefix) || keyNeedsEscapes(text);
  return {prefix: keyInput(prefix, escaped), text: keyInput(text, escaped), escaped};
}

function searchForm(params, readOnly) {
  const fields = searchFields(params);
  const onsubmit = event => {
    event.preventDefault();
    const {prefix, text, escaped} = event.target.elements;
    const typed = {prefix: parseInput(prefix.value, escaped.checked), text: parseInput(text.value, escaped.checked)};
    // A redraw updates only the fields that have changed, but all three must agree.
    ({prefix: prefix.value, text: text.value, escaped: escaped.checked} = searchFields(typed));
    forgetSearch();
    navigate('keys', {...typed, deleted: params.deleted});
  };
  const field = (name, label) =>
    h('input.mono', {name, value: fields[name], 'aria-label': label, placeholder: `${label}…`, ...VERBATIM});
  return h('form.search', {role: 'search', onsubmit},
    field('prefix', 'Key starts with'),
    field('text', 'Key contains'),
    escapeOption('escaped', fields.escaped, '', JSON.stringify(fields)),
    h('button', 'Search'),
    readOnly ? badge('Read-only') : button('New key', () => createKey(params.prefix ?? ''), 'primary'));
}

// Links to the last ten levels of the prefix.
function path(prefix) {
  const levels = [];
  for (let level = prefix; level && levels.length < 10;) {
    const parent = directoryOf(level.slice(0, -1));
    levels.unshift(link('keys', {prefix: level}, keyName(level.slice(parent.length), 40)));
    level = parent;
  }
  return h('nav.path', {'aria-label': 'Path'}, link('keys', {}, 'All keys'), levels);
}

function tree({children = [], readable}, {prefix = '', from, key: chosen}) {
  const largest = Math.max(...children.map(child => child.bytes ?? 0));
  const name = child => {
    const key = fromBase64(child.key);
    const label = keyName(key.slice(directoryOf(prefix).length) || key);
    return child.directory ? link('keys', {prefix: key}, label, {class: 'entry directory'})
      : link('keys', {prefix, from, key}, label, {class: 'entry', 'aria-current': key === chosen});
  };
  return [
    h('div.scroll', {key: `${prefix} ${from}`}, table({
      columns: [
        ['Name', name],
        ['Keys', child => child.directory && count(child.keys), 'number'],
        ['Size', child => [child.estimated && '≈ ', size(child.bytes), meter(child.bytes, largest)], 'number'],
      ],
      rows: children,
      keyOf: child => child.key,
      ifEmpty: readable ? 'There are no keys here.' : 'You do not have permission to read keys with this prefix.',
    })),
    children.some(child => child.estimated) && h('p.footnote', '≈ marks an estimate from a sample of the keys.'),
  ];
}

function listCard({page, found}, params) {
  const {prefix = '', text, deleted = '', from} = params;
  return h('section.card', {id: 'tree'},
    h('div.heading', path(prefix),
      choice('Keys', [['', 'Existing'], ['1', 'Deleted']], deleted, chosen => navigate('keys', {prefix, text, deleted: chosen}))),
    found ? matchList(found, params) : tree(page, params),
    pager(from, fromBase64((found ?? page).next), start => navigate('keys', {prefix, text, deleted, from: start})));
}

export function show(data, params, stale) {
  const {page, value, readOnly} = data;
  const changes = changesCard(params.prefix ?? '', page);  // Keeps the watch alive behind the editor, too.
  return editorCard() || [
    heading('h1', title, `At revision ${count(page.revision)}. Select a key to see its value.`, searchForm(params, readOnly)),
    !readOnly && undoBar(),
    h('div.browser', listCard(data, params), value && valueCard(value, params, readOnly, stale), changes),
  ];
}
