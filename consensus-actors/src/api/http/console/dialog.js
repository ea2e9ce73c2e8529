// Asks before an action that cannot be undone, and shows how it goes.

/** @import { Role } from "./answers" */
import { Problem, refresh } from "./api.js";
import { html, identified, update } from "./dom.js";
import { failure, note, row } from "./parts.js";
import { may } from "./state.js";

/**
 * Carries an action out. It can show its progress, and a text that it returns is shown as its result.
 * @typedef {(reason: string, showProgress: (text: string) => void) => Promise<unknown>} Act
 */

// The second click of a double-click is no second intention. It could also confirm a dialog that the
// first one has opened.
addEventListener(
  "click",
  (event) => {
    const button = event.target instanceof Element && event.target.closest("button");
    if (event.detail < 2 || !button || button.closest(".fields")) return;
    event.preventDefault();
    event.stopPropagation();
  },
  { capture: true },
);

/**
 * Returns a button that says what it will do, and asks first. Returns `false` if the user lacks its role.
 * @param {string} label
 * @param {string} effect
 * @param {Act} act
 * @param {{needsReason?: boolean, role?: Role}} options
 * @returns {HTMLElement | false}
 */
export function verb(label, effect, act, { needsReason, role = "operate" } = {}) {
  if (!may(role)) return false;
  const onclick = () => askToConfirm(label, effect, act, { needsReason });
  return identified(`${label}: ${effect}`, html("button", { onclick }, label));
}

/**
 * Opens a dialog, and acts if the user confirms. The dialog stays open after a failure or a result, and
 * opens again for those if the user has closed it meanwhile.
 * @param {string} label
 * @param {string} effect
 * @param {Act} act
 * @param {{needsReason?: boolean, otherChoice?: [string, () => unknown]}} options
 */
export function askToConfirm(label, effect, act, { needsReason, otherChoice } = {}) {
  const dialog = html("dialog", { "aria-label": label });
  const open = () => {
    if (dialog.open) return;
    document.body.append(dialog);
    dialog.showModal();
  };
  const reason = html("input", { required: true });
  const status = html("div", { class: "stack", role: "status" });
  const back = html("button", { type: "button", onclick: () => dialog.close() }, "Go back");
  const confirm = html("button", { class: "primary" }, label);
  /** @param {string} text */
  const showProgress = (text) => update(status, note(text));

  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (confirm.disabled) return;
    confirm.disabled = true;
    // Closing the dialog stops nothing.
    update(back, "Close");
    showProgress("Waiting…");
    try {
      const result = await act(reason.value, showProgress);
      if (typeof result === "string") {
        update(status, html("p", { class: "success" }, result));
        confirm.remove();
        open();
      } else {
        dialog.close();
      }
    } catch (error) {
      const isUnknown = error instanceof Problem && error.outcome === "unknown";
      const advice = "It may have taken effect. Close this, and check before you repeat it.";
      update(status, failure(error), isUnknown && note(advice));
      confirm.disabled = error instanceof Problem && error.outcome !== "not_applied";
      open();
    }
    refresh();
  };

  const choose = () => {
    dialog.close();
    otherChoice?.[1]();
  };
  const other = otherChoice && html("button", { type: "button", onclick: choose }, otherChoice[0]);
  const form = html(
    "form",
    { class: "stack", onsubmit },
    html("h2", {}, `${label}?`),
    html("p", {}, effect),
    needsReason && html("label", {}, "Reason, for the log", reason),
    status,
    row(back, other, confirm),
  );
  dialog.append(form);
  dialog.onclose = () => dialog.open || dialog.remove();
  open();
}

/**
 * Shows something that the user must not miss.
 * @param {string} title
 * @param {HTMLElement} content
 */
export function tell(title, content) {
  const dialog = html("dialog", { "aria-label": title });
  dialog.onclose = () => dialog.remove();
  const close = html("button", { onclick: () => dialog.close() }, "Close");
  dialog.append(html("div", { class: "stack" }, html("h2", {}, title), content, close));
  document.body.append(dialog);
  dialog.showModal();
}
