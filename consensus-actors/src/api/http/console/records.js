// What a family records besides the answers of its queries: states, logs, totals and changes.

/** @import { Child } from "./dom.js" */
/** @import { Actor, Interface, Place } from "./answers" */
import { inUrlOrForm, refresh, request } from "./api.js";
import { answerList } from "./calls.js";
import { html } from "./dom.js";
import { callPath, chosenKey } from "./forms.js";
import {
  ROWS_MAX,
  card,
  count,
  duration,
  failure,
  filter,
  json,
  keyText,
  live,
  note,
  quoted,
  row,
  table,
  time,
} from "./parts.js";
import { jsonBlock } from "./replies.js";
import { may } from "./state.js";

/** A consumer's lag is counted up to so many pages. */
const LAG_PAGES_MAX = 10;

/**
 * Returns a button that reads something of the chosen key, with the place for its answer.
 * @param {Actor} actor
 * @param {Place} place
 * @param {string} label
 * @param {(key: string | null) => Promise<Child | Child[]>} read
 */
function readButton(actor, place, label, read) {
  const answers = answerList(place.signal, true);
  const onclick = () => {
    try {
      const key = chosenKey(actor, place);
      answers.show(key, "", () => read(key));
    } catch (error) {
      answers.refuse(error);
    }
  };
  return [html("button", { onclick }, label), answers.element];
}

/**
 * Shows a state itself. It is read only on demand, since the audit log records each export.
 * @param {Actor} actor
 * @param {Place} place
 */
export function stateCard(actor, place) {
  /** @param {string | null} key */
  const read = async (key) => {
    const content = inUrlOrForm(key === null ? {} : { key });
    const path = ["v1", "groups", actor.name, "export"];
    const [found] = (await request(path, { ...content, method: "POST" })).states;
    return found ? jsonBlock(found.state) : note("This key has no state.");
  };
  return card("State", readButton(actor, place, "Show state", read));
}

/**
 * Shows the newest items in the log of a state.
 * @param {Actor} actor
 * @param {Place} place
 */
export function logCard(actor, place) {
  /** @param {string | null} key */
  const read = async (key) => {
    const query = { order: "descending", limit: String(ROWS_MAX) };
    /** @type {{items: {time: number, value: unknown}[], next: string | null}} */
    const { items, next } = await request(callPath(actor, key ?? "", "log"), { query });
    const lines = items.map((item) => html("li", {}, time(item.time), " ", json(item.value)));
    return [
      lines.length === 0 ? note("The log is empty.") : html("ul", { class: "keys" }, lines),
      next !== null && note("These are the newest items. The subcommand log lists all."),
    ];
  };
  return card("Log", readButton(actor, place, "Show log", read));
}

/**
 * @param {Actor} actor
 * @param {Place} place
 * @param {string} name
 */
function totalCard(actor, place, name) {
  const load = async () => {
    const prefix = place.parameters.get("prefix") ?? "";
    const query = { key_prefix: prefix, limit: String(ROWS_MAX) };
    const page = await request(["v1", "groups", actor.name, "totals", name, "values"], { query });
    return { ...page, prefix, readAt: Date.now() };
  };
  /** @param {{values: {value: unknown, count: number, sum: unknown}[], next: string | null, prefix: string, readAt: number}} page */
  const render = ({ values, next, prefix, readAt }) => {
    const rows = values.map((row) => [
      row.value !== null && json(row.value),
      count(row.count),
      json(row.sum),
    ]);
    return [
      note(
        prefix ? `For keys that begin with ${quoted(prefix)}` : "For all keys",
        `, at ${time(readAt)}:`,
      ),
      table(["Value", "Count", "Sum"], rows, "No state has an amount."),
      next !== null && note("These are the first values. The subcommand total lists all."),
    ];
  };
  // Each reading may pause the family's writes for a moment.
  return card(html("code", {}, name), live(place.signal, 60_000, load, render));
}

/**
 * @param {Actor} actor
 * @param {Place} place
 */
export function totalsTab(actor, place) {
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    refresh();
  };
  const controls = row(filter(place, "prefix", "Key begins with"), html("button", {}, "Add up"));
  const tab = html("div", { class: "stack" }, html("form", { onsubmit }, controls));
  /** @type {Promise<Interface>} */
  const described = request(["v1", "groups", actor.name]);
  described.then(
    ({ indexes = [] }) => {
      const totals = indexes.filter((index) => index.total);
      tab.append(...totals.map((total) => totalCard(actor, place, total.name)));
    },
    (error) => tab.append(failure(error)),
  );
  return tab;
}

/**
 * Reads the changes after a cursor, and describes them.
 * @param {Actor} actor
 * @param {string} cursor
 */
async function describeLag(actor, cursor) {
  /** @type {{kind: string, key: string, time?: number, value?: unknown}[]} */
  const changes = [];
  let page = { changes, next: cursor, has_more: true };
  for (let pages = 0; page.has_more && pages < LAG_PAGES_MAX; pages += 1) {
    const content = inUrlOrForm({ after: page.next });
    page = await request(["v1", "groups", actor.name, "changes"], { ...content, method: "POST" });
    changes.push(...page.changes);
  }
  if (changes.length === 0) return html("p", { class: "success" }, "The consumer has all changes.");
  const oldest = Math.min(...changes.flatMap((change) => change.time ?? []));
  const amount = `${page.has_more ? "over " : ""}${count(changes.length)}`;
  const age =
    Number.isFinite(oldest) &&
    ` The oldest item among them is ${duration(Date.now() - oldest)} old.`;
  const rows = changes
    .slice(0, ROWS_MAX)
    .map(({ kind, key, value }) => [kind, keyText(key), json(value)]);
  return [
    html("p", {}, `Changes that the consumer lacks: ${amount}.`, age),
    table(["Kind", "Key", "Value"], rows, ""),
  ];
}

/**
 * Shows how far a consumer is behind. The cluster knows no consumers, so the user brings the cursor.
 * @param {Actor} actor
 * @param {Place} place
 */
export function changesTab(actor, place) {
  if (!may("operate")) return card(null, note("This tab needs the role operate."));
  const cursor = html("input", { required: true });
  const answers = answerList(place.signal, true);
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const text = cursor.value.trim();
    answers.show(null, text, () => describeLag(actor, text));
  };
  const content = card(
    "The lag of a consumer",
    note("The cluster keeps nothing for a consumer. Paste the cursor that it has stored."),
    html("label", {}, "Cursor", cursor),
    html("button", {}, "Measure lag"),
    answers.element,
  );
  return html("form", { onsubmit }, content);
}
