// Sends calls so that one intention has one effect, and shows each answer with its question.

/** @import { Child } from "./dom.js" */
import { Problem, refresh, request } from "./api.js";
import { html, update } from "./dom.js";
import { badge, clip, failure, keyText, note, row, time } from "./parts.js";

/**
 * What this browser tab remembers of a command, also after a reload.
 * @typedef {object} Sent
 * @property {string} idempotencyKey
 * @property {number} time
 * @property {boolean} isApplied `false` while its outcome is unknown
 */

/**
 * @param {string[]} path
 * @param {string} body
 */
const storageKey = (path, body) => `sent ${JSON.stringify([path, body])}`;

/**
 * Returns what is known of the last command with this path and body, unless that has changed nothing.
 * @param {string[]} path
 * @param {string} body
 * @returns {Sent | null}
 */
export const lastSent = (path, body) =>
  JSON.parse(sessionStorage.getItem(storageKey(path, body)) ?? "null");

/**
 * Sends a command, and returns its reply. While its outcome is unknown, a repeat has the same idempotency
 * key, and so cannot apply it twice.
 * @param {string[]} path
 * @param {string} body
 * @param {(reply: unknown) => boolean} isRefusal
 */
export async function sendCommand(path, body, isRefusal) {
  /** @param {Sent} sent */
  const remember = (sent) => sessionStorage.setItem(storageKey(path, body), JSON.stringify(sent));
  const earlier = lastSent(path, body);
  const isRepeat = earlier !== null && !earlier.isApplied;
  const idempotencyKey = crypto.getRandomValues(new BigUint64Array(2)).join("-");
  const sent = isRepeat ? earlier : { idempotencyKey, time: Date.now(), isApplied: false };
  /** Forgets an attempt that has changed nothing. An earlier success still counts. */
  const forget = () => {
    if (earlier?.isApplied) remember(earlier);
    else sessionStorage.removeItem(storageKey(path, body));
  };
  remember(sent);
  try {
    const headers = { "Idempotency-Key": sent.idempotencyKey };
    const { reply } = await request(path, { method: "POST", body, headers });
    if (isRefusal(reply)) forget();
    else remember({ ...sent, isApplied: true });
    return { reply, firstSentAt: isRepeat ? sent.time : null };
  } catch (error) {
    // That a repeat has changed nothing says nothing of the first attempt.
    if (error instanceof Problem && error.outcome === "not_applied" && !isRepeat) forget();
    throw error;
  } finally {
    dispatchEvent(new Event("command"));
    refresh();
  }
}

/**
 * Returns the place for the answers of one form. Each names its key, its arguments and its time. An answer
 * stays until the user asks again or chooses another key, but never goes before it has arrived.
 * @param {AbortSignal} signal
 * @param {boolean} isRead whether a later command makes an answer outdated
 */
export function answerList(signal, isRead) {
  const element = html("div", { class: "stack" });
  /** @type {Map<string, HTMLElement>} */
  const waiting = new Map();
  const removeAnswered = () => {
    const open = new Set(waiting.values());
    element.replaceChildren(...open);
  };
  addEventListener("key", removeAnswered, { signal });
  const markOutdated = () => {
    for (const mark of element.querySelectorAll(".age")) update(mark, badge("outdated", "warn"));
  };
  if (isRead) addEventListener("command", markOutdated, { signal });

  /**
   * Shows what `ask` returns. It does nothing while the same question waits for its answer.
   * @param {string | null} key
   * @param {string} details the arguments
   * @param {() => Promise<Child | Child[]>} ask
   */
  const show = async (key, details, ask) => {
    const question = JSON.stringify([key, details]);
    if (waiting.has(question)) return;
    removeAnswered();
    const output = html("output", { class: "stack" }, note("Waiting…"));
    const shownDetails = details && html("code", {}, clip(details, 200));
    const caption = note(
      time(Date.now()),
      key !== null && " for ",
      key !== null && keyText(key),
      " ",
      shownDetails,
    );
    const answer = html(
      "div",
      { class: "answer" },
      row(caption, html("span", { class: "age" })),
      output,
    );
    waiting.set(question, answer);
    element.append(answer);
    update(output, await ask().catch(failure));
    waiting.delete(question);
  };

  /** @param {unknown} error why no call was made */
  const refuse = (error) => {
    removeAnswered();
    element.append(html("output", {}, failure(error)));
  };
  /**
   * @param {string | null} key
   * @param {string} details
   */
  const isWaitingFor = (key, details) => waiting.has(JSON.stringify([key, details]));
  return { element, show, refuse, isWaitingFor };
}
