// Compares two texts line by line, by their longest common subsequence.

const CONTEXT_LINES = 3;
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

// Returns a list of {sign: '+', '-' or ' ', text}. Lines far from a change become {skipped: COUNT}.
export function diffLines(beforeText, afterText) {
  const before = beforeText.split('\n'), after = afterText.split('\n');
  const shorter = Math.min(before.length, after.length);
  let head = 0, tail = 0;
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  return foldUnchanged([
    ...marked(' ', before.slice(0, head)),
    ...align(before.slice(head, before.length - tail), after.slice(head, after.length - tail)),
    ...marked(' ', before.slice(before.length - tail)),
  ]);
}
