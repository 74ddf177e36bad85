// One key in the Keys view: its value, its older versions, and the difference between two versions.
// The parameter `revisions` lists the steps back from the newest version. The last one is shown.
// A deleted key shows its last version, so the steps also lead across deletions.

import {NOT_FOUND, OUT_OF_RANGE, PERMISSION_DENIED, call, secondsLeft} from './api.js';
import {diffListing} from './diff.js';
import {h} from './dom.js';
import {editKey, proposeChange} from './editor.js';
import {count, duration, fromBase64, hexDump, hexId, size, valueText, visible} from './format.js';
import {link, navigate} from './route.js';
import {button, card, choice, empty, facts, keyName, notice} from './widgets.js';

// Longer values are truncated, because browsers need seconds to lay them out.
const MAX_CHARACTERS = 100000, MAX_HEX_BYTES = 16384;

const DECODED_LABELS = {JSON: 'JSON', KUBERNETES: 'Kubernetes'};
const MISSING = {
  [NOT_FOUND]: 'The key does not exist, and has not existed since the last compaction.',
  [OUT_OF_RANGE]: 'Older versions have been compacted.',
  [PERMISSION_DENIED]: 'You do not have permission to read this key.',
};

const revisionsOf = params => params.revisions?.match(/\d+/g) ?? [];
const revisionBefore = version => !version.missing && String(BigInt(version.mod_revision) - 1n);

// Returns a ValueResponse with its `bytes`, or {missing: REASON}.
async function loadVersion(key, revision) {
  try {
    const version = await call('kvd/browse/value', {key: btoa(key), revision, or_deleted: true});
    return {...version, bytes: fromBase64(version.value)};
  } catch (error) {
    if (!MISSING[error.code]) throw error;
    if (revision && error.code === NOT_FOUND) return {missing: 'There is no older version.'};
    return {missing: MISSING[error.code]};
  }
}

const naturalTab = version => version.decoded ? 'decoded' : version.format === 'TEXT' ? 'text' : 'hex';

function textOf({bytes, decoded}, tab) {
  const [source, limit, convert] = tab === 'decoded' ? [decoded, MAX_CHARACTERS, visible]
    : tab === 'hex' ? [bytes, MAX_HEX_BYTES, hexDump] : [bytes, MAX_CHARACTERS, valueText];
  return {text: convert(source.slice(0, limit)), cut: source.length > limit};
}

const listing = (tab, content) =>
  h('pre.scroll', {key: tab, class: tab, tabindex: 0, role: 'region', 'aria-label': 'Value'}, content);

function content(version, tab) {
  const {text, cut} = textOf(version, tab);
  return [
    text ? listing(tab, text) : empty('The value is empty.'),
    cut && h('p.footnote', 'The value is truncated. Download it to see all of it.'),
  ];
}

async function difference(key, version) {
  if (version.version === '1') return empty('This is the first version of the key.');
  const previous = await loadVersion(key, revisionBefore(version));
  if (previous.missing) return empty(previous.missing);
  if (previous.bytes === version.bytes) return empty('The previous version has the same value.');
  const [before, after] = [previous, version].map(each => textOf(each, naturalTab(each)));
  const cut = before.cut || after.cut;
  return [
    diffListing(before.text, after.text),
    h('p.footnote', `From version ${count(previous.version)} to version ${count(version.version)}.`,
      cut && ' The values are too long to compare in full.'),
  ];
}

// Describes the value here and not in valueCard(), because live changes redraw the view often.
export async function loadValue(params) {
  const version = await loadVersion(params.key, revisionsOf(params).at(-1));
  if (version.missing) return {version, body: empty(version.missing)};
  const tab = ['text', 'hex', 'diff'].includes(params.tab) ? params.tab : naturalTab(version);
  const newest = revisionsOf(params).length ? await loadVersion(params.key) : version;
  const current = newest.missing || newest.delete_revision ? null : newest;
  const expires = version.lease && version.mod_revision === current?.mod_revision;
  const ttl = expires && await secondsLeft(params.key).then(seconds => seconds === undefined ? 'unknown' : duration(seconds));
  return {version, current, ttl, tab, body: tab === 'diff' ? await difference(params.key, version) : content(version, tab)};
}

function download({bytes, mod_revision: revision}) {
  const blob = new Blob([Uint8Array.from(bytes, byte => byte.charCodeAt(0))], {type: 'application/octet-stream'});
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement('a'), {href, download: `value-${revision}.bin`}).click();
  URL.revokeObjectURL(href);
}

function actions(key, version, current) {
  if (version.mod_revision !== current?.mod_revision) {
    return button('Restore this version', () => proposeChange(key, current, version));
  }
  // Protobuf contains the lengths of its fields, so an edit as text would corrupt it.
  const obstacle = current.format === 'KUBERNETES' ? 'Edit this object with kubectl.'
    : current.bytes.length > MAX_CHARACTERS && `To change a value of more than ${size(MAX_CHARACTERS)}, use kvctl put.`;
  return [
    button('Edit', !obstacle && (() => editKey(key, current))),
    button('Delete', () => proposeChange(key, current, null)),
    obstacle && h('span.detail', obstacle),
  ];
}

export function valueCard({version, current, ttl, tab, body}, params, readOnly, stale) {
  const revisions = revisionsOf(params);
  const older = revisionBefore(version);
  const open = steps => () => navigate('keys', {...params, revisions: steps.join()});
  const tabs = [['text', 'Text'], ['hex', 'Hex'], ['diff', 'Diff']];
  if (version.decoded) tabs.unshift(['decoded', DECODED_LABELS[version.format]]);
  const close = link('keys', {...params, key: '', revisions: '', tab: ''}, 'Close');
  return card({id: 'value', title: keyName(params.key, 400), controls: close},
    version.delete_revision && notice(`The key was deleted at revision ${count(version.delete_revision)}. This was its last value.`),
    !version.missing && facts('inline', [
      ['Version', count(version.version), version === current && (stale ? ' (may be stale)' : ' (latest)')],
      ['Value size', size(version.bytes.length)],
      ['Changed', `revision ${count(version.mod_revision)}`],
      ['Created', `revision ${count(version.create_revision)}`],
      version.lease && ['Lease', h('span.mono', hexId(version.lease))],
      ttl && ['Time left', ttl],
    ]),
    h('div.toolbar',
      !version.missing && choice('Format', tabs, tab, chosen => navigate('keys', {...params, tab: chosen})),
      button('Older', older && open([...revisions, older])),
      button('Newer', revisions.length > 0 && open(revisions.slice(0, -1))),
      button('Download', !version.missing && (() => download(version)))),
    h('div', {key: params.key}, body),
    !readOnly && !version.missing && h('div.toolbar.actions', actions(params.key, version, current)));
}
