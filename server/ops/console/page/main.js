// The frame of the console: navigation, polling and errors.
//
// A view is a module with these exports:
//   title
//   load(params)               fetches its data; without it, the view gets the status of the cluster
//   show(data, params, stale)  describes its elements; `stale` means that the data may be out of date
//   readsStore                 optional; true if the data comes from the member's copy of the store
//   pause()                    optional; closes its streams

import * as activity from './activity.js';
import * as api from './api.js';
import * as cluster from './cluster.js';
import {h, render} from './dom.js';
import {clockTime, keyLabel, toUtf8} from './format.js';
import * as keys from './keys.js';
import * as leases from './leases.js';
import {rememberLoad} from './load.js';
import {loginForm} from './login.js';
import {currentRoute, link} from './route.js';
import {badge, button, empty, notice, prose} from './widgets.js';

const REFRESH_MS = 2000;
const views = new Map(Object.entries(api.onClientPort ? {cluster, keys, activity, leases} : {cluster}));

// Calls `load` repeatedly while the tab is visible. After an error, the last result stays.
class Poller {
  result;
  time;
  error;
  #round = 0;
  #timer;

  constructor(load) {
    this.load = load;
  }

  async restart() {
    clearTimeout(this.#timer);
    const round = ++this.#round;
    if (document.hidden) return;
    const outcome = await this.load().then(result => ({result, time: Date.now(), error: null}), error => ({error}));
    if (round !== this.#round) return;
    Object.assign(this, outcome);
    if (this.error && api.needsLogin(this.error)) this.result = null;
    else this.#timer = setTimeout(() => this.restart(), REFRESH_MS);
    draw();
  }
}

let view;
const status = new Poller(async () => {
  const result = await api.clusterStatus();
  rememberLoad(result);
  return result;
});
const content = new Poller(async () => {
  const {params} = currentRoute();
  const loading = view;
  const unconfirmed = loading.readsStore && !await api.isUpToDate();  // First, so that the data is at least as new.
  return {params, unconfirmed, data: await loading.load?.(params)};
});

const message = (title, text) => h('section.card.dialog', h('h1', title), h('p.muted', prose(text)));

function body() {
  if (!view.load) return status.result ? view.show(status.result, {stale: Boolean(status.error)}) : empty('Loading…');
  const {result, error} = content;
  if (error && api.needsLogin(error)) return loginForm();
  if (error?.code === api.PERMISSION_DENIED) {
    const reason = view === activity ? 'This view requires the `root` or `kvd:observer` role.' : error.message;
    return message('Permission denied', reason);
  }
  if (error?.httpStatus === 404) {
    return message('The JSON API is disabled', 'To use this view, start the member with `--enable-grpc-gateway=true`.');
  }
  return [
    error && !status.error && notice(`This view is not up to date: ${error.message}`, 'critical'),
    !error && !status.error && result?.unconfirmed &&
      notice('This data may be stale, because this member could not confirm it with a quorum.', 'critical'),
    result ? view.show(result.data, result.params, Boolean(error || status.error || result.unconfirmed)) : !error && empty('Loading…'),
  ];
}

let forgotten = false;  // The page is empty, and about to be reloaded.

function draw() {
  if (forgotten) return render(document.getElementById('console'));
  const {user} = api.session();
  const health = status.error ? {label: 'Disconnected', tone: 'critical'} : status.result && cluster.health(status.result);
  document.title = [health?.label, view.title, 'kvd'].filter(Boolean).join(' · ');
  render(document.getElementById('console'),
    h('header',
      h('span.brand', h('img', {src: 'icon.svg', alt: ''}), 'kvd'),
      h('nav', {'aria-label': 'Views'}, [...views].map(([name, each]) =>
        link(name, {}, each.title, {'aria-current': each === view && 'page'}))),
      h('span.health', {role: 'status'}, health && link('cluster', {}, badge(health.label, health.tone))),
      user && h('span.user', h('bdi', keyLabel(toUtf8(user), 40).text), button('Log out', api.logOut))),
    status.error && h('p.cut-off.critical', {role: 'alert'},
      h('strong', `Lost connection to ${location.host}. `), status.error.message,
      status.time && ` The data below is from ${clockTime(status.time)}.`,
      ' Retrying automatically. You can also open the console on another member.'),
    h('main', {key: view.title, class: status.error && 'stale'}, body()));
}

function openRoute() {
  const next = views.get(currentRoute().name) ?? cluster;
  if (next !== view) {
    view?.pause?.();
    view = next;
    content.result = content.error = null;
    draw();
  }
  content.restart();
}

addEventListener('popstate', openRoute);
addEventListener('redraw', draw);
addEventListener('forgetuser', () => {
  forgotten = true;
  draw();
});
// The Back button can revive a page from before a logout.
let userAtHide;
addEventListener('pagehide', () => userAtHide = JSON.stringify(api.session()));
addEventListener('pageshow', ({persisted}) => {
  if (!persisted || (!forgotten && userAtHide === JSON.stringify(api.session()))) return;
  api.forgetUser();
  location.reload();
});
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw);
document.addEventListener('visibilitychange', () => {
  if (document.hidden) view.pause?.();
  status.restart();
  content.restart();
});
openRoute();
status.restart();
