// The elements and formats that several views use.

/** @import { Child } from "./dom.js" */
/** @import { Place } from "./answers" */
import { poll, refresh } from "./api.js";
import { html, identified, update } from "./dom.js";
import { every, may } from "./state.js";

/** @param {number} value */
export const count = (value) => Math.round(value).toLocaleString("en");

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(value || 1) / 10));
  return `${(value / 1024 ** power).toFixed(power ? 1 : 0)}\u00a0${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (!Number.isFinite(ms)) return "–";
  const [size, unit] = ms >= 72e5 ? [36e5, "h"] : ms >= 12e4 ? [6e4, "min"] : ms >= 1e3 ? [1e3, "s"] : [1, "ms"];
  return `${Number((ms / size).toFixed(ms / size < 10 ? 1 : 0))}\u00a0${unit}`;
}

/** @param {number} ms since 1970 */
export const time = (ms) => new Date(ms).toLocaleString("sv");

/** @param {string} text @param {number} length */
export const clip = (text, length) => (text.length > length ? `${text.slice(0, length)}… (${count(text.length)} characters)` : text);

/** @param {unknown} value */
export const json = (value) => html("code", {}, clip(JSON.stringify(value) ?? "", 400));

/** The characters that show as nothing, or that look like a space and are none. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu;

/** Quotes a text, and writes its invisible characters as escapes. @param {string} text @returns {string} */
export function quoted(text) {
  const escape = (/** @type {string} */ character) => `\\u{${character.codePointAt(0)?.toString(16)}}`;
  return JSON.stringify(text).replace(INVISIBLE, escape);
}

/** Shows a key. It is quoted if it could be taken for another one. @param {string} key @returns {HTMLElement} */
export function keyText(key) {
  const isAmbiguous = /^$|^[ "]| $| {2}/.test(key) || key.search(INVISIBLE) >= 0;
  return html("code", { class: "key" }, clip(isAmbiguous ? quoted(key) : key, 200));
}

/** @param {string[]} path @param {Record<string, string>} [query] */
export const href = (path, query) => `#/${path.map(encodeURIComponent).join("/")}${query ? `?${new URLSearchParams(query)}` : ""}`;

/** @param {Child} text @param {string[]} path @param {Record<string, string>} [query] */
export const link = (text, path, query) => html("a", { href: href(path, query) }, text);

/** @param {string} text @param {string} [tone] good, warn, bad or accent */
export const badge = (text, tone = "") => html("span", { class: `badge ${tone}` }, text.replaceAll("_", " "));

/** @param {...Child} text */
export const note = (...text) => html("p", { class: "note" }, text);

/** @param {unknown} error */
export const failure = (error) => html("p", { class: "failure", role: "alert" }, error instanceof Error ? error.message : String(error));

/** @param {Child} title @param {...(Child | Child[])} content */
export const card = (title, ...content) => html("section", { class: "card" }, title && html("h2", {}, title), ...content);

/** @param {...(Child | Child[])} content */
export const row = (...content) => html("div", { class: "row" }, ...content);

/** @param {Record<string, Child>} values */
export const figures = (values) =>
  html("dl", { class: "figures" }, Object.entries(values).map(([name, it]) => html("div", {}, html("dt", {}, name), html("dd", {}, it))));

/** @param {Record<string, string>} tones the tone of each label */
export const legend = (tones) => row(Object.entries(tones).map(([label, tone]) => html("span", { class: `legend ${tone}` }, label)));

/**
 * Columns without any value are left out.
 * @param {string[]} heads @param {Child[][]} rows @param {string} empty
 * @param {unknown[]} identities what each row stands for; needed if rows have buttons or links
 */
export function table(heads, rows, empty, identities = []) {
  if (!rows.length) return note(empty);
  const shown = [...heads.keys()].filter((at) => rows.some((it) => it[at] || it[at] === 0));
  const drawRow = (/** @type {Child[]} */ cells, /** @type {number} */ position) => {
    const drawn = shown.map((column) => identified(heads[column], html("td", {}, cells[column])));
    return identified(JSON.stringify(identities[position] ?? null), html("tr", {}, drawn));
  };
  return html("div", { class: "scroll" }, html("table", {},
    html("thead", {}, html("tr", {}, shown.map((at) => html("th", { scope: "col" }, heads[at])))),
    html("tbody", {}, rows.map(drawRow))));
}

/** Returns an element that follows the overview of the cluster. @param {AbortSignal} signal @param {() => Child | Child[]} render */
export function following(signal, render) {
  const element = html("div", { class: "stack" }, render());
  addEventListener("cluster", () => update(element, render()), { signal });
  return element;
}

/**
 * Returns an element that polls for its content. After a failure it keeps the last one.
 * @template T @param {AbortSignal} signal @param {number} pause @param {() => Promise<T>} load @param {(value: T) => Child | Child[]} render
 */
export function live(signal, pause, load, render) {
  const [error, content] = [html("div"), html("div", { class: "stack" }, note("Loading…"))];
  let draw = () => update(content);
  addEventListener("filter", () => draw(), { signal });
  poll(signal, every(pause), async () => {
    try {
      const value = await load();
      draw = () => update(content, render(value));
      update(error);
    } catch (reason) {
      update(error, failure(reason));
    }
    draw();
  });
  return html("div", { class: "stack" }, error, content);
}

/**
 * Returns a field whose value is a parameter of the view's URL.
 * @param {Place} place @param {string} name @param {string} label @param {Record<string, string>} [choices] the label of each value
 */
export function filter({ parameters }, name, label, choices) {
  // A key may have line breaks, which an `input` would hide. Only Shift+Enter types one.
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "Enter" && !event.shiftKey) event.preventDefault();
  };
  const text = name === "key" ? html("textarea", { rows: 1, onkeydown }) : html("input");
  const input = choices ? html("select", {}, Object.entries(choices).map(([value, it]) => html("option", { value }, it))) : text;
  input.value = parameters.get(name) ?? "";
  input.oninput = () => {
    if (input.value) parameters.set(name, input.value);
    else parameters.delete(name);
    parameters.delete("after");
    history.replaceState(null, "", `${location.hash.split("?")[0]}?${parameters}`);
    dispatchEvent(new Event("filter"));
  };
  return html("label", {}, label, input);
}

/** Returns whether one of the texts has the parameter `find`. @param {Place} place @param {unknown[]} texts */
export const isFound = (place, texts) => texts.join(" ").toLowerCase().includes((place.parameters.get("find") ?? "").trim().toLowerCase());

/**
 * Returns an operator's button, which says what it will do and asks first.
 * @param {string} label @param {string} effect @param {(reason: string) => Promise<unknown>} act @param {{needsReason?: boolean}} options
 */
export function verb(label, effect, act, { needsReason } = {}) {
  const ask = () => {
    const [reason, error, confirm] = [html("input", { required: true }), html("div"), html("button", { class: "primary" }, label)];
    const onsubmit = async (/** @type {Event} */ event) => {
      event.preventDefault();
      confirm.disabled = true;
      await act(reason.value).then(() => dialog.close(), (it) => update(error, failure(it)));
      confirm.disabled = false;
      refresh();
    };
    /** @type {HTMLDialogElement} */
    const dialog = html("dialog", { "aria-label": label, onclose: () => dialog.remove() }, html("form", { class: "stack", onsubmit },
      html("h2", {}, `${label}?`), html("p", {}, effect), needsReason && html("label", {}, "Reason, for the log", reason), error,
      row(html("button", { type: "button", onclick: () => dialog.close() }, "Go back"), confirm)));
    document.body.append(dialog);
    dialog.showModal();
  };
  return may("operate") && identified(`${label}: ${effect}`, html("button", { onclick: ask }, label));
}
