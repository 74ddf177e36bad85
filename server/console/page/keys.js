// The view "Keys". It loads one page of one level of the tree, so the size of the store does not matter.

import {call} from './api.js';
import {changesCard} from './changes.js';
import {h} from './dom.js';
import {count, fromBase64, keyText, parseKey, size} from './format.js';
import {link, navigate} from './route.js';
import {loadValue, valueCard} from './value.js';
import {directoryOf, heading, keyName, meter, pager, table} from './widgets.js';

export const title = 'Keys';
export {pause} from './changes.js';

export async function load(params) {
  const {prefix = '', from = ''} = params;
  const [page, value] = await Promise.all([
    call('kvd/browse/children', {prefix: btoa(prefix), from: btoa(from)}),
    params.key && loadValue(params),
  ]);
  return {page, value};
}

function prefixForm(prefix) {
  const onsubmit = event => {
    event.preventDefault();
    navigate('keys', {prefix: parseKey(event.target.elements.prefix.value)});
  };
  return h('form.search', {role: 'search', onsubmit},
    h('input.mono', {name: 'prefix', value: keyText(prefix, 2000), 'aria-label': 'Prefix',
      placeholder: 'Keys that start with…', autocomplete: 'off', autocapitalize: 'off', spellcheck: false}),
    h('button', 'Show'));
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

function tree({children = [], next, readable}, {prefix = '', from, key: chosen}) {
  const largest = Math.max(...children.map(child => child.bytes ?? 0));
  const name = child => {
    const key = fromBase64(child.key);
    const label = keyName(key.slice(directoryOf(prefix).length) || key);
    return child.directory ? link('keys', {prefix: key}, label, {class: 'entry directory'})
      : link('keys', {prefix, from, key}, label, {class: 'entry', 'aria-current': key === chosen});
  };
  return h('section.card', {id: 'tree'},
    path(prefix),
    h('div.scroll', {key: `${prefix} ${from}`}, table({
      columns: [
        ['Name', name],
        ['Keys', child => child.directory && count(child.keys), 'number'],
        ['Size', child => [child.estimated && '≈ ', size(child.bytes), meter(child.bytes, largest)], 'number'],
      ],
      rows: children,
      keyOf: child => child.key,
      ifEmpty: readable ? 'There are no keys here.' : 'Your user may not read keys with this prefix.',
    })),
    children.some(child => child.estimated) && h('p.footnote', '≈ marks an estimate from a sample of the keys.'),
    pager(from, fromBase64(next), start => navigate('keys', {prefix, from: start})));
}

export function show({page, value}, params) {
  const {prefix = ''} = params;
  return [
    heading('h1', title, `At revision ${count(page.revision)}. Choose a key to see its value.`, prefixForm(prefix)),
    h('div.browser', tree(page, params), value && valueCard(value, params), changesCard(prefix, page)),
  ];
}
