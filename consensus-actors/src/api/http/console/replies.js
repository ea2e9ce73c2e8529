// What a reply means: a result, or a refusal that has the status 200 too.

import { html } from "./dom.js";
import { clip, failure } from "./parts.js";

/** The commands of a run that cannot be undone or that hold it up: their buttons, and their effects. */
export const RUN_ORDERS = /** @type {Record<string, [string, string]>} */ ({
  retry: ["Retry run", "repeats its open or failed operations now."],
  release: ["Release run", "goes on, and repeats what it did after the backup."],
  pause: ["Pause run", "begins nothing until it is resumed."],
  resume: ["Resume run", "goes on."],
  skip: ["Skip operation", "takes this result, and does not carry the operation out."],
  cancel: ["Cancel run", "is asked to clean up and end, and so are its children."],
  cancel_now: ["Cancel run now", "cleans up and ends without catching up."],
  abandon: ["Abandon run", "ends at once and for good, without any clean-up."],
});

const MAY_REPEAT =
  "An operation might take effect twice. Check its receiver, and then set force in the tab Calls.";

const KEPT =
  "There is no run with this key, but this is stored: a run that starts within a day gets it. If the key is mistyped, send abandon to it now.";

/** The replies with which a run says that it has not done what it was told. */
const RUN_REFUSALS = /** @type {Record<string, string>} */ ({
  ignored: "The run has ended, or there is none with this key.",
  ended: "A run with this key has ended already. Give new work a new key.",
  other_input: "A run with this key was started with another input.",
  not_under_way: "No run with this key is under way.",
  held: "The run is held after a restore. Release it first.",
  wrong_position: "No failing, stuck or held step is open at this position.",
  needs_force: MAY_REPEAT,
  keys_may_have_expired: MAY_REPEAT,
  gave_up_long_ago: MAY_REPEAT,
  parent_has_ending:
    "Its parent knows that it has failed. If the parent has failed too, retry that. Otherwise set force in the tab Calls.",
  went_on_after_failure: "The run has cleaned up, or was cancelled. Start one with a new key.",
  cancelled_while_held:
    "The run would go on first. In the tab Calls, use cancel_now if the old run was cancelled too, and otherwise set force.",
});

/**
 * Returns why a call was refused, or `null` if it was not.
 * @param {any} reply
 * @param {boolean} isOfRun
 * @returns {string | null}
 */
export function refusalIn(reply, isOfRun) {
  const isResult = reply !== null && typeof reply === "object" && Object.keys(reply).length === 1;
  if (!isResult) return null;
  const explained = isOfRun ? RUN_REFUSALS[reply.Err ?? reply.Ok] : undefined;
  if (explained) return explained;
  return "Err" in reply ? `Refused: ${clip(JSON.stringify(reply.Err), 2000)}` : null;
}

/** @param {unknown} value */
export const jsonBlock = (value) => html("pre", {}, clip(JSON.stringify(value, null, 2), 100_000));

/**
 * @param {any} reply
 * @param {boolean} isOfRun
 */
export function replyBlock(reply, isOfRun) {
  if (isOfRun && reply.Ok === "kept") return html("p", { class: "warning", role: "alert" }, KEPT);
  const refusal = refusalIn(reply, isOfRun);
  return refusal === null ? jsonBlock(reply) : failure(refusal);
}
