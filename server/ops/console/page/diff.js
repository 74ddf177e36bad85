// Shows the difference of two texts. It compares them line by line, by their longest common subsequence.

import {h} from './dom.js';
import {plural} from './format.js';

const CONTEXT_LINES = 3, CONTEXT_CHARACTERS = 300;
const MAX_LINES = 2000, MAX_CHARACTERS = 200000;  // Browsers need seconds to lay out more.
const MAX_TABLE_CELLS = 4e6;  // Beyond this, the whole changed part counts as replaced.

const marked = (sign, lines) => lines.map(text => ({sign, text}));

function align(before, after) {
  const lines = [];
  let i = 0, j = 0;
  if (before.length * after.length <= MAX_TABLE_CELLS) {
    // common[x][y] is the number of lines that before[x...] and after[y...] share.
    const common = Array.from({length: before.length + 1}, () => new Uint16Array(after.length + 1));
    for (let x = before.length - 1; x >= 0; x--) {
      for (let y = after.length - 1; y >= 0; y--) {
        common[x][y] = before[x] === after[y] ? common[x + 1][y + 1] + 1 : Math.max(common[x + 1][y], common[x][y + 1]);
      }
    }
    while (i < before.length && j < after.length) {
      const sign = before[i] === after[j] ? ' ' : common[i + 1][j] >= common[i][j + 1] ? '-' : '+';
      lines.push({sign, text: sign === '+' ? after[j] : before[i]});
      if (sign !== '+') i++;
      if (sign !== '-') j++;
    }
  }
  return lines.concat(marked('-', before.slice(i)), marked('+', after.slice(j)));
}

function foldUnchanged(lines) {
  const folded = [];
  lines.forEach((line, index) => {
    const nearby = lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    if (nearby.some(({sign}) => sign !== ' ')) folded.push(line);
    else if (folded.at(-1)?.skipped) folded.at(-1).skipped++;
    else folded.push({skipped: 1});
  });
  return folded;
}

// Returns how many elements two lists or strings share at their start, and at their end.
function sharedEnds(before, after) {
  const shorter = Math.min(before.length, after.length);
  let head = 0, tail = 0;
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  return [head, tail];
}

// Returns a list of {sign: '+', '-' or ' ', text}. Lines far from a change become {skipped: COUNT}.
function diffLines(before, after) {
  const [head, tail] = sharedEnds(before, after);
  return foldUnchanged([
    ...marked(' ', before.slice(0, head)),
    ...align(before.slice(head, before.length - tail), after.slice(head, after.length - tail)),
    ...marked(' ', before.slice(before.length - tail)),
  ]);
}

// Splits a line that replaces `other` into its unchanged start, the change, and its unchanged end.
function splitLine(text, other) {
  const characters = [...text];
  const [head, tail] = sharedEnds(characters, [...other]);
  const end = characters.length - tail;
  const part = (from, to) => characters.slice(Math.max(from, 0), to).join('');
  return [
    (head > CONTEXT_CHARACTERS ? '⋯' : '') + part(head - CONTEXT_CHARACTERS, head),
    part(head, end),
    part(end, end + CONTEXT_CHARACTERS) + (tail > CONTEXT_CHARACTERS ? '⋯' : ''),
  ];
}

// Describes the difference. A text is null if the key does not exist.
export function diffListing(before, after) {
  const lines = diffLines(before?.split('\n') ?? [], after?.split('\n') ?? []);
  const signAt = index => lines[index]?.sign;
  let room = MAX_CHARACTERS;
  const take = text => {
    const shown = text.slice(0, Math.max(room, 0));
    room -= text.length;
    return shown;
  };
  const rows = lines.slice(0, MAX_LINES).map(({sign, text, skipped}, index) => {
    if (room < 0) return null;
    if (skipped) return h('span.muted', `⋯ ${plural(skipped, 'unchanged line')}`);
    const first = sign === '+' ? index - 1 : index;
    const isPair = signAt(first) === '-' && signAt(first + 1) === '+' && signAt(first - 1) !== '-' && signAt(first + 2) !== '+';
    const [start, change, end] = (isPair ? splitLine(text, lines[sign === '+' ? first : first + 1].text) : [text]).map(take);
    return h({'+': 'ins.good', '-': 'del.critical', ' ': 'span'}[sign], `${sign} `, start, change && h('mark', change), end);
  });
  return [
    h('pre.scroll.diff', {key: 'diff', tabindex: 0, role: 'region', 'aria-label': 'Difference'}, rows),
    (room < 0 || lines.length > MAX_LINES) && h('p.footnote', 'The diff is too long to show in full.'),
  ];
}
