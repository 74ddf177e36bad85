// Requests to the member that served the page, and the user's token.

export const onClientPort = new URL('.', location.href).pathname.endsWith('/ui/');

// gRPC status codes.
export const NOT_FOUND = 5, PERMISSION_DENIED = 7, OUT_OF_RANGE = 11, UNAUTHENTICATED = 16;

const TIMEOUT_MS = 10000, QUORUM_TIMEOUT_MS = 2000;
// Several clusters may share one origin behind a proxy.
const SESSION_ITEM = `kvd login ${location.pathname}`;

// Returns {user, token} after a login, {expired: USER} after the member has rejected the token, otherwise {}.
export const session = () => JSON.parse(sessionStorage.getItem(SESSION_ITEM)) ?? {};
const setSession = value => sessionStorage.setItem(SESSION_ITEM, JSON.stringify(value));

export const needsLogin = error =>
  error.code === UNAUTHENTICATED || /user name is empty|revision of auth store is old/.test(error.message);

// Whether a failed write was certainly not applied. The codes are those of docs/reference/api.md, "Was a failed write applied?".
export const wasNotApplied = error =>
  [3, 5, 6, 7, 8, 9, 11, 12, 15, 16].includes(error.code) || error.message === 'etcdserver: no leader';

// Throws an Error if the request fails. The Error has a `code` if kvd has rejected the call.
async function request(url, {signal = AbortSignal.timeout(TIMEOUT_MS), ...options} = {}) {
  const response = await fetch(url, {cache: 'no-store', signal, ...options}).catch(() => {
    throw new Error('The member is not responding.');
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  const {code, message = `Unexpected HTTP status ${response.status}.`} = body.error?.code ? body.error : body;
  throw Object.assign(new Error(message), {code, httpStatus: response.status});
}

async function post(path, body, signal) {
  const {user, token} = session();
  const headers = {'Content-Type': 'application/json', ...token && {Authorization: token}};
  try {
    return await request(`../v3/${path}`, {method: 'POST', headers, body, signal});
  } catch (error) {
    if (!token || !needsLogin(error)) throw error;
    if (session().token === token) setSession({expired: user});
    return post(path, body, signal);  // Succeeds if the cluster no longer requires authentication.
  }
}

// With authentication on, cluster.json leaves out some problems, which only a user who has logged in may see.
const publicStatus = async () => (await request('cluster.json')).json();
export const clusterStatus = () => session().token
  ? call('kvd/status').catch(error => error.httpStatus ? publicStatus() : Promise.reject(error))
  : publicStatus();
export const isReadOnly = async () => Boolean((await (await request('settings.json')).json()).read_only);
export const call = async (path, fields = {}) => (await post(path, JSON.stringify(fields))).json();

// Sends all `messages` on one stream, and yields the lines of the response.
export async function* streamLines(path, messages, signal) {
  const response = await post(path, messages.map(message => JSON.stringify(message)).join('\n'), signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = chunk.value.split('\n');
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop();
    yield* lines;
  }
}

// Whether a quorum confirms that this member has every write so far. Browse calls don't check that.
// A batch of no keys is a linearizable read that needs no permission.
export const isUpToDate = () =>
  post('kvd/kv/batchget', '{}', AbortSignal.timeout(QUORUM_TIMEOUT_MS)).then(() => true, () => false);

// The seconds until a key expires, or undefined if the cluster cannot tell.
export const secondsLeft = key =>
  post('kvd/kv/getttl', JSON.stringify({key: btoa(key)}), AbortSignal.timeout(QUORUM_TIMEOUT_MS))
    .then(response => response.json()).then(({ttl_seconds: seconds}) => seconds, () => undefined);

export async function logIn(user, password) {
  const {token} = await call('auth/authenticate', {name: user, password});
  setSession({user, token});
}

// Empties the page before it is reloaded for another user. Otherwise an unsaved edit would make the
// browser ask first, and whoever declines would keep the previous user's data.
export const forgetUser = () => dispatchEvent(new Event('forgetuser'));

export function logOut() {
  setSession({});
  forgetUser();
  location.replace('.');
}
