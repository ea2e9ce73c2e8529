// Requests to the node's public HTTP routes.

/** How long a node may send nothing, in milliseconds. On an idle stream it sends `progress` events more often. */
const SILENCE_MAX = 30_000;

/** The longest query that is sent in a URL. */
const QUERY_LENGTH_MAX = 7000;

/** The node that gets requests; empty for the one that has served the page. */
export const connection = { origin: "" };

/** The token lasts as long as the tab. It is no cookie, so the browser never sends it by itself. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  set: (/** @type {string} */ value) => sessionStorage.setItem("token", value),
};

export class Problem extends Error {
  /** @param {number} status 0 without an answer @param {{code?: string, detail?: string, outcome?: string}} body */
  constructor(status, body) {
    super([body.code, body.detail ?? `the answer has the status ${status}`].filter(Boolean).join(" "));
    this.status = status;
    this.outcome = body.outcome ?? "unknown";
  }
}

/** @typedef {{method?: string, query?: Record<string, string>, body?: string, headers?: Record<string, string>}} Content */
/** @typedef {Content & {origin?: string, signal?: AbortSignal}} Options */

/** @param {string[]} path @param {Options} options */
async function send(path, { query, headers, origin = connection.origin, signal = AbortSignal.timeout(SILENCE_MAX), ...rest }) {
  if (path.some((it) => it === "." || it === "..")) {
    throw new Problem(400, { detail: "a browser cannot name the keys . and .. in a URL; use the command line", outcome: "not_applied" });
  }
  const url = `${origin}/${path.map(encodeURIComponent).join("/")}${query ? `?${new URLSearchParams(query)}` : ""}`;
  if (token.get()) headers = { ...headers, Authorization: `Bearer ${token.get()}` };
  const response = await fetch(url, { ...rest, headers, signal, cache: "no-store" }).catch(() => null);
  if (!response) throw new Problem(0, { detail: "the node does not answer" });
  if (!response.ok) throw new Problem(response.status, await response.json().catch(() => ({})));
  return response;
}

/** Keeps all digits of large integers, where the browser can. @param {string} text @returns {any} */
function parse(text) {
  const raw = Reflect.get(JSON, "rawJSON");
  /** @param {string} _ @param {unknown} value @param {{source: string}} [context] */
  const keep = (_, value, context) => (context && Number.isInteger(value) && !Number.isSafeInteger(value) ? raw(context.source) : value);
  return JSON.parse(text, raw && /\d{16}/.test(text) ? keep : undefined);
}

/** @param {string[]} path @param {Options} options @returns {Promise<any>} */
export const request = async (path, options = {}) => parse(await (await send(path, options)).text());

/** @param {string[]} path @param {Record<string, string>} [query] */
export const post = (path, query) => request(path, { method: "POST", query });

/** Puts parameters into the URL, or into a form if a proxy might refuse so long a URL. @param {Record<string, string>} query @returns {Content} */
export function inUrlOrForm(query) {
  const body = String(new URLSearchParams(query));
  if (body.length <= QUERY_LENGTH_MAX) return { query };
  return { method: "POST", body, headers: { "Content-Type": "application/x-www-form-urlencoded" } };
}

/** @param {string} block @returns {{id?: string, event?: string, data: any}} */
function parseEvent(block) {
  const field = (/** @type {string} */ name) => block.split("\n").find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2);
  return { id: field("id"), event: field("event"), data: parse(field("data") ?? "null") };
}

/**
 * Yields server-sent events, as many at a time as have arrived. Fails if the node goes silent.
 * @param {string[]} path @param {Options & {signal: AbortSignal}} options
 */
export async function* stream(path, options) {
  const silence = new AbortController();
  /** @template T @param {Promise<T>} answer @returns {Promise<T>} */
  const inTime = (answer) => {
    const timer = setTimeout(() => silence.abort(), SILENCE_MAX);
    return answer.finally(() => clearTimeout(timer));
  };
  const response = await inTime(send(path, { ...options, signal: AbortSignal.any([options.signal, silence.signal]) }));
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader) {
    const chunk = await inTime(reader.read());
    if (chunk.done) return;
    const blocks = (rest + chunk.value).split("\n\n");
    rest = blocks.pop() ?? "";
    yield blocks.map(parseEvent);
  }
}

/** @param {number} milliseconds @returns {Promise<void>} */
export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Ends the pauses of all polls. */
export const refresh = () => dispatchEvent(new Event("refresh"));
document.addEventListener("visibilitychange", refresh);

/**
 * Repeats a task while the page is visible.
 * @param {AbortSignal} signal @param {() => number} pause in milliseconds @param {() => Promise<unknown>} task
 */
export async function poll(signal, pause, task) {
  let wake = () => {};
  addEventListener("refresh", () => wake(), { signal });
  while (!signal.aborted) {
    const woken = new Promise((resolve) => (wake = () => resolve(null)));
    if (!document.hidden) await task();
    await Promise.race([woken, sleep(pause())]);
  }
}
