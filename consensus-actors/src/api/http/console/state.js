// What all views know of the cluster, and the last minutes of its activity.

/** @import { Activity, NodeState, Overview, Role } from "./answers" */
import { connection, request } from "./api.js";

/** How long samples are kept, in milliseconds. */
const HISTORY = 120_000;

/** @type {Overview} */
export let cluster = {
  node: 0,
  cluster: "",
  caller: null,
  role: "read",
  dev_base_port: null,
  members: [],
  actors: [],
  nodes: [],
};

/** @type {{time: number, calls: number, latency: number | null, elections: number}[]} */
export const samples = [];

/**
 * The last two counters of each node, oldest first.
 * @type {Map<number, Activity[]>}
 */
const counters = new Map();

/** The group or family whose replicas the open view shows. */
export const focus = { group: "" };

/** Each role includes those before it. */
const ROLES = ["read", "write", "operate"];

/**
 * Returns whether the user has at least this role.
 * @param {Role} role
 */
export const may = (role) => ROLES.indexOf(cluster.role) >= ROLES.indexOf(role);

export const groupCount = () => cluster.actors.reduce((sum, actor) => sum + actor.groups, 0);

export const isDev = () => cluster.dev_base_port !== null;

/** @param {number} id */
export const nodeOf = (id) => cluster.nodes.find((node) => node.id === id);

/**
 * Returns the address of a node of `dev`.
 * @param {number} id
 */
export const originOf = (id) => `http://127.0.0.1:${(cluster.dev_base_port ?? 0) + id}`;

/**
 * Returns a pause that grows with the number of groups, as the node's work for a request does.
 * @param {number} milliseconds
 */
export const every = (milliseconds) => () => milliseconds * (1 + groupCount() / 500);

/**
 * Returns what a node did between two readings of its counters.
 * @param {Activity} last
 * @param {Activity} first
 */
function rates(last, first) {
  /** @param {keyof Activity} name */
  const rise = (name) => last[name] - first[name];
  return {
    callsPerSecond: (rise("calls") * 1000) / rise("uptime_ms") || 0,
    commits: rise("commits"),
    commitUs: rise("commit_us"),
    meanSyncMs: rise("sync_us") / rise("syncs") / 1000,
    elections: rise("elections"),
  };
}

/**
 * Returns the activity of a node in the last sample.
 * @param {NodeState} node
 */
export const recent = (node) => rates(node.activity, counters.get(node.id)?.[0] ?? node.activity);

/**
 * The latest term of each group in which a leader was seen.
 * @type {Map<string, number>}
 */
const terms = new Map();

/**
 * Counts the PBFT groups whose view has changed since the last call. Under PBFT the nodes count no
 * elections, since each takes calls itself.
 */
function countNewViews() {
  const leaders = cluster.nodes.flatMap((node) =>
    node.groups.filter((replica) => replica.protocol === "pbft" && replica.leader === node.id),
  );
  const newLeaders = leaders.filter(({ name, term }) => term > (terms.get(name) ?? term));
  for (const { name, term } of leaders) terms.set(name, Math.max(term, terms.get(name) ?? 0));
  return newLeaders.length;
}

/** Stores the nodes' counters. Returns the rates of those that have comparable earlier ones. */
function advanceCounters() {
  const nodeRates = [];
  for (const { id, activity } of cluster.nodes) {
    const last = counters.get(id)?.at(-1);
    // After a restart, the counters begin at zero.
    const isSameRun = last && last.uptime_ms < activity.uptime_ms && last.calls <= activity.calls;
    if (isSameRun) {
      counters.set(id, [last, activity]);
      nodeRates.push(rates(activity, last));
    } else {
      counters.set(id, [activity]);
    }
  }
  return nodeRates;
}

/** Records the activity of the whole cluster, and forgets samples that are too old. */
function addSample() {
  const nodeRates = advanceCounters();
  const newViews = countNewViews();
  /** @param {keyof ReturnType<typeof rates>} name */
  const sum = (name) => nodeRates.reduce((total, node) => total + node[name], 0);
  if (nodeRates.length > 0) {
    samples.push({
      time: Date.now(),
      calls: sum("callsPerSecond"),
      latency: sum("commitUs") / sum("commits") / 1000 || null,
      elections: sum("elections") + newViews,
    });
  }
  while (samples[0]?.time < Date.now() - HISTORY) samples.shift();
}

/**
 * Rates a node as the target of requests. It matters most that it is ready, then how many peers it
 * hears. In a tie, the current target wins.
 * @param {NodeState} node
 */
function rank(node) {
  return (node.unready ? 0 : 100) + node.hears.length * 2 + Number(node.id === cluster.node);
}

/**
 * Under `dev` each node is asked directly. So one that is cut off stays in view, and any may die.
 * @param {Record<string, string>} query
 */
async function askEachNode(query) {
  const options = { query: { ...query, peers: "false" }, signal: AbortSignal.timeout(1500) };
  const answers = await Promise.allSettled(
    cluster.members.map((id) => request(["v1", "overview"], { ...options, origin: originOf(id) })),
  );
  /** @type {Overview[]} */
  const overviews = answers
    .filter((answer) => answer.status === "fulfilled")
    .map((answer) => answer.value);
  const best = [...overviews].sort((a, b) => rank(b.nodes[0]) - rank(a.nodes[0]))[0];
  if (!best) throw new Error("no node answers");
  connection.origin = originOf(best.node);
  return { ...best, nodes: overviews.flatMap((overview) => overview.nodes) };
}

/** Reads the overview, and announces it to the views with the event `cluster`. */
export async function readCluster() {
  const query = { group: focus.group };
  if (isDev()) {
    cluster = await askEachNode(query);
  } else {
    cluster = await request(["v1", "overview"], { query, signal: AbortSignal.timeout(5000) });
  }
  const sinceLastSample = Date.now() - (samples.at(-1)?.time ?? 0);
  if (sinceLastSample > 500) addSample();
  dispatchEvent(new Event("cluster"));
}
