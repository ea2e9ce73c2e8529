// The view of nodes, links, activity and findings.

/** @import { NodeState, Place, Usage } from "./answers" */
import { refresh, request } from "./api.js";
import { chart } from "./chart.js";
import { isCut, kill, loadSwitch, setLinks } from "./dev.js";
import { html, identified, svg } from "./dom.js";
import { badge, bytes, card, count, duration, following, link, live, note, row, table } from "./parts.js";
import { cluster, isDev, nodeOf, recent } from "./state.js";

/** Beyond so many nodes, only broken links are drawn. */
const LINKED_MAX = 12;

/** A node that does not answer may still be heard, if it is slow or has an earlier release. @param {number} id */
const isUp = (id) => Boolean(nodeOf(id)) || cluster.nodes.some((it) => it.hears.includes(id));

/** @param {number} id */
function point(id) {
  const nodes = cluster.members.length;
  const angle = (cluster.members.indexOf(id) / nodes) * 2 * Math.PI - (nodes % 2 ? 0 : Math.PI / nodes);
  return nodes === 1 ? { x: 220, y: 160 } : { x: 220 + 165 * Math.sin(angle), y: (nodes === 3 ? 190 : 162) - (nodes === 3 ? 138 : 120) * Math.cos(angle) };
}

/** @param {number} a @param {number} b */
function drawLink(a, b) {
  const [from, to, cut] = [point(a), point(b), isCut(a, b)];
  const heard = [nodeOf(a)?.hears.includes(b), nodeOf(b)?.hears.includes(a)];
  const state = cut ? "cut" : !isUp(a) || !isUp(b) ? "unknown" : heard.includes(false) ? "broken" : heard.includes(true) ? "up" : "unknown";
  if (cluster.members.length > LINKED_MAX && state !== "broken") return null;
  const name = `link between node ${a} and node ${b}`;
  const toggle = () => setLinks(a, [b], !cut);
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    toggle();
  };
  const ends = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
  // With an even number of nodes, links cross in their middles.
  const share = cluster.members.length % 2 ? 0.5 : a % 2 === b % 2 ? 0.33 : 0.5;
  const [x, y] = [from.x + (to.x - from.x) * share, from.y + (to.y - from.y) * share];
  const drawn = svg("g", { class: `link ${state}`, ...(isDev() ? { role: "button", tabindex: 0, onclick: toggle, onkeydown } : { role: "img" }) },
    svg("title", {}, isDev() ? `${cut ? "Heal" : "Cut"} the ${name}` : `The ${name} is ${state}`), svg("line", { ...ends, class: "wide" }), svg("line", ends),
    isDev() && cluster.members.length < 6 && [svg("rect", { x: x - 26, y: y - 10, width: 52, height: 20, rx: 10 }), svg("text", { x, y: y + 4 }, cut ? "heal it" : "cut it")]);
  return identified(name, drawn);
}

/** @param {NodeState} node */
function roleOf(node) {
  const groups = cluster.actors.reduce((sum, it) => sum + it.groups, 0);
  return groups === 1 && node.groups[0] ? node.groups[0].role : `leads ${node.leads}`;
}

/** @param {number} id */
function drawNode(id) {
  const [{ x, y }, node, r] = [point(id), nodeOf(id), Math.min(48, 330 / cluster.members.length)];
  const tone = !isUp(id) ? "bad" : !node || node.unready ? "warn" : node.leads ? "accent" : "";
  const role = node ? roleOf(node) : !isUp(id) ? "down" : cluster.actors.some((it) => it.leaders[id]) ? "leads" : "no details";
  return svg("g", { class: `node ${tone}`, role: "img" }, svg("title", {}, `node ${id}: ${role}`), svg("circle", { cx: x, cy: y, r }),
    r > 30 ? [svg("text", { x, y: y - 2, class: "name" }, `node ${id}`), svg("text", { x, y: y + 15 }, role)] : r > 8 && svg("text", { x, y: y + 4 }, id));
}

function drawNodes() {
  const links = cluster.members.flatMap((a) => cluster.members.filter((b) => a < b).map((b) => drawLink(a, b)));
  return svg("svg", { viewBox: "0 -8 440 340", class: "nodes", role: "group", "aria-label": "Nodes and links" }, links, cluster.members.map(drawNode));
}

/** @param {Usage | null} usage */
const drawUsage = (usage) => usage && html("div", {}, bytes(usage.used_bytes), note(`${bytes(usage.free_bytes)}\u00a0free`));

/** @param {number} id */
function nodeRow(id) {
  const [node, name] = [nodeOf(id), html("strong", {}, `node ${id}`)];
  if (!node) return [name, isUp(id) ? badge("slow, or of an earlier release", "warn") : badge("unreachable", "bad")];
  const others = cluster.members.filter((it) => it !== id);
  const [hasCut, { calls, sync }] = [others.length > 0 && others.every((it) => isCut(id, it)), recent(node)];
  const all = cluster.nodes.flatMap((it) => it.groups);
  const behind = node.groups.flatMap((own) => all.filter((it) => it.name === own.name).map((it) => it.committed - own.applied));
  return [name, html("div", {}, node.unready ? [badge("not ready", "warn"), note(node.unready)] : badge("ready", "good")), roleOf(node), node.zone,
    node.address, node.release, duration(node.activity.uptime_ms), drawUsage(node.memory), drawUsage(node.disk),
    count(calls), duration(sync), behind.length > 0 && count(Math.max(0, ...behind)),
    isDev() && row(others.length > 0 && html("button", { onclick: () => setLinks(id, others, !hasCut) }, hasCut ? "Reconnect" : "Cut off"),
      html("button", { onclick: () => kill(id) }, "Kill"))];
}

/** @param {{findings: {problem: string, fix: string, saga?: string[]}[]}} answer */
function findings(answer) {
  const withCode = (/** @type {string} */ text) => text.split("`").map((it, at) => (at % 2 ? html("code", {}, it) : it));
  const hasCuts = cluster.nodes.some((it) => it.cut_from.length > 0);
  return [hasCuts && note("Links are cut on purpose. Heal them before you follow any other advice."), answer.findings.length === 0 ? row(badge("no findings", "good")) : html("ul", { class: "findings" }, answer.findings.map((it) =>
    html("li", {}, it.saga ? link(it.problem, ["sagas", ...it.saga]) : it.problem, note(...withCode(it.fix)))))];
}

/** @param {Place} place */
export function clusterView({ signal }) {
  // Findings cost the nodes most, so they are read rarely unless the health changes.
  const health = () => cluster.nodes.map((it) => [it.id, it.hears, Boolean(it.unready)]).join();
  let known = health();
  addEventListener("cluster", () => {
    if (known !== health()) for (const delay of [1000, 3500]) setTimeout(refresh, delay);
    known = health();
  }, { signal });
  const heads = ["Node", "Health", "Role", "Zone", "Address", "Release", "Up for", "Memory", "Disk", "Calls/s", "Disk sync", "Entries behind", "Break it"];
  return [
    html("h1", {}, "Cluster"),
    isDev() && note("Several nodes have a copy of your state. Start the load, then cut all links of the leader, or kill it. Another node takes over."),
    html("div", { class: "columns" }, card("Nodes and links", following(signal, drawNodes)),
      card("Activity", isDev() && loadSwitch(signal), following(signal, chart))),
    card(null, following(signal, () => table(heads, cluster.members.map(nodeRow), "There are no members.", cluster.members))),
    card("Findings", live(signal, 10_000, () => request(["v1", "findings"]), findings)),
  ];
}
