// The login form. The page keeps the token until the tab closes. It never stores the password.

import {forgetUser, logIn, session} from './api.js';
import {h} from './dom.js';
import {redraw, refresh} from './route.js';
import {notice} from './widgets.js';

let failure;

async function submit(event) {
  event.preventDefault();
  const {user, password} = event.target.elements;
  try {
    const sameUser = session().expired === user.value;
    await logIn(user.value, password.value);
    failure = null;
    if (sameUser) return refresh();  // Keeps an unsaved edit.
    forgetUser();
    location.reload();
  } catch (error) {
    const rejected = error.message.includes('authentication failed');
    failure = rejected ? 'Incorrect user name or password.' : `Login failed: ${error.message}`;
    redraw();
    password.select();
  }
}

export function loginForm() {
  return h('form.card.dialog', {onsubmit: submit},
    h('h1', 'Log in'),
    h('p.muted', 'The console uses the permissions of your kvd user.'),
    failure ? notice(failure, 'critical') : session().expired && notice('Your session has expired. Log in again.'),
    h('label', 'User', h('input', {name: 'user', autocomplete: 'username', autocapitalize: 'off', required: ''})),
    h('label', 'Password', h('input', {name: 'password', type: 'password', autocomplete: 'current-password'})),
    h('button.primary', 'Log in'));
}
