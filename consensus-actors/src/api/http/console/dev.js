// What only a cluster of `dev` offers: cut links, killed nodes, and a small load.

/** @import { Actor, Operation } from "./answers" */
import { Problem, refresh, request, sleep } from "./api.js";
import { html, update } from "./dom.js";
import { callPath, describe, sampleArguments } from "./forms.js";
import { clip, failure, note, row } from "./parts.js";
import { cluster, nodeOf, originOf } from "./state.js";

/** The pause between two commands of the load, in milliseconds. */
const PAUSE = 50;

/** The number of keys that the load calls in a family. */
const KEYS = 10;

/** @param {number} a @param {number} b */
export const isCut = (a, b) => Boolean(nodeOf(a)?.cut_from.includes(b) || nodeOf(b)?.cut_from.includes(a));

/** Each change reads the result of the one before. */
let changes = Promise.resolve();

/** Cuts or heals the links of a node at both ends. @param {number} id @param {number[]} peers @param {boolean} cuts */
export function setLinks(id, peers, cuts) {
  /** @param {number} end */
  const change = async (end) => {
    const [options, others] = [{ origin: originOf(end), signal: AbortSignal.timeout(2000) }, end === id ? peers : [id]];
    /** @type {number[]} */
    const before = (await request(["v1", "overview"], { ...options, query: { peers: "false" } })).nodes[0].cut_from;
    const after = cuts ? [...before, ...others] : before.filter((it) => !others.includes(it));
    await request(["v1", "dev", "cut"], { ...options, method: "POST", query: { peers: after.join() } });
  };
  // A node that is down restarts without cuts.
  changes = changes.then(() => Promise.allSettled([id, ...peers].map(change))).then(() => void refresh());
}

/** The node ends without an answer. @param {number} id */
export const kill = (id) => request(["v1", "dev", "kill"], { method: "POST", origin: originOf(id) }).catch(refresh);

/** The load goes on in other views. */
const load = { choice: 0, run: /** @type {AbortController | null} */ (null), status: note("") };

/** @param {Actor} actor @param {Operation} command @param {AbortSignal} signal */
async function runLoad(actor, command, signal) {
  const [run, body] = [crypto.randomUUID(), sampleArguments(actor, command)];
  for (let done = 0; !signal.aborted; await sleep(PAUSE)) {
    const headers = { "Idempotency-Key": `${run}-${done}`, "Consensus-Deadline": "500ms" };
    try {
      const options = { method: "POST", body, headers, signal: AbortSignal.timeout(1500) };
      const { reply } = await request(callPath(actor, String(done % KEYS), "commands", command.name), options);
      done += 1;
      update(load.status, "last reply ", html("strong", {}, clip(JSON.stringify(reply), 40)));
    } catch (error) {
      if (error instanceof Problem && ![0, 429, 503, 504].includes(error.status)) return update(load.status, failure(error));
      update(load.status, "waits for a leader");
    }
  }
}

/** @param {AbortSignal} signal */
export function loadSwitch(signal) {
  const [toggle, select] = [html("input", { type: "checkbox", role: "switch", checked: Boolean(load.run), disabled: true }), html("select")];
  select.ariaLabel = "The command of the load";
  const actors = cluster.actors.filter((it) => !it.sagas);
  Promise.all(actors.map(async (actor) => (await describe(actor)).commands.map((command) => ({ actor, command })))).then((found) => {
    const all = signal.aborted ? [] : found.flat();
    update(select, all.map((it, at) => html("option", { selected: at === load.choice }, `${it.actor.name}.${it.command.name}`)));
    toggle.disabled = !all.length;
    toggle.onchange = select.onchange = () => {
      load.run?.abort();
      [load.choice, load.run] = [select.selectedIndex, toggle.checked ? new AbortController() : null];
      if (load.run) runLoad(all[load.choice].actor, all[load.choice].command, load.run.signal);
    };
  }, (error) => update(load.status, failure(error)));
  return row(html("label", { class: "inline" }, toggle, "Load"), select, load.status);
}
