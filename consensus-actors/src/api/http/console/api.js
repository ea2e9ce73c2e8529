// Requests to the node's public HTTP routes.

/**
 * How long a node may send nothing, in milliseconds. On an idle stream it sends `progress` events
 * more often.
 */
const SILENCE_MAX = 30_000;

/** The longest query that is sent in a URL. */
const QUERY_LENGTH_MAX = 7000;

/** The node that gets requests; empty for the one that has served the page. */
export const connection = { origin: "" };

/** The token lasts as long as the tab. It is no cookie, so the browser never sends it by itself. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  /** @param {string} value */
  set: (value) => sessionStorage.setItem("token", value),
};

export class Problem extends Error {
  /**
   * @param {number} status 0 without an answer
   * @param {{code?: string, detail?: string, outcome?: string}} body
   */
  constructor(status, body) {
    super(
      [body.code, body.detail ?? `the answer has the status ${status}`].filter(Boolean).join(" "),
    );
    this.status = status;
    this.outcome = body.outcome ?? "unknown";
  }
}

/**
 * @typedef {object} Content
 * @property {string} [method]
 * @property {Record<string, string>} [query]
 * @property {string} [body]
 * @property {Record<string, string>} [headers]
 */
/** @typedef {Content & {origin?: string, signal?: AbortSignal}} Options */

/**
 * Returns a relative URL, with each segment of the path escaped.
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export function relativeUrl(path, query) {
  const search = query ? `?${new URLSearchParams(query)}` : "";
  return `/${path.map(encodeURIComponent).join("/")}${search}`;
}

/**
 * Sends a request with the token. Throws a `Problem` unless it succeeds.
 * @param {string[]} path
 * @param {Options} options
 */
async function send(
  path,
  {
    query,
    headers,
    origin = connection.origin,
    signal = AbortSignal.timeout(SILENCE_MAX),
    ...rest
  },
) {
  if (path.includes(".") || path.includes("..")) {
    throw new Problem(400, {
      detail: "a browser cannot name the keys . and .. in a URL; use the command line",
      outcome: "not_applied",
    });
  }
  const url = origin + relativeUrl(path, query);
  if (token.get()) headers = { ...headers, Authorization: `Bearer ${token.get()}` };
  const response = await fetch(url, { ...rest, headers, signal, cache: "no-store" }).catch(
    () => null,
  );
  if (!response) throw new Problem(0, { detail: "the node does not answer" });
  if (!response.ok) throw new Problem(response.status, await response.json().catch(() => ({})));
  return response;
}

/**
 * Parses JSON. Keeps all digits of large integers, where the browser can.
 * @param {string} text
 * @returns {any}
 */
function parse(text) {
  const rawJson = Reflect.get(JSON, "rawJSON");
  const mayLoseDigits = /\d{16}/.test(text);
  if (!rawJson || !mayLoseDigits) return JSON.parse(text);

  /**
   * @param {string} _key
   * @param {unknown} value
   * @param {{source: string}} [context]
   */
  const keepDigits = (_key, value, context) => {
    const isTooLarge = Number.isInteger(value) && !Number.isSafeInteger(value);
    return context && isTooLarge ? rawJson(context.source) : value;
  };
  return JSON.parse(text, keepDigits);
}

/**
 * @param {string[]} path
 * @param {Options} options
 * @returns {Promise<any>}
 */
export async function request(path, options = {}) {
  const response = await send(path, options);
  try {
    return parse(await response.text());
  } catch {
    throw new Problem(0, { detail: "the answer is cut off, or is not from a node" });
  }
}

/**
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export const post = (path, query) => request(path, { method: "POST", query });

/**
 * Puts parameters into the URL, or into a form if a proxy might refuse so long a URL.
 * @param {Record<string, string>} query
 * @returns {Content}
 */
export function inUrlOrForm(query) {
  const body = String(new URLSearchParams(query));
  if (body.length <= QUERY_LENGTH_MAX) return { query };
  return { method: "POST", body, headers: { "Content-Type": "application/x-www-form-urlencoded" } };
}

/**
 * @param {string} block
 * @returns {{id?: string, event?: string, data: any}}
 */
function parseEvent(block) {
  const lines = block.split("\n");
  /** @param {string} name */
  const field = (name) => {
    const prefix = `${name}: `;
    return lines.find((line) => line.startsWith(prefix))?.slice(prefix.length);
  };
  return { id: field("id"), event: field("event"), data: parse(field("data") ?? "null") };
}

/**
 * Yields server-sent events, as many at a time as have arrived. Fails if the node goes silent.
 * @param {string[]} path
 * @param {Options & {signal: AbortSignal}} options
 */
export async function* stream(path, options) {
  const silence = new AbortController();
  /**
   * @template T
   * @param {Promise<T>} answer
   * @returns {Promise<T>}
   */
  const inTime = (answer) => {
    const timer = setTimeout(() => silence.abort(), SILENCE_MAX);
    return answer.finally(() => clearTimeout(timer));
  };
  const signal = AbortSignal.any([options.signal, silence.signal]);
  const response = await inTime(send(path, { ...options, signal }));
  if (!response.body) return;

  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  while (true) {
    const chunk = await inTime(reader.read());
    if (chunk.done) return;
    // An empty line ends each event, and a chunk may end in the middle of one.
    const blocks = (incomplete + chunk.value).split("\n\n");
    incomplete = blocks.pop() ?? "";
    yield blocks.map(parseEvent);
  }
}

/**
 * @param {number} milliseconds
 * @returns {Promise<void>}
 */
export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Ends the pauses of all polls. */
export const refresh = () => dispatchEvent(new Event("refresh"));
document.addEventListener("visibilitychange", refresh);

/**
 * Repeats a task while the page is visible.
 * @param {AbortSignal} signal
 * @param {() => number} pause in milliseconds
 * @param {() => Promise<unknown>} task
 */
export async function poll(signal, pause, task) {
  let wake = () => {};
  addEventListener("refresh", () => wake(), { signal });
  while (!signal.aborted) {
    // This comes before the task, so that a refresh during the task is not missed.
    const woken = new Promise((resolve) => {
      wake = () => resolve(null);
    });
    if (!document.hidden) await task();
    await Promise.race([woken, sleep(pause())]);
  }
}
