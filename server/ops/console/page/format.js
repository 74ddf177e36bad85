// Turns numbers and bytes into text. Numbers may be strings or missing, as in proto3 JSON.
// In all modules, "bytes" are a string with one character per byte, as atob() returns it.

const wholeNumber = new Intl.NumberFormat('en');
const shortNumber = new Intl.NumberFormat('en', {notation: 'compact', maximumSignificantDigits: 3});
const threeDigits = number => number >= 100 ? Math.round(number) : Number(number.toPrecision(3));

export const count = (number = 0) => wholeNumber.format(BigInt(number));
export const plural = (number, noun) => `${count(number)} ${noun}${Number(number) === 1 ? '' : 's'}`;
export const rate = (number = 0) => shortNumber.format(Math.round(number * 10) / 10).replace('K', 'k');
export const milliseconds = (ms = 0) => ms >= 1000 ? `${threeDigits(ms / 1000)} s` : `${threeDigits(ms)} ms`;
export const hexId = (id = 0) => BigInt.asUintN(64, BigInt(id)).toString(16);
export const clockTime = ms => new Date(Number(ms)).toTimeString().slice(0, 8);
// RFC 3339, as `kvctl backup restore --to-time` takes it.
export const utcTime = seconds => new Date(seconds * 1000).toJSON()?.replace('.000', '');
export const capitalize = text => text.replace(/^[a-z]+(?= |$)/, word => word[0].toUpperCase() + word.slice(1));

export function size(bytes = 0) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB'];
  let number = Math.round(bytes);
  for (; number >= 999.5; number /= 1000) units.shift();
  return `${threeDigits(number)} ${units[0]}`;
}

// Uses up to two units, such as "2 days 23 h".
export function duration(seconds = 0) {
  const units = [[86400, 'days'], [3600, 'h'], [60, 'min'], [1, 's']];
  while (units.length > 1 && seconds < 2 * units[0][0]) units.shift();
  const [[length, unit], [smallLength, smallUnit] = [Infinity]] = units;
  const rest = Math.floor(seconds % length / smallLength);
  return `${Math.floor(seconds / length)} ${unit}${rest ? ` ${rest} ${smallUnit}` : ''}`;
}

export const fromBase64 = (text = '') => atob(text);
export const toUtf8 = text => Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join('');
export const hexByte = byte => byte.charCodeAt(0).toString(16).padStart(2, '0');
export const byteFromHex = digits => String.fromCharCode(parseInt(digits, 16));

const escapeBytes = bytes => bytes.replace(/[^]/g, byte => `\\x${hexByte(byte)}`);
const decoder = new TextDecoder('utf-8', {ignoreBOM: true});
const NOT_ASCII = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g;
const INVISIBLE = /(?![\n\t])[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/u;
const JOINING_SCRIPTS = 'Arab Syrc Mong Nkoo Deva Beng Guru Gujr Orya Taml Telu Knda Mlym Sinh Mymr Khmr'.split(' ');
const JOINING_LETTER = `(?=[\\p{L}\\p{M}])[${JOINING_SCRIPTS.map(script => `\\p{scx=${script}}`).join('')}]`;
// Invisible characters that are part of ordinary text, because they select the shape of their neighbors.
const SHAPING = [
  /(?<=\p{Extended_Pictographic})[\ufe0e\ufe0f]/u.source,
  /(?<=[0-9#*])\ufe0f(?=\u20e3)/u.source,  // Keycaps.
  /(?<=\p{Extended_Pictographic}[\p{Emoji_Modifier}\ufe0f]?)\u200d(?=\p{Extended_Pictographic})/u.source,
  /\u{e0067}\u{e0062}(?<=\u{1f3f4}..)(?:\u{e0065}\u{e006e}\u{e0067}|\u{e0073}\u{e0063}\u{e0074}|\u{e0077}\u{e006c}\u{e0073})\u{e007f}/u
    .source,  // The flags of England, Scotland and Wales.
  /[\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2]/u.source,  // Signs that enclose the digits after them.
  /(?<=\p{sc=Han})[\ufe00-\ufe02\u{e0100}-\u{e01ef}]/u.source,
  `(?<=${JOINING_LETTER})[\u200c\u200d]`,
  `(?<=[\\p{L}\\p{N}\\p{P}])[\u200c\u200d](?=${JOINING_LETTER})`,  // Persian suffixes also follow Latin words.
];
const SHAPING_OR_INVISIBLE = new RegExp(`(?=${INVISIBLE.source})(?:(${SHAPING.join('|')})|[^])`, 'gu');

// Replaces characters that could hide or reorder text with \xNN. Keeps line feeds and tabs.
export const visible = (text = '') =>
  text.replace(SHAPING_OR_INVISIBLE, (character, shaping) => shaping ?? escapeBytes(toUtf8(character)));

// Decodes UTF-8. Invalid bytes and invisible characters become \xNN.
export function valueText(bytes) {
  return visible(bytes.replace(NOT_ASCII, sequence => {
    const character = decoder.decode(Uint8Array.from(sequence, byte => byte.charCodeAt(0)));
    return character.includes('\ufffd') ? escapeBytes(sequence) : character;
  }));
}

// Like valueText(), but without ambiguity: parseEscaped() returns the same bytes.
export const escapedText = bytes => valueText(bytes.replace(/\\(?=x)/g, escapeBytes));
export const needsEscapes = bytes => toUtf8(valueText(bytes)) !== bytes;

// Keys and names are shown on one line. They appear as typed, backslashes included, unless they need escapes.
export const keyNeedsEscapes = bytes => /[\n\t]/.test(bytes) || needsEscapes(bytes);
export const keyInput = (bytes, escaped) => escaped ? escapedText(bytes).replace(/[\n\t]/g, escapeBytes) : valueText(bytes);

// Returns the `text` of a key, cut between two characters after about `limit` bytes, and whether it is `escaped`.
export function keyLabel(bytes, limit = 160) {
  const start = bytes.slice(0, limit) + bytes.slice(limit, limit + 3).match(/^[\x80-\xbf]*/)[0];
  const cut = start.length < bytes.length;
  const shown = cut ? start.replace(/\xe2\x80[\x8c\x8d]$/, '') : start;  // A joiner needs the next character.
  const escaped = keyNeedsEscapes(shown);
  return {text: keyInput(shown, escaped) + (cut ? '…' : ''), escaped};
}

const parseEscaped = text => toUtf8(text).replace(/\\x([0-9a-fA-F]{2})/g, (_, digits) => byteFromHex(digits));
// The bytes that the user has typed into a field. \xNN is a byte only if the user has asked for that.
export const parseInput = (text, escaped) => (escaped ? parseEscaped : toUtf8)(text);

export function hexDump(bytes) {
  return (bytes.match(/[^]{1,16}/g) ?? []).map((row, number) => [
    (number * 16).toString(16).padStart(6, '0'),
    Array.from(row, hexByte).join(' ').padEnd(47),
    row.replace(/[^ -~]/g, '.'),
  ].join('  ')).join('\n');
}
