// Sends calls so that one intention has one effect, and shows each answer with its question.

/** @import { Child } from "./dom.js" */
import { Problem, refresh, request } from "./api.js";
import { tell } from "./dialog.js";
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
 * The commands that wait for their answers, by their keys in the storage. They outlast their view.
 * @type {Map<string, Promise<any>>}
 */
const inFlight = new Map();

/**
 * @param {string[]} path
 * @param {string} body
 */
export const isInFlight = (path, body) => inFlight.has(storageKey(path, body));

/**
 * Sends a command, and returns its reply. If the same one is in flight, it returns the reply of that.
 * @param {string[]} path
 * @param {string} body
 * @param {Sent | null} repeated an attempt with an unknown outcome, whose idempotency key it takes
 * @param {(reply: unknown) => boolean} hasChangedNothing
 */
export function sendCommand(path, body, repeated, hasChangedNothing) {
  const name = storageKey(path, body);
  const earlier = lastSent(path, body);
  const idempotencyKey = crypto.getRandomValues(new BigUint64Array(2)).join("-");
  const sent = repeated ?? { idempotencyKey, time: Date.now(), isApplied: false };
  /** @param {Sent | null} last */
  const remember = (last) =>
    last ? sessionStorage.setItem(name, JSON.stringify(last)) : sessionStorage.removeItem(name);
  const attempt = async () => {
    remember(sent);
    try {
      const headers = { "Idempotency-Key": sent.idempotencyKey };
      const { reply } = await request(path, { method: "POST", body, headers });
      if (hasChangedNothing(reply)) remember(repeated ? null : earlier);
      else remember({ ...sent, isApplied: true });
      return reply;
    } catch (error) {
      const outcome = error instanceof Problem ? error.outcome : "unknown";
      // That this attempt has changed nothing says nothing of an earlier one.
      if (outcome === "not_applied") remember(earlier);
      if (outcome === "applied") remember({ ...sent, isApplied: true });
      throw error;
    }
  };
  const announce = () => dispatchEvent(new Event("command"));
  const finish = () => {
    inFlight.delete(name);
    announce();
    refresh();
  };
  const answer = inFlight.get(name) ?? attempt().finally(finish);
  inFlight.set(name, answer);
  announce();
  return answer;
}

/**
 * Returns the place for the answers of one form. Each names its key, its arguments and its time. An answer
 * stays until the user asks again or chooses another key, but never goes before it has arrived. That of a
 * command appears in a dialog if the user has left the view meanwhile.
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
    if (signal.aborted && !isRead) tell("An earlier call has ended", answer);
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
