// The elements and formats that several views use.

/** @import { Child } from "./dom.js" */
/** @import { Place } from "./answers" */
import { poll, relativeUrl } from "./api.js";
import { html, identified, update } from "./dom.js";
import { every } from "./state.js";

/** The rows on one page of a list. */
export const ROWS_MAX = 50;

/** @param {number} value */
export const count = (value) => Math.round(value).toLocaleString("en");

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(value || 1) / 10));
  const amount = (value / 1024 ** power).toFixed(power ? 1 : 0);
  const unit = ["B", "KiB", "MiB", "GiB", "TiB"][power];
  return `${amount}\u00a0${unit}`;
}

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;

/** A view says so if its request has had no answer for so long. */
const SLOW_AFTER = 5 * SECOND;

/** @param {number} ms */
export function duration(ms) {
  if (!Number.isFinite(ms)) return "–";
  if (ms >= 2 * HOUR) return withUnit(ms / HOUR, "h");
  if (ms >= 2 * MINUTE) return withUnit(ms / MINUTE, "min");
  if (ms >= SECOND) return withUnit(ms / SECOND, "s");
  return withUnit(ms, "ms");
}

/**
 * Rounds an amount, to one decimal if it is below 10, and appends its unit.
 * @param {number} amount
 * @param {string} unit
 */
function withUnit(amount, unit) {
  const rounded = Number(amount.toFixed(amount < 10 ? 1 : 0));
  return `${rounded}\u00a0${unit}`;
}

/**
 * Formats a local time as `2024-01-31 23:59:59`, which is the Swedish form.
 * @param {number} ms since 1970
 */
export const time = (ms) => new Date(ms).toLocaleString("sv");

/**
 * @param {string} text
 * @param {number} length
 */
export const clip = (text, length) =>
  text.length > length ? `${text.slice(0, length)}… (${count(text.length)} characters)` : text;

/** @param {unknown} value */
export const json = (value) => html("code", {}, clip(JSON.stringify(value) ?? "", 400));

/** The characters that show as nothing, or that look like a space and are none. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu;

/**
 * Quotes a text, and writes its invisible characters as escapes.
 * @param {string} text
 * @returns {string}
 */
export function quoted(text) {
  /** @param {string} character */
  const escape = (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`;
  return JSON.stringify(text).replace(INVISIBLE, escape);
}

/**
 * Returns whether a text has spaces or other characters that a reader would miss.
 * @param {string} text
 */
export const hasHiddenParts = (text) => /^ | $| {2}/.test(text) || text.search(INVISIBLE) >= 0;

/**
 * Shows a key. It is quoted if it could be taken for another one.
 * @param {string} key
 * @returns {HTMLElement}
 */
export function keyText(key) {
  const isAmbiguous = key === "" || key.startsWith('"') || hasHiddenParts(key);
  return html("code", { class: "key" }, clip(isAmbiguous ? quoted(key) : key, 200));
}

/**
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export const href = (path, query) => `#${relativeUrl(path, query)}`;

/**
 * Returns a link for a navigation bar.
 * @param {string} text
 * @param {string} target
 * @param {boolean} isCurrent
 */
export const navLink = (text, target, isCurrent) =>
  html("a", { href: target, "aria-current": isCurrent && "page" }, text);

/**
 * @param {Child} text
 * @param {string[]} path
 * @param {Record<string, string>} [query]
 */
export const link = (text, path, query) => html("a", { href: href(path, query) }, text);

/**
 * @param {string} text
 * @param {string} [tone] good, warn, bad or accent
 */
export const badge = (text, tone = "") =>
  html("span", { class: `badge ${tone}` }, text.replaceAll("_", " "));

/** @param {...Child} text */
export const note = (...text) => html("p", { class: "note" }, text);

/** @param {unknown} error */
export const failure = (error) =>
  html(
    "p",
    { class: "failure", role: "alert" },
    error instanceof Error ? error.message : String(error),
  );

/**
 * @param {Child} title
 * @param {...(Child | Child[])} content
 */
export const card = (title, ...content) =>
  html("section", { class: "card" }, title && html("h2", {}, title), ...content);

/** @param {...(Child | Child[])} content */
export const row = (...content) => html("div", { class: "row" }, ...content);

/** @param {Record<string, Child>} values */
export const figures = (values) =>
  html(
    "dl",
    { class: "figures" },
    Object.entries(values).map(([name, figure]) =>
      html("div", {}, html("dt", {}, name), html("dd", {}, figure)),
    ),
  );

/** @param {Record<string, string>} tones the tone of each label */
export const legend = (tones) =>
  row(
    Object.entries(tones).map(([label, tone]) => html("span", { class: `legend ${tone}` }, label)),
  );

/**
 * Returns a table. Columns without any value are left out.
 * @param {string[]} heads
 * @param {Child[][]} rows
 * @param {string} empty the text that replaces a table without rows
 * @param {unknown[]} identities what each row stands for; needed if rows have buttons or links
 */
export function table(heads, rows, empty, identities = []) {
  if (!rows.length) return note(empty);
  const columns = [...heads.keys()].filter((column) =>
    rows.some((cells) => cells[column] || cells[column] === 0),
  );
  const headCells = columns.map((column) => html("th", { scope: "col" }, heads[column]));
  const bodyRows = rows.map((cells, position) => {
    const drawn = columns.map((column) => identified(heads[column], html("td", {}, cells[column])));
    return identified(JSON.stringify(identities[position] ?? null), html("tr", {}, drawn));
  });
  const head = html("thead", {}, html("tr", {}, headCells));
  const body = html("tbody", {}, bodyRows);
  return html("div", { class: "scroll" }, html("table", {}, head, body));
}

/**
 * Returns an element that follows the overview of the cluster.
 * @param {AbortSignal} signal
 * @param {() => Child | Child[]} render
 */
export function following(signal, render) {
  const element = html("div", { class: "stack" }, render());
  addEventListener("cluster", () => update(element, render()), { signal });
  return element;
}

/**
 * Repeats a request until the view's filters have stayed the same during it.
 * @template T
 * @param {() => Promise<T>} load
 * @returns {Promise<T>}
 */
export async function forPresentFilters(load) {
  while (true) {
    const filters = location.hash;
    const answer = load();
    await Promise.allSettled([answer]);
    if (location.hash === filters) return answer;
  }
}

/**
 * Returns an element that polls for its content. After a failure it keeps the last one.
 * @template T
 * @param {AbortSignal} signal
 * @param {number} pause
 * @param {() => Promise<T>} load
 * @param {(value: T) => Child | Child[]} render
 */
export function live(signal, pause, load, render) {
  const error = html("div");
  const content = html("div", { class: "stack" }, note("Loading…"));
  // When a filter changes, the last answer is drawn again without a new request.
  let draw = () => update(content);
  addEventListener("filter", () => draw(), { signal });
  let hasContent = false;
  poll(signal, every(pause), async () => {
    const warn = () =>
      update(error, failure("The node is slow to answer. This may be out of date."));
    const warning = setTimeout(warn, SLOW_AFTER);
    try {
      const value = await forPresentFilters(load);
      draw = () => update(content, render(value));
      hasContent = true;
      update(error);
    } catch (reason) {
      update(error, failure(reason), hasContent && note("What follows is an earlier answer."));
    }
    clearTimeout(warning);
    draw();
  });
  return html("div", { class: "stack" }, error, content);
}

/**
 * Returns the kind of control that suits a parameter.
 * @param {string} name
 * @param {Record<string, string>} [choices]
 */
function filterControl(name, choices) {
  if (choices) {
    const options = Object.entries(choices).map(([value, label]) =>
      html("option", { value }, label),
    );
    return html("select", {}, options);
  }
  return name === "key" ? textArea({}) : html("input");
}

/**
 * Returns a field for a text that may have line breaks, which an `input` would hide. Only Shift+Enter
 * types one. Enter sends the field's form, as it does in an `input`.
 * @param {Record<string, string>} attributes
 */
export function textArea(attributes) {
  const area = html("textarea", { rows: 1, ...attributes });
  area.onkeydown = (event) => {
    // Safari marks the key that ends an input method's word only by this code.
    const isComposing = event.isComposing || event.keyCode === 229;
    if (event.key !== "Enter" || event.shiftKey || isComposing) return;
    event.preventDefault();
    if (!event.repeat) area.form?.requestSubmit();
  };
  return area;
}

/**
 * Returns a field whose value is a parameter of the view's URL. It announces each change with the
 * event `filter`.
 * @param {Place} place
 * @param {string} name
 * @param {string} label
 * @param {Record<string, string>} [choices] the label of each value
 */
export function filter({ parameters }, name, label, choices) {
  const input = filterControl(name, choices);
  input.value = parameters.get(name) ?? "";
  input.oninput = () => {
    if (input.value) parameters.set(name, input.value);
    else parameters.delete(name);
    // The list begins again at its first page.
    parameters.delete("after");
    history.replaceState(null, "", `${location.hash.split("?")[0]}?${parameters}`);
    dispatchEvent(new Event("filter"));
  };
  return html("label", {}, label, input);
}

/**
 * Returns whether one of the texts has the parameter `find`.
 * @param {Place} place
 * @param {unknown[]} texts
 */
export function isFound(place, texts) {
  const wanted = (place.parameters.get("find") ?? "").trim().toLowerCase();
  return texts.join(" ").toLowerCase().includes(wanted);
}
