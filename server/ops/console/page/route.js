// The address of a view: #/keys?prefix=/app/&key=/app/a. The values of the parameters are bytes.

import {h} from './dom.js';
import {byteFromHex, hexByte} from './format.js';

// A key may be longer than a URL. Then only the browser's history entry has the parameters.
const fitsInUrl = params => Object.values(params).every(value => !value || value.length <= 2000);
const encode = bytes => bytes.replace(/[^\w/.,:-]/g, byte => `%${hexByte(byte)}`);
const decode = text => text.replace(/%([0-9a-f]{2})/gi, (_, digits) => byteFromHex(digits));

function href(view, params) {
  const pairs = fitsInUrl(params) ? Object.entries(params).filter(([, value]) => value) : [];
  const query = pairs.map(([name, value]) => `${name}=${encode(value)}`).join('&');
  return `#/${view}${query && '?'}${query}`;
}

export function currentRoute() {
  const pairs = [...location.hash.matchAll(/[?&](\w+)=([^&]*)/g)].map(([, name, value]) => [name, decode(value)]);
  return {name: location.hash.match(/\w+/)?.[0], params: history.state ?? Object.fromEntries(pairs)};
}

export function navigate(view, params) {
  history.pushState(params, '', href(view, params));
  refresh();
}

export function link(view, params, content, attributes) {
  const onclick = event => {
    if (fitsInUrl(params)) return;
    event.preventDefault();
    navigate(view, params);
  };
  return h('a', {href: href(view, params), onclick, ...attributes}, content);
}

// Renders the current view again, without loading its data.
export const redraw = () => dispatchEvent(new Event('redraw'));
// Loads the data of the current view again.
export const refresh = () => dispatchEvent(new Event('popstate'));
