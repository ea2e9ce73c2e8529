// The tab that lists the runs of a workflow, and shows one of them.

/** @import { Actor, Place, Run, RunSummary } from "./answers" */
import { inUrlOrForm, post, refresh, request } from "./api.js";
import { html } from "./dom.js";
import { callPath } from "./forms.js";
import {
  badge,
  card,
  failure,
  figures,
  filter,
  json,
  keyText,
  link,
  live,
  note,
  quoted,
  row,
  table,
  time,
  verb,
} from "./parts.js";

/** The runs on a page. */
const PAGE_RUNS = 50;

/** @type {Record<string, string>} */
const TONES = {
  running: "accent",
  retrying: "warn",
  waiting: "",
  stuck: "bad",
  held: "warn",
  paused: "warn",
  completed: "good",
  failed: "bad",
  cancelled: "",
  abandoned: "",
  unstarted: "warn",
};

/** @param {RunSummary} summary */
const statusBadge = ({ status }) => badge(status, TONES[status]);

/**
 * @param {Actor} actor
 * @param {Place} place
 */
function runList(actor, place) {
  const viewPath = ["actors", actor.name, "runs"];
  const load = () => {
    const status = place.parameters.get("status");
    const after = place.parameters.get("after");
    /** @type {Record<string, string>} */
    const query = { limit: String(PAGE_RUNS), key_prefix: place.parameters.get("prefix") ?? "" };
    // The index of versions has exactly the unfinished runs.
    const index = status === null ? "version" : "status";
    if (status !== null) query.equal = status;
    if (after !== null) query.after = after;
    const path = ["v1", "groups", actor.name, "indexes", index, "scan", "summary"];
    return request(path, inUrlOrForm(query));
  };
  /** @param {{keys: string[], replies: RunSummary[], next: string | null}} page */
  const render = ({ keys, replies, next }) => {
    const rows = replies.map((summary, position) => [
      link(keyText(keys[position]), viewPath, { key: keys[position] }),
      statusBadge(summary),
      time(summary.started_at),
      summary.waits_for,
      summary.wakes_at && time(summary.wakes_at),
      summary.error,
    ]);
    const heads = ["Key", "Status", "Started", "Waits for", "Until", "Error"];
    const nextQuery = { ...Object.fromEntries(place.parameters), after: next ?? "" };
    return [
      table(heads, rows, "There is no such run.", keys),
      next !== null && link("Next runs", viewPath, nextQuery),
    ];
  };
  const statuses = Object.fromEntries(Object.keys(TONES).map((status) => [status, status]));
  const filters = row(
    filter(place, "status", "Status", { "": "not ended", ...statuses }),
    filter(place, "prefix", "Key begins with"),
  );
  filters.oninput = refresh;
  return card(null, filters, live(place.signal, 3000 + 40 * actor.groups, load, render));
}

/**
 * Returns the operator's buttons for a run that has not ended.
 * @param {Actor} actor
 * @param {string} key
 * @param {Run} run
 */
function runButtons(actor, key, { summary, is_cancel_requested }) {
  /**
   * @param {string} label
   * @param {string} command
   * @param {string} effect
   */
  const button = (label, command, effect) =>
    verb(label, `The run ${quoted(key)} ${effect}`, async () => {
      const { reply } = await post(callPath(actor, key, "commands", command));
      if (reply.Err === "needs_force" || reply.Err === "keys_may_have_expired") {
        const advice = `Check its receiver, and then use "workflow ${command} --force".`;
        throw new Error(`An operation might take effect twice. ${advice}`);
      }
      if (reply.Err === "cancelled_while_held") {
        const advice = 'Use "workflow cancel --now" if the old run was cancelled too.';
        throw new Error(`The run would go on first. ${advice} Otherwise add "--force" to release.`);
      }
      if (reply.Err) throw new Error(`The run has refused that: ${reply.Err}.`);
      if (reply.Ok === "ignored") throw new Error("The run has already ended.");
    });
  const hasFailed = summary.status === "stuck" || summary.status === "retrying";
  return row(
    hasFailed && button("Retry run", "retry", "repeats its open operations now."),
    summary.status === "held" &&
      button("Release run", "release", "goes on, and repeats what it did after the backup."),
    !is_cancel_requested && button("Cancel run", "cancel", "is asked to clean up and end."),
    button("Abandon run", "abandon", "ends at once and for good, without any clean-up."),
  );
}

/**
 * Returns the tables of a run's operations and signals.
 * @param {Run} run
 */
function operationCards(run) {
  const open = run.open.map(({ position, kind, name, since, wakes_at, failures, error }) => [
    position,
    kind,
    name,
    time(since),
    wakes_at && time(wakes_at),
    failures > 0 && failures,
    error,
  ]);
  const history = run.history.map(({ position, kind, name, ended_at, outcome, value }) => [
    position,
    kind,
    name,
    time(ended_at),
    badge(outcome),
    value !== null && json(value),
  ]);
  const signals = run.unread_signals.map(({ name, value }) => [name, json(value)]);
  const openHeads = ["Position", "Kind", "Name", "Since", "Until", "Failures", "Last error"];
  const historyHeads = ["Position", "Kind", "Name", "Ended", "Outcome", "Result"];
  return [
    open.length > 0 && card("Waits for", table(openHeads, open, "")),
    card("History", table(historyHeads, history, "No operation has ended yet.")),
    signals.length > 0 && card("Unread signals", table(["Name", "Value"], signals, "")),
  ];
}

/**
 * @param {Actor} actor
 * @param {Place} place
 * @param {string} key
 */
function runDetails(actor, place, key) {
  const load = () => request(callPath(actor, key, "queries", "describe"));
  /** @param {{reply: Run | null}} answer */
  const render = ({ reply: run }) => {
    if (!run) return card(keyText(key), note("There is no run with this key."));
    const { summary } = run;
    const overview = card(
      keyText(key),
      row(statusBadge(summary), run.is_cancel_requested && badge("cancellation requested")),
      summary.error && failure(summary.error),
      figures({
        Started: time(summary.started_at),
        Version: summary.version,
        Restarts: run.restarts,
      }),
      note("Input: ", json(run.input)),
      summary.status === "completed" && note("Output: ", json(run.output)),
      summary.ended_at === null && runButtons(actor, key, run),
    );
    return [overview, ...operationCards(run)];
  };
  const back = link("All runs", ["actors", actor.name, "runs"]);
  return html("div", { class: "stack" }, back, live(place.signal, 1000, load, render));
}

/**
 * @param {Actor} actor
 * @param {Place} place
 */
export function runsTab(actor, place) {
  const key = place.parameters.get("key");
  return key === null ? runList(actor, place) : runDetails(actor, place, key);
}
