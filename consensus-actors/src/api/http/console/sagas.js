// The list of sagas, and the time line of one.

/** @import { Place, Saga, SagaRow, Step } from "./answers" */
import { post, refresh, request } from "./api.js";
import { html, svg } from "./dom.js";
import { badge, card, clip, duration, failure, filter, href, isFound, json, keyText, legend, link, live, note, row, table, time, verb } from "./parts.js";
import { cluster } from "./state.js";

/** The rows of a page, and those that the node sends at most. */
const [ROWS_MAX, ANSWER_MAX] = [100, 1024];

/** The tone of each state and record. @type {Record<string, string | undefined>} */
const TONES = { completed: "good", done: "good", under_way: "accent", asked: "accent", compensated: "warn", undone: "warn",
  stuck: "bad", rejected: "bad", undo_failed: "bad", unknown: "bad", unresolved: "bad" };

/** @param {string} group @param {SagaRow} it */
const waitsFor = (group, it) => it.held_by && html("span", {}, "Waits for ", keyText(it.for ?? ""), ", which ", link("another saga", ["sagas", group, it.held_by]), " holds.");

/** @param {string} group @param {Place} place */
function list(group, place) {
  const { parameters } = place;
  const load = async () => {
    const [state, after] = [parameters.get("state"), parameters.get("after")];
    /** @type {(query: Record<string, string>) => Promise<SagaRow[]>} */
    const read = async (query) => (await request(["v1", "sagas", group], { query })).sagas;
    const key = parameters.get("key");
    if (key) return { open: await read({ key }), ended: [] };
    const open = state === "ended" ? [] : await read({ stuck: String(state === "stuck"), ...(after && { after }) });
    return { open, ended: state === "ended" || (!state && !after) ? await read({ ended: "true" }) : [] };
  };
  /** @param {{open: SagaRow[], ended: SagaRow[]}} all */
  const render = (all) => {
    const [open, ended] = [all.open, all.ended].map((rows) => rows.filter((it) => isFound(place, [it.id, it.saga, it.standing, it.step, it.failed, it.cause, it.last_error, it.for])));
    const shown = [...open, ...ended].slice(0, ROWS_MAX);
    const rows = shown.map((saga) => [
      link(html("code", {}, saga.id), ["sagas", group, saga.id]), saga.saga,
      saga.started_ms && time(saga.started_ms), saga.duration_ms !== undefined && duration(saga.duration_ms),
      badge(saga.standing, TONES[saga.standing]), saga.step ?? saga.failed,
      waitsFor(group, saga) || clip(saga.cause ?? "", 200), clip(saga.last_error ?? "", 200)]);
    const heads = ["Saga", "Definition", "Started", "Duration", "State", "Step", "Cause", "Last error"];
    const last = open.length > ROWS_MAX ? open[ROWS_MAX - 1] : all.open[ANSWER_MAX - 1];
    const id = parameters.get("find")?.trim() ?? "";
    return [table(heads, rows, "No saga matches.", shown.map((saga) => saga.id)),
      !rows.length && /^[0-9a-f]{32}$/.test(id) && link("Look for an older saga with this id", ["sagas", group, id]),
      last && link("Next sagas", ["sagas", group], { ...Object.fromEntries(parameters), after: last.id })];
  };
  const state = filter(place, "state", "State", { "": "All", open: "Not ended", stuck: "Stuck", ended: "Ended recently" });
  state.oninput = refresh;
  const startKey = filter(place, "key", "Find by start key");
  startKey.oninput = refresh;
  return [row(state, startKey, filter(place, "find", "Filter by id, step or cause")), card(null, live(place.signal, 2000, load, render))];
}

/** The log has the end of a compensation. Its bar begins at the last record that it has waited for. @param {Saga} saga @param {Step} step @param {number} end */
function drawStep({ log }, step, end) {
  /** @type {(from: number, to: number, tone: string | undefined, text: string) => SVGElement} */
  const bar = (from, to, tone, text) => svg("rect", { class: tone, x: `${(from / end) * 99}%`, width: `${((to - from) / end) * 99 + 1}%`, height: "100%", rx: 3 },
    svg("title", {}, `${text}: ${duration(from)} to ${duration(to)}`));
  let began = step.asked_ms ?? 0;
  const bars = log.flatMap((it, at) => {
    if (it.step !== step.step) return [];
    if (it.record === "retry") began = it.spent_ms;
    const from = it.record.startsWith("undo") ? log[at - 1].spent_ms : began;
    return TONES[it.record] ? [bar(from, it.spent_ms, TONES[it.record], `${it.record}, attempts: ${it.attempts ?? 1}`)] : [];
  });
  const orders = log.filter((it) => ["retry", "skip"].includes(it.record) && it.step === step.step).map((it) => bar(it.spent_ms, it.spent_ms, "muted", it.record));
  return svg("svg", { class: "bar wide", role: "img", "aria-label": step.standing }, bars, orders, step.standing === "asked" && bar(began, end, "accent", "runs"));
}

/** @param {string} group @param {Saga} saga */
function details(group, saga) {
  /** @type {(label: string, order: string, effect: string, step?: string) => HTMLElement | false} */
  const order = (label, name, effect, step) =>
    verb(label, effect, (reason) => post(["v1", "sagas", group, saga.id, name], { reason, ...(step && { step }) }), { needsReason: true });
  const [isStuck, isOpen] = [saga.standing === "stuck", ["stuck", "under_way", "waiting"].includes(saga.standing)];
  // The log's times end with its last record, and a saga may have waited for long since then.
  const logged = Math.max(1, saga.log.at(-1)?.spent_ms ?? 0);
  const spent = isOpen && !isStuck ? Math.max(logged, saga.duration_ms ?? 0) : logged;
  const steps = saga.steps.map((it) => [html("strong", {}, it.step), badge(it.standing, TONES[it.standing]), drawStep(saga, it, spent),
    it.attempts || "", it.undo_attempts || "", it.now && (it.now.next_in_ms === undefined ? "waits for an answer" : `next attempt in ${duration(it.now.next_in_ms)}`)]);
  const records = saga.log.map((it) => [duration(it.spent_ms), badge(it.record, TONES[it.record]), it.step, it.attempts, it.detail !== null && json(it.detail)]);
  return [
    row(html("h1", {}, saga.saga), badge(saga.standing, TONES[saga.standing]), html("code", {}, saga.id), link("All sagas", ["sagas", group])),
    card(null, saga.cause && failure(`${saga.step ?? saga.failed ?? "The saga"}: ${saga.cause}`), saga.hint && note(saga.hint), waitsFor(group, saga),
      saga.last_error && failure(`The last attempt has failed: ${saga.last_error}`),
      saga.started_ms && note(`Started at ${time(saga.started_ms)}. ${isOpen ? "Open for" : "Ended after"} ${duration(saga.duration_ms ?? 0)}.`),
      row("Input", json(saga.input)), "output" in saga && row("Output", json(saga.output)), row(
        isStuck && order("Retry saga", "retry", "The step or compensation that has failed is requested again. Mend its cause first."),
        isStuck && saga.step && order("Skip step", "skip", `The saga goes on as if ${saga.step}, or its compensation, had succeeded. Do its work by hand.`, saga.step),
        isOpen && !isStuck && order("Cancel saga", "cancel", "All steps that are done are compensated. That is refused once the saga has reached its pivot."),
        isOpen && order("Abandon saga", "abandon", "The saga ends at once, and frees its keys. Steps that are done are not compensated. This cannot be undone."))),
    card("Steps", table(["Step", "State", `From 0 to ${duration(spent)}`, "Attempts", "Attempts to undo", "Now"], steps, "The steps are no longer known."),
      legend({ done: "good", running: "accent", failed: "bad", compensation: "warn", "operator's order": "muted" }),
      isOpen && !saga.is_live && saga.in_charge && note(`Attempts that are still running show only in the console of node ${saga.in_charge}.`)),
    card("Log", table(["After", "Record", "Step", "Attempts", "Detail"], records, "The log is no longer kept."))];
}

/** @param {Place} place */
export function sagasView(place) {
  const all = cluster.actors.filter((it) => it.sagas).map((it) => it.name);
  const [group = all[0], id] = place.path;
  if (!group) return [html("h1", {}, "Sagas"), card(null, note("This program runs no sagas."))];
  if (id) return [live(place.signal, 1000, () => request(["v1", "sagas", group, id]), (saga) => details(group, saga))];
  const groups = html("nav", { "aria-label": "Groups of sagas" }, all.map((it) => html("a", { href: href(["sagas", it]), "aria-current": it === group && "page" }, it)));
  return [row(html("h1", {}, "Sagas"), groups), ...list(group, place)];
}
