// The tab that lists the runs of a workflow, and shows one of them.

/** @import { Actor, EndedChildren, Place, Run, RunName, RunSummary } from "./answers" */
import { inUrlOrForm, post, refresh, request } from "./api.js";
import { verb } from "./dialog.js";
import { html } from "./dom.js";
import { callPath } from "./forms.js";
import {
  ROWS_MAX,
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
} from "./parts.js";
import { RUN_ORDERS, refusalIn } from "./replies.js";
import { may } from "./state.js";

/** A node describes so many children of an operation. */
const CHILDREN_MAX = 100;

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
    const prefix = place.parameters.get("prefix") ?? "";
    const paging = { limit: String(ROWS_MAX), ...(after !== null && { after }) };
    const family = ["v1", "groups", actor.name];
    if (status === null) {
      return request([...family, "scan", "summary"], inUrlOrForm({ ...paging, prefix }));
    }
    // The index of versions has exactly the unfinished runs.
    const index = status === "unfinished" ? "version" : "status";
    const query = { ...paging, key_prefix: prefix, ...(index === "status" && { equal: status }) };
    return request([...family, "indexes", index, "scan", "summary"], inUrlOrForm(query));
  };
  /** @param {{keys: string[], replies: RunSummary[], next: string | null}} page */
  const render = ({ keys, replies, next }) => {
    // A run's page keeps the filters, for the way back.
    const listQuery = Object.fromEntries(place.parameters);
    const rows = replies.map((summary, position) => [
      link(keyText(keys[position]), viewPath, { ...listQuery, key: keys[position] }),
      statusBadge(summary),
      time(summary.started_at),
      summary.waits_for,
      summary.wakes_at && time(summary.wakes_at),
      summary.error,
    ]);
    const heads = ["Key", "Status", "Started", "Waits for", "Until", "Error"];
    const nextQuery = { ...listQuery, after: next ?? "" };
    return [
      table(heads, rows, "There is no such run.", keys),
      next !== null && link("Next runs", viewPath, nextQuery),
    ];
  };
  const statuses = Object.fromEntries(Object.keys(TONES).map((status) => [status, status]));
  const filters = row(
    filter(place, "status", "Status", { "": "any", unfinished: "not ended", ...statuses }),
    filter(place, "prefix", "Key begins with"),
  );
  filters.oninput = refresh;
  return card(null, filters, live(place.signal, 3000 + 40 * actor.groups, load, render));
}

/**
 * Returns the buttons for what a run can be told now.
 * @param {Actor} actor
 * @param {string} key
 * @param {Run} run
 */
function runButtons(actor, key, { summary: { status, ended_at }, is_cancel_requested }) {
  /** @param {string} command */
  const button = (command) => {
    const [label, effect] = RUN_ORDERS[command];
    const act = async () => {
      const { reply } = await post(callPath(actor, key, "commands", command));
      const refusal = refusalIn(reply, true);
      if (refusal !== null) throw new Error(refusal);
    };
    const role = command === "cancel" ? "write" : "operate";
    return verb(label, `The run ${quoted(key)} ${effect}`, act, { role });
  };
  const isOpen = ended_at === null;
  const isStarted = isOpen && status !== "unstarted";
  const isPossible = {
    retry: ["stuck", "retrying", "failed"].includes(status),
    release: status === "held",
    pause: isStarted && !["paused", "held"].includes(status),
    resume: status === "paused",
    cancel: isStarted && !is_cancel_requested,
    abandon: isOpen,
  };
  const buttons = Object.entries(isPossible).map(([command, is]) => is && button(command));
  const toCalls = link("Send a signal or a question", ["actors", actor.name, "calls"], { key });
  return row(buttons, isOpen && may("write") && toCalls);
}

/** @param {RunName} name */
const runLink = ({ workflow, key }) => link(keyText(key), ["actors", workflow, "runs"], { key });

/**
 * Returns the table of the children that a run waits for, or has waited for.
 * @param {Run} run
 */
function childrenCard({ open_children, history }) {
  const ended = history.filter(({ kind, outcome }) => kind === "children" && outcome === "done");
  const children = [
    ...open_children.map((child) => ({ ...child, status: "open", value: null })),
    ...ended.flatMap(({ value }) => {
      const { workflow, endings } = /** @type {EndedChildren} */ (value);
      return endings.map((ending) => ({ workflow, ...ending }));
    }),
  ];
  if (children.length === 0) return null;
  const rows = children.map((child) => [
    runLink(child),
    child.workflow,
    badge(child.status, TONES[child.status]),
    child.value !== null && json(child.value),
  ]);
  const names = children.map(({ workflow, key }) => [workflow, key]);
  return card(
    "Children",
    table(["Key", "Workflow", "Status", "Result"], rows, "", names),
    children.length >= CHILDREN_MAX &&
      note(
        `Only ${CHILDREN_MAX} of each operation are shown, beginning with those that have not completed.`,
      ),
  );
}

/**
 * Returns what a run is as a schedule, if it is one. Its progress names the last run that it has started.
 * @param {string} key
 * @param {Run} run
 */
function scheduleCard(key, run) {
  const { cron, zone, input, next } = /** @type {any} */ (run.input) ?? {};
  if (typeof cron !== "string" || typeof zone !== "string" || input === undefined) return null;
  const progress = /** @type {any} */ (run.progress);
  const last =
    typeof progress?.workflow === "string" && typeof progress.key === "string" && progress;
  const nextDate = run.summary.ended_at === null && next?.local;
  return card(
    "Schedule",
    figures({ Cron: cron, Zone: zone, "Next date": nextDate || "none" }),
    last &&
      note(
        "The last run is ",
        runLink(last),
        ". ",
        link("All its runs", ["actors", last.workflow, "runs"], { prefix: `${key}@` }),
      ),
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
    // Children have a table of their own.
    value !== null && kind !== "children" && json(value),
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
      run.progress !== null && note("Progress: ", json(run.progress)),
      run.parent && note("Parent: ", runLink(run.parent)),
      summary.status === "completed" && note("Output: ", json(run.output)),
      runButtons(actor, key, run),
    );
    return [overview, scheduleCard(key, run), childrenCard(run), ...operationCards(run)];
  };
  const listQuery = Object.fromEntries([...place.parameters].filter(([name]) => name !== "key"));
  const back = link("All runs", ["actors", actor.name, "runs"], listQuery);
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
