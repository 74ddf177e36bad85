// Changes one key in the Keys view: edit, review the diff, write, undo.
//
// Each write is a transaction that compares the key's mod_revision with that of the reviewed version.
// It therefore never overwrites anything that the user has not seen, and is safe to retry.
// A "version" is {bytes, mod_revision, lease}, or null if the key does not exist.

import {NOT_FOUND, PERMISSION_DENIED, call, isReadOnly, wasNotApplied} from './api.js';
import {diffListing} from './diff.js';
import {h} from './dom.js';
import {count, escapedText, fromBase64, hexId, keyInput, keyNeedsEscapes, needsEscapes, parseInput, size, valueText, visible}
  from './format.js';
import {currentRoute, navigate, redraw, refresh} from './route.js';
import {forgetSearch} from './search.js';
import {VERBATIM, button, card, directoryOf, empty, escapeOption, keyName, notice} from './widgets.js';

// The open change:
//   key, before, after   the key and its two versions
//   form                 {name, nameEscaped, text, escaped, touched}, if the user types the value; only a new key has `name`
//   difference           its elements, during the review
//   conflict             what another client did to the key; it stays until the change is saved or canceled
//   failure, retry       why the last write failed, and the label of the button for the next one
//   busy, uncertain      a write is under way; an earlier write may have been applied
let draft;
let saved;  // The last change, {key, before, after}. It has the old value, so the undo survives a compaction.

const mustStay = () => draft?.form?.touched || draft?.busy || draft?.uncertain;
addEventListener('beforeunload', event => mustStay() && event.preventDefault());
addEventListener('forgetuser', () => draft = saved = null);
addEventListener('hashchange', () => draft && !mustStay() && show(null));

function show(next) {
  draft = next;
  redraw();
  document.querySelector('#editor :is(input, textarea, pre, button)')?.focus();
}

export function createKey(prefix) {
  const nameEscaped = keyNeedsEscapes(prefix);
  show({before: null, form: {name: keyInput(prefix, nameEscaped), nameEscaped, text: ''}});
}

export function editKey(key, before) {
  const escaped = needsEscapes(before.bytes);  // A text area would also drop carriage returns.
  show({key, before, form: {text: (escaped ? escapedText : valueText)(before.bytes), escaped}});
}

export const proposeChange = (key, before, after) => review({key, before, after});

const sameValue = (a, b) => a?.bytes === b?.bytes;

function differenceOf(before, after) {
  if (sameValue(before, after)) return empty(after ? 'The key already has this value.' : 'The key is already deleted.');
  const versions = [before, after].filter(Boolean);
  const decoded = versions.every(({format}) => format === 'KUBERNETES') && before?.decoded !== after?.decoded;
  const convert = versions.some(({bytes}) => needsEscapes(bytes)) ? escapedText : valueText;
  const textOf = version => version && (decoded ? visible(version.decoded) : convert(version.bytes));
  return diffListing(textOf(before), textOf(after));
}

const review = change => show({...change, difference: differenceOf(change.before, change.after)});

// Returns whether the write was applied, and the version that the key has now.
async function compareAndWrite({key: name, before, after}) {
  const key = btoa(name);
  const lease = before ? {ignore_lease: true} : {lease: after.lease};
  const {succeeded, header, responses} = await call('kv/txn', {
    compare: [{key, target: 'MOD', mod_revision: before?.mod_revision ?? '0'}],
    success: [after ? {request_put: {key, value: btoa(after.bytes), ...lease}} : {request_delete_range: {key}}],
    failure: [{request_range: {key}}],
  });
  if (succeeded) return [true, after && {...after, mod_revision: header.revision, lease: (before ?? after).lease}];
  const found = responses[0].response_range.kvs?.[0];
  return [false, found ? {...found, bytes: fromBase64(found.value)} : null];
}

function conflictWith(before, current) {
  const what = !current ? 'has been deleted' : `was ${before ? 'changed' : 'already written'} at revision ${count(current.mod_revision)}`;
  return {before: current, conflict: `Conflict: the key ${what}.`, failure: null, retry: null};
}

function failureOf(error, {after}) {
  if (!wasNotApplied(error)) return {failure: `The request failed: ${error.message}`, retry: 'Try again', uncertain: true};
  if (error.code === NOT_FOUND && after?.lease) {
    return {failure: `Lease ${hexId(after.lease)} has expired or was revoked. Without a lease, the key never expires.`,
      retry: 'Create without a lease', after: {...after, lease: undefined}};
  }
  const cause = error.code === PERMISSION_DENIED ? 'you need read and write permission for this key.' : error.message;
  return {failure: `The request was rejected: ${cause}`};
}

function finish(change) {
  [draft, saved] = [null, change];
  forgetSearch();
  const {params} = currentRoute();
  const list = params.key === change.key ? params : {prefix: directoryOf(change.key)};
  navigate('keys', {...list, key: change.key, revisions: ''});
  redraw();
  document.getElementById('saved')?.focus();
}

async function write(event) {
  if (event.detail > 1) return;  // The second half of a double click must not confirm what the first one opened.
  const change = draft;
  const {key, before, after, uncertain} = change;
  show({...change, busy: true});
  // The member may have restarted with other flags since the page was loaded.
  const obstacle = await isReadOnly().then(readOnly => readOnly && 'The console is read-only.', error => error.message);
  if (obstacle) return review({...change, failure: `The request was not sent. ${obstacle}`});
  try {
    const [applied, current] = await compareAndWrite(change);
    if (applied || (uncertain && sameValue(current, after))) return finish({key, before, after: current});
    review({...change, ...conflictWith(before, current), uncertain: false});
  } catch (error) {
    review({...change, ...failureOf(error, change)});
  }
  refresh();  // Shows the login form if the token has expired.
}

function isJson(version) {
  try {
    return JSON.parse(version.bytes) instanceof Object;
  } catch {
    return false;
  }
}

function reviewCard({key, before, after, form, difference, conflict, failure, retry, busy, uncertain}) {
  const verb = !after ? 'Delete' : before ? 'Save' : 'Create';
  const lease = after && (before ?? after).lease;
  const sizeOf = version => version ? size(version.bytes.length) : 'no key';
  return card({id: 'editor', title: [`${verb} `, keyName(key, 400), '?'], hint: `Before: ${sizeOf(before)}. After: ${sizeOf(after)}.`},
    conflict && notice(`${conflict} The diff below has been updated to match.`, 'critical'),
    failure && notice(failure, 'critical'),
    uncertain && notice('The change may have been applied. It is safe to try again.'),
    after && isJson(before) && !isJson(after) && notice('The old value is a JSON object or array, but the new one is not.'),
    [before, after].some(version => version?.bytes.startsWith('k8s\0')) &&
      notice('This is a Kubernetes object. Changing it here bypasses API server validation and finalizers.'),
    h('div', difference),
    lease && h('p.footnote', `The key stays attached to lease ${hexId(lease)} and expires with it.`),
    h('div.toolbar.actions',
      button(busy ? 'Writing…' : retry ?? (conflict ? 'Apply anyway' : verb), !busy && !sameValue(before, after) && write, after ? 'primary' : 'primary critical'),
      form && button('Back to editing', !busy && (() => show({key, before, after, form, conflict}))),
      button('Cancel', !busy && (() => show(null)))));
}

function formCard({key, before, after, form, conflict}) {
  const oninput = ({target}) =>
    Object.assign(form, {[target.name]: target.type === 'checkbox' ? target.checked : target.value, touched: true});
  const isNew = form.name !== undefined;
  const onsubmit = event => {
    event.preventDefault();
    const bytes = parseInput(form.text, form.escaped);
    const name = isNew ? parseInput(form.name, form.nameEscaped) : key;
    review(name !== key ? {key: name, before: null, after: {bytes}, form}
      : {key, before, after: {bytes, lease: (before ?? after).lease}, form, conflict});
  };
  return card({id: 'editor', title: isNew ? 'New key' : ['Edit ', keyName(key, 400)]},
    conflict && notice(`${conflict} Your text does not include that change, and saving it will undo the change.`, 'critical'),
    h('form', {oninput, onsubmit},
      isNew && h('label', 'Key', h('input.mono', {name: 'name', value: form.name, required: '', ...VERBATIM})),
      isNew && escapeOption('nameEscaped', form.nameEscaped, ' in the key'),
      h('label', 'Value', h('textarea.mono', {name: 'text', value: form.text, rows: 14, ...VERBATIM})),
      escapeOption('escaped', form.escaped, ' in the value'),
      h('div.toolbar.actions', h('button.primary', 'Review'), button('Cancel', () => show(null)))));
}

// Returns nothing if no change is open.
export const editorCard = () => draft && (draft.difference ? reviewCard(draft) : formCard(draft));

export function undoBar() {
  if (!saved) return null;
  const {key, before, after} = saved;
  const dismiss = () => {
    saved = null;
    redraw();
  };
  return h('div.notice.good', {id: 'saved', role: 'status', tabindex: -1},
    h('p', !after ? 'Deleted ' : before ? 'Saved ' : 'Created ', keyName(key)),
    button('Undo', () => proposeChange(key, after, before)),
    button('Dismiss', dismiss));
}
