// The view of an actor: its calls, keys, timers, messages and events.

/** @import { Child } from "./dom.js" */
/** @import { Actor, Item, Place } from "./answers" */
import { Problem, inUrlOrForm, post, refresh, request, sleep, stream } from "./api.js";
import { html, identified, update } from "./dom.js";
import { callPath, describe, form } from "./forms.js";
import { badge, card, count, duration, failure, filter, href, json, keyText, link, live, note, quoted, row, table, time, verb } from "./parts.js";
import { cluster, may } from "./state.js";

/** The rows of a list. */
const ROWS_MAX = 50;

/** The tail skips ahead beyond so many events in a second, since the node encodes each. */
const EVENTS_MAX = 200;

/** @param {Actor} actor @param {Place} place */
function keys(actor, place) {
  const prefix = () => place.parameters.get("prefix") ?? "";
  const load = () => {
    const after = place.parameters.get("after");
    return request(["v1", "groups", actor.name, "keys"], inUrlOrForm({ prefix: prefix(), limit: String(ROWS_MAX), ...(after !== null && { after }) }));
  };
  /** @param {{keys: string[], next: string | null}} page */
  const render = (page) => [
    page.keys.length === 0 ? note("No state has such a key.") : html("ul", { class: "keys" }, page.keys.map((key) =>
      identified(key, html("li", {}, link(keyText(key), ["actors", actor.name], { ...Object.fromEntries(place.parameters), key }))))),
    page.next !== null && link("Next keys", ["actors", actor.name], { prefix: prefix(), after: page.next })];
  const search = filter(place, "prefix", "Prefix");
  search.oninput = refresh;
  // A scan wakes each group, so it is repeated mostly on demand.
  return card("Keys", search, live(place.signal, 60_000, load, render));
}

/** @param {Actor} actor @param {Place} place */
function calls(actor, place) {
  const forms = html("div", { class: "forms" });
  // An empty field means no key. The empty key is chosen only by its link in the list.
  const key = () => {
    const chosen = place.parameters.get("key");
    if (actor.keyed && chosen === null) throw new Error("Enter the key to call, or choose one from the list.");
    return chosen ?? "";
  };
  describe(actor).then(
    (it) => forms.append(...it.commands.map((call) => form(actor, key, "commands", call)), ...it.queries.map((call) => form(actor, key, "queries", call))),
    (error) => forms.append(failure(error)));
  if (!actor.keyed) return forms;
  const field = filter(place, "key", "The key to call");
  const target = note();
  const showTarget = () => update(target, place.parameters.has("key") ? ["Calls go to ", keyText(key()), "."] : "No key is chosen.");
  showTarget();
  field.oninput = () => {
    showTarget();
    forms.querySelectorAll("output").forEach((output) => update(output));
  };
  return html("div", { class: "sidebar" }, keys(actor, place), html("div", { class: "stack" }, card(null, field, target), forms));
}

/** @param {Actor} actor @param {Place} place @param {"timers" | "outbox" | "dead-letters"} name */
function items(actor, place, name) {
  if (!may("operate")) return card(null, note("This list needs the role operate."));
  const path = ["v1", "groups", actor.name, name];
  /** @param {Item} item */
  const verbs = (item) => {
    const ofKey = actor.keyed ? ` of the key ${quoted(item.key)}` : "";
    if (name === "timers") {
      const query = { name: item.name, ...(actor.keyed && { key: item.key }) };
      return verb("Cancel timer", `The timer ${quoted(item.name)}${ofKey} is removed, and its command never runs.`,
        () => request(path, { method: "DELETE", query }));
    }
    const message = `The message ${item.id}${ofKey}`;
    return row(
      name === "dead-letters" && verb("Retry message", `${message} is applied again. It stays here if it is refused again.`, () => post([...path, item.id, "retry"])),
      verb("Drop message", `${message} is deleted for good.`, () => request([...path, item.id], { method: "DELETE" })));
  };
  const heads = { timers: ["Due", "Name"], outbox: ["Sent", "To"], "dead-letters": ["Sent", "Refusal"] }[name];
  /** @param {{total: number, items: Item[]}} list */
  const render = (list) => {
    const shown = list.items.slice(0, ROWS_MAX);
    const rows = shown.map((item) => [time(item.time_ms), keyText(item.name), actor.keyed && keyText(item.key),
      item.period_ms && duration(item.period_ms), json(item.value), verbs(item)]);
    const identities = shown.map((item) => (name === "timers" ? [item.key, item.name] : item.id));
    return [table([...heads, "Key", "Every", "Content", "Actions"], rows, "The list is empty.", identities),
      list.total > ROWS_MAX && note(`These are the first of ${count(list.total)}.`)];
  };
  const key = name === "timers" ? place.parameters.get("key") : null;
  return card(null, keyNote(key, place), live(place.signal, 3000 + 40 * actor.groups, () => request(path, { query: key === null ? {} : { key } }), render));
}

/** @param {string | null} key @param {Place} place */
const keyNote = (key, place) => key !== null && note("Only for the key ", keyText(key), ". ", link("Show all keys", ["actors", ...place.path]));

/** @param {Actor} actor @param {Place} place */
function events(actor, place) {
  const [status, list, key] = [html("div"), html("div"), place.parameters.get("key")];
  /** @type {{key: string, time: number, value?: unknown}[]} */
  let last = [];
  let cursor = "";
  /** Returns when there are too many events. @param {AbortSignal} signal */
  const read = async (signal) => {
    let [second, seen] = [0, 0];
    const path = key === null ? ["v1", "groups", actor.name, "events"] : callPath(actor, key, "events");
    for await (const chunk of stream(path, { ...inUrlOrForm(cursor ? { after: cursor } : {}), signal })) {
      for (const { id, event, data } of chunk) {
        if (event === "problem") throw new Problem(503, data);
        cursor = id ?? cursor;
        if (event !== "progress") last = [data, ...last.slice(0, ROWS_MAX - 1)];
      }
      update(status, badge("live", "good"));
      update(list, table(["Time", "Key", "Event"], last.map((it) =>
        [time(it.time), actor.keyed && keyText(it.key), "value" in it ? json(it.value) : badge("deleted")]), "New events appear here, the latest first."));
      [second, seen] = Date.now() < second + 1000 ? [second, seen + chunk.length] : [Date.now(), chunk.length];
      if (seen > EVENTS_MAX) throw new Problem(429, { detail: "There are too many events to show, so some are skipped." });
    }
  };
  (async () => {
    while (!place.signal.aborted) {
      const attempt = new AbortController();
      await read(AbortSignal.any([place.signal, attempt.signal])).catch((error) => {
        if (error instanceof Problem && error.status >= 400 && error.status < 500) cursor = "";
        update(status, failure(error instanceof Problem ? error : "The stream has ended, and is opened again."));
      });
      attempt.abort();
      await sleep(2000 + 20 * actor.groups);
    }
  })();
  return card(null, keyNote(key, place), status, list);
}

/** @param {Place} place @returns {Child[]} */
export function actorView(place) {
  const all = cluster.actors.filter((it) => !it.sagas);
  const [name = all[0]?.name, tab = "calls"] = place.path;
  const actor = all.find((it) => it.name === name);
  if (!actor) return [html("h1", {}, "Actors"), note(name ? `This node hosts no actor ${name}.` : "This node hosts no actors.")];
  const tabs = { calls: "Calls", ...(actor.effects && { timers: "Timers", outbox: "Outbox" }), ...(actor.protocol !== "eventual" && { "dead-letters": "Dead letters" }),
    ...(actor.events && { events: "Events" }) };
  const nav = html("nav", { class: "tabs", "aria-label": name });
  const showTabs = () => {
    const key = place.parameters.get("key");
    update(nav, Object.entries(tabs).map(([it, label]) =>
      html("a", { href: href(["actors", name, it], key === null ? undefined : { key }), "aria-current": it === tab && "page" }, label)));
  };
  showTabs();
  addEventListener("filter", showTabs, { signal: place.signal });
  return [
    all.length > 1 && html("nav", { "aria-label": "Actors" }, all.map((it) => html("a", { href: href(["actors", it.name]), "aria-current": it === actor && "page" }, it.name))),
    row(html("h1", {}, name), html("code", {}, actor.state), badge(actor.protocol), link("Replicas", ["groups", name])), nav,
    tab === "events" ? events(actor, place) : tab === "timers" || tab === "outbox" || tab === "dead-letters" ? items(actor, place, tab) : calls(actor, place),
  ];
}
