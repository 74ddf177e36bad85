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

export function duration(seconds = 0) {
  const [length, unit] = [[86400, 'days'], [3600, 'h'], [60, 'min']].find(([n]) => seconds >= 2 * n) ?? [1, 's'];
  return `${Math.floor(seconds / length)} ${unit}`;
}

export const fromBase64 = (text = '') => atob(text);
export const toUtf8 = text => Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join('');
export const hexByte = byte => byte.charCodeAt(0).toString(16).padStart(2, '0');
export const byteFromHex = digits => String.fromCharCode(parseInt(digits, 16));

const escapeBytes = bytes => bytes.replace(/[^]/g, byte => `\\x${hexByte(byte)}`);
const decoder = new TextDecoder('utf-8', {ignoreBOM: true});
const NOT_ASCII = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g;
const INVISIBLE = /(?![\n\t])[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;

// Replaces characters that could hide or reorder text with \xNN. Keeps line feeds and tabs.
export const visible = (text = '') => text.replace(INVISIBLE, character => escapeBytes(toUtf8(character)));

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

// A key or name on one line, cut after `limit` bytes.
export function keyText(bytes, limit = 160) {
  const text = escapedText(bytes.slice(0, limit)).replace(/[\n\t]/g, escapeBytes);
  return bytes.length > limit ? `${text}…` : text;
}

export const parseEscaped = text => toUtf8(text).replace(/\\x([0-9a-fA-F]{2})/g, (_, digits) => byteFromHex(digits));

export function hexDump(bytes) {
  return (bytes.match(/[^]{1,16}/g) ?? []).map((row, number) => [
    (number * 16).toString(16).padStart(6, '0'),
    Array.from(row, hexByte).join(' ').padEnd(47),
    row.replace(/[^ -~]/g, '.'),
  ].join('  ')).join('\n');
}
