// The login form. The page keeps the token until the tab closes. It never stores the password.

import {logIn, session} from './api.js';
import {h} from './dom.js';
import {redraw} from './route.js';
import {notice} from './widgets.js';

let failure;

async function submit(event) {
  event.preventDefault();
  const {user, password} = event.target.elements;
  try {
    await logIn(user.value, password.value);
    location.reload();  // Drops the data that a previous user has loaded.
  } catch (error) {
    const refused = error.message.includes('authentication failed');
    failure = refused ? 'The user name or the password is wrong.' : `The login failed: ${error.message}`;
    redraw();
    password.select();
  }
}

export function loginForm() {
  return h('form.card.dialog', {onsubmit: submit},
    h('h1', 'Log in'),
    h('p.muted', 'The console shows only what your user may read. It never changes data.'),
    failure ? notice(failure, 'critical') : session().expired && notice('Your login has expired. Log in again.'),
    h('label', 'User', h('input', {name: 'user', autocomplete: 'username', autocapitalize: 'off', required: ''})),
    h('label', 'Password', h('input', {name: 'password', type: 'password', autocomplete: 'current-password'})),
    h('button.primary', 'Log in'));
}
