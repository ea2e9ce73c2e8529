// What all views know of the cluster, and the last minutes of its activity.

/** @import { Activity, NodeState, Overview, Role } from "./answers" */
import { connection, request } from "./api.js";

/** How long samples are kept, in milliseconds. */
export const HISTORY = 120_000;

/** @type {Overview} */
export let cluster = { node: 0, cluster: "", caller: null, role: "read", dev_base_port: null, members: [], actors: [], nodes: [] };

/** @type {{time: number, calls: number, latency: number | null, elections: number}[]} */
export const samples = [];

/** The last two counters of each node, oldest first. @type {Map<number, Activity[]>} */
const counters = new Map();

/** The group or family whose replicas the open view shows. */
export const focus = { group: "" };

/** @param {Role} role */
export const may = (role) => ["read", "write", "operate"].indexOf(cluster.role) >= ["read", "write", "operate"].indexOf(role);

export const isDev = () => cluster.dev_base_port !== null;

/** @param {number} id */
export const nodeOf = (id) => cluster.nodes.find((it) => it.id === id);

/** Returns the address of a node of `dev`. @param {number} id */
export const originOf = (id) => `http://127.0.0.1:${(cluster.dev_base_port ?? 0) + id}`;

/** Returns a pause that grows with the number of groups, as the node's work for a request does. @param {number} milliseconds */
export const every = (milliseconds) => () => milliseconds * (1 + cluster.actors.reduce((sum, it) => sum + it.groups, 0) / 500);

/** @param {Activity} last @param {Activity} first */
function rates(last, first) {
  const rise = (/** @type {keyof Activity} */ name) => last[name] - first[name];
  return { calls: (rise("calls") * 1000) / rise("uptime_ms") || 0, commits: rise("commits"), commitUs: rise("commit_us"),
    sync: rise("sync_us") / rise("syncs") / 1000, elections: rise("elections") };
}

/** Returns the activity of a node in the last sample. @param {NodeState} node */
export const recent = (node) => rates(node.activity, counters.get(node.id)?.[0] ?? node.activity);

/** The latest term of each group in which a leader was seen. @type {Map<string, number>} */
const terms = new Map();

/** Under PBFT the nodes count no elections, since each takes calls itself. So its views are compared. */
function newViews() {
  const led = cluster.nodes.flatMap((node) => node.groups.filter((it) => it.protocol === "pbft" && it.leader === node.id));
  const risen = led.filter((it) => it.term > (terms.get(it.name) ?? it.term)).length;
  for (const it of led) terms.set(it.name, Math.max(it.term, terms.get(it.name) ?? 0));
  return risen;
}

function addSample() {
  const all = cluster.nodes.flatMap(({ id, activity }) => {
    const last = counters.get(id)?.at(-1);
    const goesOn = last && last.uptime_ms < activity.uptime_ms && last.calls <= activity.calls;
    counters.set(id, goesOn ? [last, activity] : [activity]);
    return goesOn ? [rates(activity, last)] : [];
  });
  const sum = (/** @type {keyof ReturnType<typeof rates>} */ name) => all.reduce((total, it) => total + it[name], 0);
  samples.push({ time: Date.now(), calls: sum("calls"), latency: sum("commitUs") / sum("commits") / 1000 || null,
    elections: sum("elections") + newViews() });
  if (!all.length) samples.pop();
  while (samples[0]?.time < Date.now() - HISTORY) samples.shift();
}

/** Under `dev` each node is asked directly. So one that is cut off stays in view, and any may die. @param {Record<string, string>} query */
async function askEachNode(query) {
  const options = { query: { ...query, peers: "false" }, signal: AbortSignal.timeout(1500) };
  const answers = await Promise.allSettled(cluster.members.map((id) => request(["v1", "overview"], { ...options, origin: originOf(id) })));
  /** @type {Overview[]} */
  const all = answers.flatMap((it) => (it.status === "fulfilled" ? [it.value] : []));
  const rank = (/** @type {NodeState} */ it) => (it.unready ? 0 : 100) + it.hears.length * 2 + Number(it.id === cluster.node);
  const best = [...all].sort((a, b) => rank(b.nodes[0]) - rank(a.nodes[0]))[0];
  if (!best) throw new Error("no node answers");
  connection.origin = originOf(best.node);
  return { ...best, nodes: all.flatMap((it) => it.nodes) };
}

export async function readCluster() {
  const query = { group: focus.group };
  cluster = await (isDev() ? askEachNode(query) : request(["v1", "overview"], { query, signal: AbortSignal.timeout(5000) }));
  if (Date.now() - (samples.at(-1)?.time ?? 0) > 500) addSample();
  dispatchEvent(new Event("cluster"));
}
