// The view of an actor: its calls, keys, indexes, timers, messages and events.

/** @import { Child } from "./dom.js" */
/** @import { Actor, Item, Place } from "./answers" */
import { Problem, inUrlOrForm, post, refresh, request, sleep, stream } from "./api.js";
import { verb } from "./dialog.js";
import { html, identified, update } from "./dom.js";
import { callPath, describe, form } from "./forms.js";
import { indexesTab } from "./indexes.js";
import {
  ROWS_MAX,
  badge,
  card,
  count,
  duration,
  failure,
  filter,
  href,
  json,
  keyText,
  link,
  live,
  navLink,
  note,
  quoted,
  row,
  table,
  time,
} from "./parts.js";
import { changesTab, logCard, stateCard, totalsTab } from "./records.js";
import { runsTab } from "./runs.js";
import { cluster, may } from "./state.js";

/** The tail skips ahead beyond so many events in a second, since the node encodes each. */
const EVENTS_MAX = 200;

/** @typedef {"timers" | "outbox" | "dead-letters"} ListName */
/** @typedef {{key: string, time: number, value?: unknown}} ActorEvent */

/** The first two columns of each list. */
const LIST_HEADS = {
  timers: ["Due", "Name"],
  outbox: ["Sent", "To"],
  "dead-letters": ["Sent", "Refusal"],
};

/**
 * Lists a page of a family's keys. A click on one chooses it for calls.
 * @param {Actor} actor
 * @param {Place} place
 */
function keysCard(actor, place) {
  const viewPath = ["actors", actor.name, ...(actor.workflow ? ["calls"] : [])];
  const prefix = () => place.parameters.get("prefix") ?? "";
  const load = () => {
    /** @type {Record<string, string>} */
    const query = { prefix: prefix(), limit: String(ROWS_MAX) };
    const after = place.parameters.get("after");
    if (after !== null) query.after = after;
    return request(["v1", "groups", actor.name, "keys"], inUrlOrForm(query));
  };
  /** @param {string} key */
  const keyItem = (key) => {
    const query = { ...Object.fromEntries(place.parameters), key };
    return identified(key, html("li", {}, link(keyText(key), viewPath, query)));
  };
  /** @param {{keys: string[], next: string | null}} page */
  const render = (page) => [
    page.keys.length === 0
      ? note("No state has such a key.")
      : html("ul", { class: "keys" }, page.keys.map(keyItem)),
    page.next !== null && link("Next keys", viewPath, { prefix: prefix(), after: page.next }),
  ];

  const search = filter(place, "prefix", "Prefix");
  search.oninput = refresh;
  // A scan wakes each group, so it is repeated mostly on demand.
  return card("Keys", search, live(place.signal, 60_000, load, render));
}

/**
 * Shows a form for each command and query, and for a family the choice of a key.
 * @param {Actor} actor
 * @param {Place} place
 */
function callsTab(actor, place) {
  // Partitions store nothing themselves, so they have no keys to list and no state.
  const isPartition = actor.tables.length > 0;
  const forms = html("div", { class: "forms" });
  // Such a query serves Rust clients, and answers with bytes.
  /** @param {{name: string}} query */
  const isForPeople = ({ name }) => !(actor.workflow && name.startsWith("encoded_"));
  describe(actor).then(
    ({ commands, queries }) =>
      forms.append(
        ...commands.map((command) => form(actor, place, "commands", command)),
        ...queries.filter(isForPeople).map((query) => form(actor, place, "queries", query)),
        ...(actor.log && !isPartition ? [logCard(actor, place)] : []),
        ...(may("operate") && !isPartition ? [stateCard(actor, place)] : []),
      ),
    (error) => forms.append(failure(error)),
  );
  if (!actor.keyed) return forms;

  const keyField = filter(place, "key", isPartition ? "The partition to call" : "The key to call");
  const target = note();
  const showTarget = () => {
    const key = place.parameters.get("key");
    if (key === null) update(target, "No key is chosen.");
    else update(target, "Calls go to ", keyText(key), ".");
  };
  showTarget();
  keyField.oninput = () => {
    showTarget();
    dispatchEvent(new Event("key"));
  };
  const calls = html("div", { class: "stack" }, card(null, keyField, target), forms);
  const tables = actor.tables.map(({ name }) => html("li", {}, link(name, ["actors", name])));
  const side = isPartition
    ? card("Tables", html("ul", { class: "keys" }, tables))
    : keysCard(actor, place);
  return html("div", { class: "sidebar" }, side, calls);
}

/**
 * Returns the operator's buttons for a timer or a message.
 * @param {Actor} actor
 * @param {ListName} listName
 * @param {Item} item
 */
function itemButtons(actor, listName, item) {
  const path = ["v1", "groups", actor.name, listName];
  const ofKey = actor.keyed ? ` of the key ${quoted(item.key)}` : "";
  if (listName === "timers") {
    const query = { name: item.name, ...(actor.keyed && { key: item.key }) };
    const effect = `The timer ${quoted(item.name)}${ofKey} is removed, and its command never runs.`;
    return verb("Cancel timer", effect, () => request(path, { method: "DELETE", query }));
  }
  const message = `The message ${item.id}${ofKey}`;
  const retry = verb(
    "Retry message",
    `${message} is applied again. It stays here if it is refused again.`,
    () => post([...path, item.id, "retry"]),
  );
  const drop = verb("Drop message", `${message} is permanently deleted.`, () =>
    request([...path, item.id], { method: "DELETE" }),
  );
  return row(listName === "dead-letters" && retry, drop);
}

/**
 * Lists the timers, the outbox or the dead letters.
 * @param {Actor} actor
 * @param {Place} place
 * @param {ListName} listName
 */
function listTab(actor, place, listName) {
  if (!may("operate")) return card(null, note("This list needs the role operate."));

  const key = listName === "timers" ? place.parameters.get("key") : null;
  const load = () =>
    request(["v1", "groups", actor.name, listName], { query: key === null ? {} : { key } });
  /** @param {{total: number, items: Item[]}} list */
  const render = (list) => {
    const shown = list.items.slice(0, ROWS_MAX);
    const heads = [...LIST_HEADS[listName], "Key", "Every", "Content", "Actions"];
    const rows = shown.map((item) => [
      time(item.time_ms),
      keyText(item.name),
      actor.keyed && keyText(item.key),
      item.period_ms && duration(item.period_ms),
      json(item.value),
      itemButtons(actor, listName, item),
    ]);
    const identities = shown.map((item) =>
      listName === "timers" ? [item.key, item.name] : item.id,
    );
    return [
      table(heads, rows, "The list is empty.", identities),
      list.total > ROWS_MAX && note(`These are the first of ${count(list.total)}.`),
    ];
  };
  const pause = 3000 + 40 * actor.groups;
  return card(null, keyNote(key, place), live(place.signal, pause, load, render));
}

/**
 * Says that a tab is limited to one key, if it is.
 * @param {string | null} key
 * @param {Place} place
 */
function keyNote(key, place) {
  if (key === null) return null;
  const showAll = link("Show all keys", ["actors", ...place.path]);
  return note("Only for the key ", keyText(key), ". ", showAll);
}

/**
 * @param {Actor} actor
 * @param {ActorEvent[]} events
 */
function eventTable(actor, events) {
  const rows = events.map((event) => [
    time(event.time),
    actor.keyed && keyText(event.key),
    "value" in event ? json(event.value) : badge("deleted"),
  ]);
  return table(["Time", "Key", "Event"], rows, "New events appear here, the latest first.");
}

/**
 * Shows events as they arrive. A stream that ends is resumed after the last event.
 * @param {Actor} actor
 * @param {Place} place
 */
function eventsTab(actor, place) {
  const status = html("div");
  const list = html("div");
  const key = place.parameters.get("key");
  const path =
    key === null ? ["v1", "groups", actor.name, "events"] : callPath(actor, key, "events");
  /** @type {ActorEvent[]} */
  let latest = [];
  let cursor = "";

  /**
   * Reads one stream to its end. Throws if there are too many events.
   * @param {AbortSignal} signal
   */
  const readStream = async (signal) => {
    let secondStart = 0;
    let eventsInSecond = 0;
    const content = inUrlOrForm(cursor ? { after: cursor } : {});
    for await (const chunk of stream(path, { ...content, signal })) {
      for (const { id, event, data } of chunk) {
        if (event === "problem") throw new Problem(503, data);
        cursor = id ?? cursor;
        if (event !== "progress") latest = [data, ...latest.slice(0, ROWS_MAX - 1)];
      }
      update(status, badge("live", "good"));
      update(list, eventTable(actor, latest));

      if (Date.now() >= secondStart + 1000) {
        secondStart = Date.now();
        eventsInSecond = 0;
      }
      eventsInSecond += chunk.length;
      if (eventsInSecond > EVENTS_MAX) {
        throw new Problem(429, {
          detail: "There are too many events to show, so some are skipped.",
        });
      }
    }
  };

  const follow = async () => {
    while (!place.signal.aborted) {
      const attempt = new AbortController();
      try {
        await readStream(AbortSignal.any([place.signal, attempt.signal]));
      } catch (error) {
        const isProblem = error instanceof Problem;
        // Without a cursor, the next stream has only new events.
        const mustSkipAhead = isProblem && error.status >= 400 && error.status < 500;
        if (mustSkipAhead) cursor = "";
        update(status, failure(isProblem ? error : "The stream has ended, and is opened again."));
      }
      attempt.abort();
      await sleep(2000 + 20 * actor.groups);
    }
  };
  follow();
  return card(null, keyNote(key, place), status, list);
}

/**
 * Returns the links to the tabs that an actor has. They carry the chosen key along.
 * @param {Actor} actor
 * @param {Place} place
 * @param {string} openTab
 */
function tabBar(actor, place, openTab) {
  const tabs = [{ name: "calls", label: "Calls" }];
  if (actor.workflow) tabs.unshift({ name: "runs", label: "Runs" });
  if (actor.indexed) tabs.push({ name: "indexes", label: "Indexes" });
  if (actor.totals) tabs.push({ name: "totals", label: "Totals" });
  if (actor.changes) tabs.push({ name: "changes", label: "Changes" });
  if (actor.effects) {
    tabs.push({ name: "timers", label: "Timers" }, { name: "outbox", label: "Outbox" });
  }
  if (actor.protocol !== "eventual") tabs.push({ name: "dead-letters", label: "Dead letters" });
  if (actor.events) tabs.push({ name: "events", label: "Events" });

  const bar = html("nav", { class: "tabs", "aria-label": actor.name });
  const showLinks = () => {
    const key = place.parameters.get("key");
    const query = key === null ? undefined : { key };
    const links = tabs.map(({ name, label }) =>
      navLink(label, href(["actors", actor.name, name], query), name === openTab),
    );
    update(bar, links);
  };
  showLinks();
  addEventListener("filter", showLinks, { signal: place.signal });
  return bar;
}

/**
 * @param {Actor} actor
 * @param {Place} place
 * @param {string} tab
 */
function tabContent(actor, place, tab) {
  switch (tab) {
    case "runs":
      return runsTab(actor, place);
    case "indexes":
      return indexesTab(actor, place);
    case "totals":
      return totalsTab(actor, place);
    case "changes":
      return changesTab(actor, place);
    case "events":
      return eventsTab(actor, place);
    case "timers":
    case "outbox":
    case "dead-letters":
      return listTab(actor, place, tab);
    default:
      return callsTab(actor, place);
  }
}

/**
 * Shows the actor that the path names, or else the first one.
 * @param {Place} place
 * @returns {Child[]}
 */
export function actorView(place) {
  const actors = cluster.actors
    .filter((hosted) => !hosted.sagas)
    .flatMap((hosted) => [hosted, ...hosted.tables]);
  const [name = actors[0]?.name, chosenTab] = place.path;
  const actor = actors.find((hosted) => hosted.name === name);
  if (!actor) {
    const text = name ? `This node hosts no actor ${name}.` : "This node hosts no actors.";
    return [html("h1", {}, "Actors"), note(text)];
  }
  const keyspace = actors.find((hosted) => hosted.tables.includes(actor));
  const tab = chosenTab ?? (actor.workflow ? "runs" : "calls");
  const actorLinks = actors.map((hosted) =>
    navLink(hosted.name, href(["actors", hosted.name]), hosted === actor),
  );
  return [
    actors.length > 1 && html("nav", { "aria-label": "Actors" }, actorLinks),
    row(
      html("h1", {}, name),
      html("code", {}, actor.state),
      badge(actor.protocol),
      keyspace && badge(`a table of ${keyspace.name}`),
      link("Replicas", ["groups", keyspace?.name ?? name]),
    ),
    tabBar(actor, place, tab),
    tabContent(actor, place, tab),
  ];
}
