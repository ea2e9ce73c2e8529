// The tab that finds the states of a family by the values of an index.

/** @import { Actor, Index, Interface, Place } from "./answers" */
import { inUrlOrForm, refresh, request } from "./api.js";
import { html, identified, update } from "./dom.js";
import {
  ROWS_MAX,
  card,
  count,
  failure,
  filter,
  forPresentFilters,
  keyText,
  link,
  live,
  note,
} from "./parts.js";

/** The labels of the conditions. They have the same names in the view's URL and in the request. */
const CONDITIONS = {
  equal: "Value",
  prefix: "Value begins with",
  start: "From value",
  end: "Below value",
  key_prefix: "Key begins with",
};

/**
 * Returns those of the named parameters that the view's URL has.
 * @param {Place} place
 * @param {string[]} names
 */
function chosen(place, names) {
  return Object.fromEntries([...place.parameters].filter(([name]) => names.includes(name)));
}

/**
 * Lists the keys that a lookup has found. A click on one chooses it for calls.
 * @param {Actor} actor
 * @param {Place} place
 * @param {{keys: string[], next: string | null}} page
 */
function keyList(actor, place, page) {
  if (page.keys.length === 0) return [note("No state has such a value.")];
  const items = page.keys.map((key) =>
    identified(key, html("li", {}, link(keyText(key), ["actors", actor.name], { key }))),
  );
  const nextQuery = { ...Object.fromEntries(place.parameters), after: page.next ?? "" };
  return [
    html("ul", { class: "keys" }, items),
    page.next !== null && link("Next keys", ["actors", actor.name, "indexes"], nextQuery),
  ];
}

/**
 * Returns a card with the conditions of a lookup, and one with its result.
 * @param {Actor} actor
 * @param {Place} place
 * @param {Index[]} indexes
 */
function lookupCards(actor, place, indexes) {
  const firstName = indexes[0]?.name ?? "";
  if (!place.parameters.has("index")) place.parameters.set("index", firstName);
  /**
   * @param {"keys" | "count"} result
   * @param {Record<string, string>} [paging]
   */
  const lookUp = (result, paging) => {
    const index = place.parameters.get("index") ?? firstName;
    const query = { ...chosen(place, Object.keys(CONDITIONS)), ...paging };
    return request(["v1", "groups", actor.name, "indexes", index, result], inUrlOrForm(query));
  };

  // Counting reads all matching entries, so it is done only on demand.
  const total = html("output");
  const countButton = html("button", { type: "button" }, "Count");
  countButton.onclick = () =>
    forPresentFilters(() => lookUp("count")).then(
      (answer) => update(total, `Matching keys: ${count(answer.count)}`),
      (error) => update(total, failure(error)),
    );

  const labels = indexes.map((index) => [index.name, `${index.name}: ${index.type}`]);
  const conditions = card(
    "Lookup",
    filter(place, "index", "Index", Object.fromEntries(labels)),
    ...Object.entries(CONDITIONS).map(([name, label]) => filter(place, name, label)),
    filter(place, "order", "Order", { "": "Lowest first", descending: "Highest first" }),
    note('Write a time in milliseconds since 1970, and a tuple as in ["books", 5].'),
    countButton,
    total,
  );
  conditions.oninput = () => {
    update(total);
    refresh();
  };
  const load = () =>
    lookUp("keys", { ...chosen(place, ["order", "after"]), limit: String(ROWS_MAX) });
  // A lookup wakes each group, so it is repeated mostly on demand.
  const keys = live(place.signal, 60_000, load, (page) => keyList(actor, place, page));
  return [conditions, card("Keys", keys)];
}

/**
 * @param {Actor} actor
 * @param {Place} place
 */
export function indexesTab(actor, place) {
  const tab = html("div", { class: "sidebar" });
  /** @type {Promise<Interface>} */
  const described = request(["v1", "groups", actor.name]);
  described.then(
    ({ indexes = [] }) =>
      tab.append(
        ...lookupCards(
          actor,
          place,
          indexes.filter((index) => !index.total),
        ),
      ),
    (error) => tab.append(failure(error)),
  );
  return tab;
}
