// The view of nodes, links, activity and findings.

/** @import { NodeState, Place, Quarantine, StorageReport, Usage } from "./answers" */
import { refresh, request } from "./api.js";
import { chart } from "./chart.js";
import { isCut, kill, loadSwitch, setLinks } from "./dev.js";
import { verb } from "./dialog.js";
import { html, identified, svg } from "./dom.js";
import {
  badge,
  bytes,
  card,
  count,
  duration,
  following,
  keyText,
  link,
  live,
  note,
  row,
  table,
} from "./parts.js";
import { cluster, groupCount, isDev, may, nodeOf, recent } from "./state.js";

/** Beyond so many nodes, only broken links are drawn. */
const LINKED_MAX = 12;

/**
 * A node that does not answer may still be heard, if it is slow or has an earlier release.
 * @param {number} id
 */
const isUp = (id) => Boolean(nodeOf(id)) || cluster.nodes.some((node) => node.hears.includes(id));

/**
 * Returns where a node is drawn. The members stand clockwise on an ellipse.
 * @param {number} id
 */
function positionOf(id) {
  const nodeCount = cluster.members.length;
  if (nodeCount === 1) return { x: 220, y: 160 };

  // An odd number of nodes has one at the top, and an even number has two side by side.
  const rotation = nodeCount % 2 ? 0 : Math.PI / nodeCount;
  const angle = (cluster.members.indexOf(id) / nodeCount) * 2 * Math.PI - rotation;
  // A triangle does not reach the bottom of its ellipse, so it is drawn lower and taller.
  const centerY = nodeCount === 3 ? 190 : 162;
  const radiusY = nodeCount === 3 ? 138 : 120;
  return { x: 220 + 165 * Math.sin(angle), y: centerY - radiusY * Math.cos(angle) };
}

/**
 * @param {number} a
 * @param {number} b
 */
function linkState(a, b) {
  if (isCut(a, b)) return "cut";
  if (!isUp(a) || !isUp(b)) return "unknown";
  // An end that has not answered gives `undefined`, and the other end decides.
  const heard = [nodeOf(a)?.hears.includes(b), nodeOf(b)?.hears.includes(a)];
  if (heard.includes(false)) return "broken";
  return heard.includes(true) ? "up" : "unknown";
}

/**
 * Returns the attributes that make a drawing act as a button.
 * @param {() => void} press
 */
function asButton(press) {
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    press();
  };
  return { role: "button", tabindex: 0, onclick: press, onkeydown };
}

/**
 * Draws a label on the link between two nodes.
 * @param {number} a
 * @param {number} b
 * @param {string} text
 */
function drawLinkLabel(a, b, text) {
  const from = positionOf(a);
  const to = positionOf(b);
  // With an even number of nodes, the diagonals cross in their middles.
  const isDiagonal = cluster.members.length % 2 === 0 && a % 2 === b % 2;
  const share = isDiagonal ? 0.33 : 0.5;
  const x = from.x + (to.x - from.x) * share;
  const y = from.y + (to.y - from.y) * share;
  return [
    svg("rect", { x: x - 26, y: y - 10, width: 52, height: 20, rx: 10 }),
    svg("text", { x, y: y + 4 }, text),
  ];
}

/**
 * Draws the link between two nodes. Under `dev`, a click cuts or heals it.
 * @param {number} a
 * @param {number} b
 */
function drawLink(a, b) {
  const state = linkState(a, b);
  if (cluster.members.length > LINKED_MAX && state !== "broken") return null;

  const name = `link between node ${a} and node ${b}`;
  const from = positionOf(a);
  const to = positionOf(b);
  const ends = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
  const lines = [svg("line", { ...ends, class: "wide" }), svg("line", ends)];
  if (!isDev()) {
    const title = svg("title", {}, `The ${name} is ${state}`);
    return identified(name, svg("g", { class: `link ${state}`, role: "img" }, title, lines));
  }

  const heals = state === "cut";
  const title = svg("title", {}, `${heals ? "Heal" : "Cut"} the ${name}`);
  const label = cluster.members.length < 6 && drawLinkLabel(a, b, heals ? "heal it" : "cut it");
  const button = asButton(() => setLinks(a, [b], !heals));
  return identified(name, svg("g", { class: `link ${state}`, ...button }, title, lines, label));
}

/**
 * Returns a node's role if there is only one group, and otherwise how many it leads.
 * @param {NodeState} node
 */
function roleOf(node) {
  return groupCount() === 1 && node.groups[0] ? node.groups[0].role : `leads ${node.leads}`;
}

/**
 * Returns the color and the caption of a node in the drawing.
 * @param {number} id
 */
function appearanceOf(id) {
  if (!isUp(id)) return { tone: "bad", role: "down" };
  const node = nodeOf(id);
  if (!node) {
    const leads = cluster.actors.some((actor) => actor.leaders[id]);
    return { tone: "warn", role: leads ? "leads" : "no details" };
  }
  if (node.unready) return { tone: "warn", role: roleOf(node) };
  return { tone: node.leads ? "accent" : "", role: roleOf(node) };
}

/**
 * Draws a node as a circle, with as much text as fits into it.
 * @param {number} id
 */
function drawNode(id) {
  const { x, y } = positionOf(id);
  const { tone, role } = appearanceOf(id);
  const radius = Math.min(48, 330 / cluster.members.length);
  const parts = [
    svg("title", {}, `node ${id}: ${role}`),
    svg("circle", { cx: x, cy: y, r: radius }),
  ];
  if (radius > 30) {
    parts.push(svg("text", { x, y: y - 2, class: "name" }, `node ${id}`));
    parts.push(svg("text", { x, y: y + 15 }, role));
  } else if (radius > 8) {
    parts.push(svg("text", { x, y: y + 4 }, id));
  }
  return svg("g", { class: `node ${tone}`, role: "img" }, parts);
}

function drawNodes() {
  const { members } = cluster;
  const links = members.flatMap((a) => members.filter((b) => a < b).map((b) => drawLink(a, b)));
  return svg(
    "svg",
    { viewBox: "0 -8 440 340", class: "nodes", role: "group", "aria-label": "Nodes and links" },
    links,
    members.map(drawNode),
  );
}

/** @param {Usage | null} usage */
const drawUsage = (usage) =>
  usage && html("div", {}, bytes(usage.used_bytes), note(`${bytes(usage.free_bytes)}\u00a0free`));

/**
 * Returns the most committed entries that one of a node's replicas has yet to apply.
 * @param {NodeState} node
 */
function entriesBehind(node) {
  const allReplicas = cluster.nodes.flatMap((peer) => peer.groups);
  let most = 0;
  for (const { name, applied } of node.groups) {
    for (const replica of allReplicas) {
      if (replica.name === name) most = Math.max(most, replica.committed - applied);
    }
  }
  return most;
}

/**
 * Returns the buttons that cut a node off and kill it.
 * @param {number} id
 */
function faultButtons(id) {
  const peers = cluster.members.filter((member) => member !== id);
  const isCutOff = peers.every((peer) => isCut(id, peer));
  const toggleLinks = () => setLinks(id, peers, !isCutOff);
  return row(
    peers.length > 0 &&
      html("button", { onclick: toggleLinks }, isCutOff ? "Reconnect" : "Cut off"),
    html("button", { onclick: () => kill(id) }, "Kill"),
  );
}

const NODE_HEADS = [
  "Node",
  "Health",
  "Role",
  "Zone",
  "Address",
  "Release",
  "Up for",
  "Memory",
  "Disk",
  "Calls/s",
  "Disk sync",
  "Entries behind",
  "Break it",
];

/**
 * Returns a node's cells, in the order of `NODE_HEADS`.
 * @param {number} id
 */
function nodeRow(id) {
  const node = nodeOf(id);
  const name = html("strong", {}, `node ${id}`);
  if (!isUp(id)) return [name, badge("unreachable", "bad")];
  if (!node) return [name, badge("slow, or of an earlier release", "warn")];

  const health = node.unready
    ? [badge("not ready", "warn"), note(node.unready)]
    : badge("ready", "good");
  const { callsPerSecond, meanSyncMs } = recent(node);
  return [
    name,
    html("div", {}, health),
    roleOf(node),
    node.zone,
    node.address,
    node.release,
    duration(node.activity.uptime_ms),
    drawUsage(node.memory),
    drawUsage(node.disk),
    count(callsPerSecond),
    duration(meanSyncMs),
    node.groups.length > 0 && count(entriesBehind(node)),
    isDev() && faultButtons(id),
  ];
}

function nodeTable() {
  return table(NODE_HEADS, cluster.members.map(nodeRow), "There are no members.", cluster.members);
}

/** Shows the age of the last backup of which any node knows. */
function backupLine() {
  const known = cluster.nodes.flatMap((node) => node.backup ?? []);
  const age = Math.min(...known.map((backup) => backup.age_ms ?? Infinity));
  const newest = known.find((backup) => (backup.age_ms ?? Infinity) === age);
  const isOverdue = age > (newest?.age_max_ms ?? Infinity);
  const text =
    age === Infinity ? "No backup is known." : `The last backup is ${duration(age)} old.`;
  return row(note(text), isOverdue && badge("overdue", "bad"));
}

/** Sums up the nodes, the groups and the backups. */
function healthLine() {
  const ready = cluster.nodes.filter((node) => !node.unready).length;
  const all = cluster.members.length;
  const leaderless = cluster.actors.reduce((sum, actor) => sum + actor.leaderless, 0);
  return row(
    badge(`${ready} of ${all} nodes ready`, ready === all ? "good" : "bad"),
    leaderless > 0 && badge(`groups without a leader: ${leaderless}`, "bad"),
    backupLine(),
  );
}

/** @param {Quarantine} quarantine */
function quarantineCard({ total, calls }) {
  if (total === 0) return null;
  const rows = calls.map(({ group, key, call }) => [
    group,
    key !== null && keyText(key),
    html("code", {}, call),
    verb(
      "Clear quarantine",
      `All quarantined calls of ${group} can run again. Unless their cause is gone, they end or block nodes again.`,
      () => request(["v1", "groups", group, "quarantine"], { method: "DELETE" }),
    ),
  ]);
  return card(
    "Quarantined calls",
    note("These calls have ended or blocked nodes, and are now rejected."),
    table(["Actor", "Key", "Call", "Actions"], rows, "", calls),
    total > calls.length && note(`These are the first of ${count(total)}.`),
  );
}

/** @param {StorageReport} report */
function hitRate(report) {
  const reads = report.cache_hits + report.cache_misses;
  if (reads === 0) return "–";
  const percent = (100 * report.cache_hits) / reads;
  return `${percent.toFixed(1)}\u00a0%`;
}

const STORAGE_HEADS = ["Family", "Node", "Keys", "On disk", "In memory", "Cache hit rate"];

/** Returns a table of the families that each node has on disk, or `null` if there are none. */
function storageTable() {
  const rows = [];
  for (const id of cluster.members) {
    const reports = nodeOf(id)?.storage ?? {};
    for (const [family, report] of Object.entries(reports)) {
      rows.push([
        family,
        `node ${id}`,
        count(report.keys),
        bytes(report.file_bytes),
        bytes(report.memory_bytes),
        hitRate(report),
      ]);
    }
  }
  if (rows.length === 0) return null;
  const title = html("h2", {}, "Families on disk");
  return html("div", { class: "stack" }, title, table(STORAGE_HEADS, rows, ""));
}

/**
 * Shows the parts of a text that stand between backticks as code.
 * @param {string} text
 */
const withCode = (text) =>
  text.split("`").map((part, index) => (index % 2 ? html("code", {}, part) : part));

/** @param {{findings: {problem: string, fix: string, saga?: string[]}[]}} answer */
function findingList({ findings }) {
  const hasCuts = cluster.nodes.some((node) => node.cut_from.length > 0);
  const items = findings.map(({ problem, fix, saga }) => {
    const title = saga ? link(problem, ["sagas", ...saga]) : problem;
    return html("li", {}, title, note(...withCode(fix)));
  });
  return [
    hasCuts && note("Links are cut on purpose. Heal them before you follow any other advice."),
    items.length === 0
      ? row(badge("no findings", "good"))
      : html("ul", { class: "findings" }, items),
  ];
}

/**
 * Refreshes the page soon after a node's readiness or links change.
 * @param {AbortSignal} signal
 */
function refreshOnHealthChange(signal) {
  const health = () =>
    cluster.nodes.map((node) => [node.id, node.hears, Boolean(node.unready)]).join();
  let lastHealth = health();
  const compare = () => {
    if (health() === lastHealth) return;
    lastHealth = health();
    setTimeout(refresh, 1000);
    setTimeout(refresh, 3500);
  };
  addEventListener("cluster", compare, { signal });
}

/** @param {Place} place */
export function clusterView({ signal }) {
  // Findings cost the nodes most, so they are read rarely unless the health changes.
  refreshOnHealthChange(signal);
  const drawing = card("Nodes and links", following(signal, drawNodes));
  const activity = card("Activity", isDev() && loadSwitch(signal), following(signal, chart));
  const nodes = following(signal, () => [nodeTable(), storageTable()]);
  const findings = live(signal, 10_000, () => request(["v1", "findings"]), findingList);
  const invitation =
    "Several nodes have a copy of your state. Start the load, then cut all links of the leader, " +
    "or kill it. Another node takes over.";
  return [
    html("h1", {}, "Cluster"),
    card("Health", following(signal, healthLine), findings),
    may("operate") && live(signal, 10_000, () => request(["v1", "quarantine"]), quarantineCard),
    isDev() && note(invitation),
    html("div", { class: "columns" }, drawing, activity),
    card(null, nodes),
  ];
}
