// The list of sagas, and the time line of one.

/** @import { Place, Saga, SagaRow, Step } from "./answers" */
import { post, refresh, request } from "./api.js";
import { verb } from "./dialog.js";
import { html, svg } from "./dom.js";
import {
  badge,
  card,
  clip,
  duration,
  failure,
  filter,
  href,
  isFound,
  json,
  keyText,
  legend,
  link,
  live,
  navLink,
  note,
  row,
  table,
  time,
} from "./parts.js";
import { cluster } from "./state.js";

/** @typedef {{open: SagaRow[], ended: SagaRow[]}} Listing */

/** The rows of a page. */
const ROWS_MAX = 100;

/** The most sagas that the node sends in one answer. */
const ANSWER_MAX = 1024;

/**
 * The tone of each state and record.
 * @type {Record<string, string | undefined>}
 */
const TONES = {
  completed: "good",
  done: "good",
  under_way: "accent",
  asked: "accent",
  compensated: "warn",
  undone: "warn",
  stuck: "bad",
  rejected: "bad",
  undo_failed: "bad",
  unknown: "bad",
  unresolved: "bad",
};

/** @param {string} state */
const stateBadge = (state) => badge(state, TONES[state]);

/** @param {Saga} saga */
const isRunning = (saga) => saga.standing === "under_way" || saga.standing === "waiting";

/** @param {Saga} saga */
const isOpen = (saga) => isRunning(saga) || saga.standing === "stuck";

/**
 * Says for which key a saga waits, if another one holds it.
 * @param {string} group
 * @param {SagaRow} saga
 */
function waitsFor(group, saga) {
  if (!saga.held_by) return null;
  const holder = link("another saga", ["sagas", group, saga.held_by]);
  return html("span", {}, "Waits for ", keyText(saga.for ?? ""), ", which ", holder, " holds.");
}

/**
 * Reads the sagas that the view's parameters ask for.
 * @param {string} group
 * @param {URLSearchParams} parameters
 * @returns {Promise<Listing>}
 */
async function loadSagas(group, parameters) {
  /** @type {(query: Record<string, string>) => Promise<SagaRow[]>} */
  const read = async (query) => (await request(["v1", "sagas", group], { query })).sagas;
  const key = parameters.get("key");
  const state = parameters.get("state");
  const after = parameters.get("after");
  if (key) return { open: await read({ key }), ended: [] };
  if (state === "ended") return { open: [], ended: await read({ ended: "true" }) };

  const open = await read({ stuck: String(state === "stuck"), ...(after && { after }) });
  const isFirstPageOfAll = !state && !after;
  return { open, ended: isFirstPageOfAll ? await read({ ended: "true" }) : [] };
}

/**
 * @param {string} group
 * @param {SagaRow[]} sagas
 */
function sagaTable(group, sagas) {
  const heads = [
    "Saga",
    "Definition",
    "Started",
    "Duration",
    "State",
    "Step",
    "Cause",
    "Last error",
  ];
  const rows = sagas.map((saga) => [
    link(html("code", {}, saga.id), ["sagas", group, saga.id]),
    saga.saga,
    saga.started_ms && time(saga.started_ms),
    saga.duration_ms !== undefined && duration(saga.duration_ms),
    stateBadge(saga.standing),
    saga.step ?? saga.failed,
    waitsFor(group, saga) ?? clip(saga.cause ?? "", 200),
    clip(saga.last_error ?? "", 200),
  ]);
  const ids = sagas.map((saga) => saga.id);
  return table(heads, rows, "No saga matches.", ids);
}

/**
 * Shows one page of the sagas that match the filter, the open ones first.
 * @param {string} group
 * @param {Place} place
 * @param {Listing} listing
 */
function sagaPage(group, place, listing) {
  /** @param {SagaRow} saga */
  const matches = (saga) =>
    isFound(place, [
      saga.id,
      saga.saga,
      saga.standing,
      saga.step,
      saga.failed,
      saga.cause,
      saga.last_error,
      saga.for,
    ]);
  const open = listing.open.filter(matches);
  const shown = [...open, ...listing.ended.filter(matches)].slice(0, ROWS_MAX);

  const wanted = place.parameters.get("find")?.trim() ?? "";
  const isUnlistedId = shown.length === 0 && /^[0-9a-f]{32}$/.test(wanted);
  // There is a next page if open sagas did not fit on this one, or if the node's answer was full.
  const nextAfter = open.length > ROWS_MAX ? open[ROWS_MAX - 1] : listing.open[ANSWER_MAX - 1];
  const query = Object.fromEntries(place.parameters);
  return [
    sagaTable(group, shown),
    isUnlistedId && link("Look for an older saga with this id", ["sagas", group, wanted]),
    nextAfter && link("Next sagas", ["sagas", group], { ...query, after: nextAfter.id }),
  ];
}

/**
 * @param {string} group
 * @param {Place} place
 */
function sagaList(group, place) {
  const state = filter(place, "state", "State", {
    "": "All",
    open: "Not ended",
    stuck: "Stuck",
    ended: "Ended recently",
  });
  const startKey = filter(place, "key", "Find by start key");
  // The node applies these two filters, so a change needs a new request.
  state.oninput = refresh;
  startKey.oninput = refresh;
  const search = filter(place, "find", "Filter by id, step or cause");
  const page = live(
    place.signal,
    2000,
    () => loadSagas(group, place.parameters),
    (listing) => sagaPage(group, place, listing),
  );
  return [row(state, startKey, search), card(null, page)];
}

/**
 * Draws a step's time line: a bar for each result, and a mark for each order of an operator.
 * @param {Saga} saga
 * @param {Step} step
 * @param {number} end the milliseconds at the right edge
 */
function drawStep({ log }, step, end) {
  /** @type {(from: number, to: number, tone: string, text: string) => SVGElement} */
  const bar = (from, to, tone, text) => {
    // Each bar gets one percent of the width in addition, so that an instant shows.
    const x = `${(from / end) * 99}%`;
    const width = `${((to - from) / end) * 99 + 1}%`;
    const title = svg("title", {}, `${text}: ${duration(from)} to ${duration(to)}`);
    return svg("rect", { class: tone, x, width, height: "100%", rx: 3 }, title);
  };

  const results = [];
  const orders = [];
  let began = step.asked_ms ?? 0;
  for (const [index, entry] of log.entries()) {
    if (entry.step !== step.step) continue;
    const { record, spent_ms, attempts } = entry;
    if (record === "retry") began = spent_ms;
    if (record === "retry" || record === "skip") {
      orders.push(bar(spent_ms, spent_ms, "muted", record));
    }
    const tone = TONES[record];
    if (!tone) continue;
    // The log has only the end of a compensation. Its bar begins at the record before that.
    const from = record.startsWith("undo") ? log[index - 1].spent_ms : began;
    results.push(bar(from, spent_ms, tone, `${record}, attempts: ${attempts ?? 1}`));
  }
  const running = step.standing === "asked" && bar(began, end, "accent", "runs");
  const attributes = { class: "bar wide", role: "img", "aria-label": step.standing };
  return svg("svg", attributes, results, orders, running);
}

/**
 * Returns a button for each order that an operator can give a saga in its state.
 * @param {string} group
 * @param {Saga} saga
 */
function orderButtons(group, saga) {
  /** @type {(HTMLElement | false)[]} */
  const buttons = [];
  /** @type {(label: string, order: string, effect: string, query?: {step: string}) => void} */
  const offer = (label, order, effect, query) => {
    /** @param {string} reason */
    const send = (reason) => post(["v1", "sagas", group, saga.id, order], { reason, ...query });
    buttons.push(verb(label, effect, send, { needsReason: true }));
  };

  const isStuck = saga.standing === "stuck";
  if (isStuck) {
    offer(
      "Retry saga",
      "retry",
      "The step or compensation that has failed is retried. Fix the cause first.",
    );
  }
  if (isStuck && saga.step) {
    offer(
      "Skip step",
      "skip",
      `The saga goes on as if ${saga.step}, or its compensation, had succeeded. ` +
        "Do its work by hand.",
      { step: saga.step },
    );
  }
  if (isRunning(saga)) {
    offer(
      "Cancel saga",
      "cancel",
      "All steps that are done are compensated. " +
        "That is refused once the saga has reached its pivot.",
    );
  }
  if (isOpen(saga)) {
    offer(
      "Abandon saga",
      "abandon",
      "The saga ends at once, and frees its keys. Steps that are done are not compensated. " +
        "This cannot be undone.",
    );
  }
  return row(buttons);
}

/**
 * @param {string} group
 * @param {Saga} saga
 */
function summaryCard(group, saga) {
  const age = `${isOpen(saga) ? "Open for" : "Ended after"} ${duration(saga.duration_ms ?? 0)}`;
  return card(
    null,
    saga.cause && failure(`${saga.step ?? saga.failed ?? "The saga"}: ${saga.cause}`),
    saga.hint && note(saga.hint),
    waitsFor(group, saga),
    saga.last_error && failure(`The last attempt has failed: ${saga.last_error}`),
    saga.started_ms && note(`Started at ${time(saga.started_ms)}. ${age}.`),
    row("Input", json(saga.input)),
    "output" in saga && row("Output", json(saga.output)),
    orderButtons(group, saga),
  );
}

/** @param {Step} step */
function currentActivity({ now }) {
  if (!now) return null;
  if (now.next_in_ms === undefined) return "waits for an answer";
  return `next attempt in ${duration(now.next_in_ms)}`;
}

/** @param {Saga} saga */
function stepsCard(saga) {
  // The log's times end with its last record, and a saga may have waited for long since then.
  const logged = Math.max(1, saga.log.at(-1)?.spent_ms ?? 0);
  const end = isRunning(saga) ? Math.max(logged, saga.duration_ms ?? 0) : logged;
  const heads = [
    "Step",
    "State",
    `From 0 to ${duration(end)}`,
    "Attempts",
    "Attempts to undo",
    "Now",
  ];
  const rows = saga.steps.map((step) => [
    html("strong", {}, step.step),
    stateBadge(step.standing),
    drawStep(saga, step, end),
    step.attempts || "",
    step.undo_attempts || "",
    currentActivity(step),
  ]);
  const runsElsewhere = isOpen(saga) && !saga.is_live && saga.in_charge;
  return card(
    "Steps",
    table(heads, rows, "The steps are no longer known."),
    legend({
      done: "good",
      running: "accent",
      failed: "bad",
      compensation: "warn",
      "operator's order": "muted",
    }),
    runsElsewhere &&
      note(`Attempts that are still running show only in the console of node ${saga.in_charge}.`),
  );
}

/** @param {Saga} saga */
function logCard(saga) {
  const heads = ["After", "Record", "Step", "Attempts", "Detail"];
  const rows = saga.log.map((entry) => [
    duration(entry.spent_ms),
    stateBadge(entry.record),
    entry.step,
    entry.attempts,
    entry.detail !== null && json(entry.detail),
  ]);
  return card("Log", table(heads, rows, "The log is no longer kept."));
}

/**
 * @param {string} group
 * @param {Saga} saga
 */
function sagaDetails(group, saga) {
  const head = row(
    html("h1", {}, saga.saga),
    stateBadge(saga.standing),
    html("code", {}, saga.id),
    link("All sagas", ["sagas", group]),
  );
  return [head, summaryCard(group, saga), stepsCard(saga), logCard(saga)];
}

/**
 * Shows the saga that the path names, or else the sagas of a group.
 * @param {Place} place
 */
export function sagasView(place) {
  const groups = cluster.actors.filter((actor) => actor.sagas).map((actor) => actor.name);
  const [group = groups[0], id] = place.path;
  if (!group) return [html("h1", {}, "Sagas"), card(null, note("This program runs no sagas."))];
  if (id) {
    const load = () => request(["v1", "sagas", group, id]);
    return [live(place.signal, 1000, load, (saga) => sagaDetails(group, saga))];
  }
  const links = groups.map((name) => navLink(name, href(["sagas", name]), name === group));
  const head = row(
    html("h1", {}, "Sagas"),
    html("nav", { "aria-label": "Groups of sagas" }, links),
  );
  return [head, ...sagaList(group, place)];
}
