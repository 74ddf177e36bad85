// The elements that several views use. A `tone` is 'good', 'warning', 'critical' or 'accent'.

import {h} from './dom.js';
import {keyLabel, visible} from './format.js';
import {link} from './route.js';

export const badge = (text, tone) => h('span.badge', {class: tone}, text);
export const muted = (...content) => h('span.muted', content);
export const empty = text => h('p.empty', text);
export const notice = (text, tone = 'warning') => h('p.notice', {class: tone, role: 'status'}, prose(text));

// Text with commands between backticks.
export const prose = text => visible(text).split('`').map((part, index) => index % 2 ? h('code', part) : part);

// <bdi> keeps right-to-left letters from reordering the text around them. A frame tells a key with escapes from one that
// contains the same characters.
export function keyName(bytes, limit) {
  const {text, escaped} = keyLabel(bytes, limit);
  return h('bdi.mono', {dir: 'ltr', ...escaped && {class: 'escaped', title: 'Each \\xNN stands for one byte.'}}, text);
}
export const directoryOf = key => key.slice(0, key.lastIndexOf('/') + 1);
export const keyLink = key => link('keys', {prefix: directoryOf(key), key}, keyName(key));

// Without `onclick` the button is disabled. It does not use `disabled`, because that drops the focus.
export const button = (label, onclick, style) =>
  h('button', {type: 'button', class: style, onclick: onclick || undefined, 'aria-disabled': !onclick}, label);

// The attributes of a field for keys or values, which the browser must not correct, store or send elsewhere.
export const VERBATIM = {autocomplete: 'off', autocapitalize: 'off', autocorrect: 'off', spellcheck: false};

// The checkbox that lets the user type any byte into a field.
export const escapeOption = (name, checked, where, key) =>
  h('label.muted', h('input', {type: 'checkbox', name, key, checked: checked ? '' : undefined}), `Interpret \\xNN${where} as a byte`);

// One button for each [value, label] of `options`.
export function choice(label, options, current, onchoose) {
  return h('div.choice', {role: 'group', 'aria-label': label}, options.map(([value, text]) =>
    h('button', {key: value, 'aria-pressed': value === current, onclick: () => onchoose(value)}, text)));
}

// A bar that illustrates a number next to it.
export function meter(part = 0, whole = 0, tone = 'accent') {
  const width = `${Math.min(100, 100 * part / whole || 0)}%`;
  return h('span.meter', {class: tone, 'aria-hidden': true}, h('span', {style: {width}}));
}

export const heading = (tag, title, hint, controls) =>
  h('div.heading', h('div', h(tag, title), hint && h('p.muted', hint)), controls);

export const card = ({id, title, hint, controls}, ...content) =>
  h('section.card', {id, key: id}, heading('h2', title, hint, controls), content);

// A list of [label, ...content]. Skips entries that are false.
export const facts = (style, entries) => h('dl', {class: style},
  entries.filter(Boolean).map(([label, ...content]) => h('div', h('dt', label), h('dd', content))));

// A column is [title, row => content, class]. On a phone, each row becomes a block with labels.
export function table({columns, rows = [], keyOf, ifEmpty}) {
  if (!rows.length) return empty(ifEmpty);
  return h('table',
    h('thead', h('tr', columns.map(([title, , style]) => h('th', {scope: 'col', class: style}, title)))),
    h('tbody', rows.map(row => h('tr', {key: keyOf(row)},
      columns.map(([title, cell, style]) => h('td', {class: style, 'data-label': title}, cell(row)))))));
}

// `from` and `next` are the starts of this page and the next one. They are undefined on the first and last page.
export function pager(from, next, open) {
  return Boolean(from || next) &&
    h('div.pager', button('First page', from && (() => open())), button('Next page', next && (() => open(next))));
}
