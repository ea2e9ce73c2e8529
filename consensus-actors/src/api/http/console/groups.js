// The views of groups and their replicas.

/** @import { Actor, Place, Replica } from "./answers" */
import { post } from "./api.js";
import { html, identified, svg } from "./dom.js";
import { badge, bytes, card, count, failure, following, legend, link, note, row, table, time, verb } from "./parts.js";
import { regionCard, regionMap } from "./regions.js";
import { cluster, focus, nodeOf } from "./state.js";

/** @param {Actor} it */
const summary = (it) => [
  link(it.name, ["groups", it.name]), it.sagas ? link("sagas", ["sagas", it.name]) : link(html("code", {}, it.state), ["actors", it.name]), it.protocol,
  it.sharded ? `regions: ${count(it.groups)}` : it.keyed ? `groups: ${count(it.groups)}` : "one group",
  Object.entries(it.leaders).map(([id, groups]) => `node ${id}${it.groups > 1 ? ` (${groups})` : ""}`).join(", "),
  it.leaderless ? badge(it.groups > 1 ? `${it.leaderless} without a leader` : "no leader", "bad") : badge("serves", "good")];

/** Draws a log between two indexes. @param {Replica} it @param {number} first @param {number} last */
function drawLog(it, first, last) {
  const bar = (/** @type {number} */ index, /** @type {string} */ tone) =>
    svg("rect", { class: tone, height: "100%", rx: 3, width: `${Math.max(0, ((index - first) / (last - first || 1)) * 100)}%` });
  return svg("svg", { class: "bar", "aria-hidden": "true" }, bar(it.last, "warn"), bar(it.committed, "good"), bar(it.applied, "accent"), bar(it.snapshot, "muted"));
}

/** @param {Actor} actor @param {string} name */
function replicas(actor, name) {
  const all = cluster.nodes.flatMap((node) => node.groups.filter((it) => it.name === name));
  const [first, last] = [Math.min(...all.map((it) => it.snapshot)), Math.max(...all.map((it) => it.last))];
  const members = [...new Set(all.flatMap((replica) => replica.members))].sort((a, b) => a - b);
  const rows = members.map((id) => {
    const [it, node] = [nodeOf(id)?.groups.find((group) => group.name === name), html("strong", {}, `node ${id}`)];
    if (!it) return [node, all.some((other) => other.leader === id) ? badge("leader, without details", "warn") : badge("no answer", "bad")];
    const mayLead = it.leader !== id && !it.witness && it.role !== "learner" && !["pbft", "epaxos", "eventual"].includes(actor.protocol);
    return [node, html("div", {}, badge(it.witness ? `${it.role}, witness` : it.role, it.leader === id ? "accent" : it.leader ? "" : "warn"),
      it.epaxos?.instances ? badge(`${Math.floor(100 * it.epaxos.fast / it.epaxos.instances)} % fast path`) : null, it.stopped && failure(it.stopped)),
      count(it.term), count(it.committed), count(it.applied), it.snapshot ? count(it.snapshot) : "none", drawLog(it, first, last),
      mayLead && verb("Make leader", `Node ${id} becomes the leader of ${name}. Calls wait for a moment.`, () => post(["v1", "groups", name, "transfer"], { to: String(id) }))];
  });
  return card(name === focus.group ? "Replicas" : link(name, ["groups", actor.name, name]),
    table(["Node", "Role", "Term", "Committed", "Applied", "Snapshot", "Log", "Actions"], rows, "The group has no members yet.", members));
}

function snapshots() {
  const rows = cluster.nodes.flatMap((node) => node.snapshots.map((it) => [`node ${node.id}`, count(it.index), count(it.term), bytes(it.bytes), time(it.time)]));
  return card("Snapshots", table(["Node", "Index", "Term", "Size", "Time in the log"], rows, "No node has taken a snapshot yet."),
    Boolean(nodeOf(cluster.node)?.groups.length) && verb("Take snapshot", `Node ${cluster.node} saves its state of ${focus.group}, and shortens its log.`,
      () => post(["v1", "groups", focus.group, "snapshots"])));
}

/** @param {Place} place */
export function groupsView(place) {
  const [name, group = name] = place.path;
  const actor = cluster.actors.find((it) => it.name === name);
  if (!actor) {
    const list = () => table(["Name", "State", "Protocol", "Parts", "Leaders", "Health"], cluster.actors.map(summary), "This node hosts no groups.");
    return [html("h1", {}, "Groups"), name && failure(`This node hosts no group ${name}.`), card(null, following(place.signal, list))];
  }
  const head = row(html("h1", {}, group), badge(actor.protocol), group !== name && link(`All of ${name}`, ["groups", name]),
    actor.sagas ? link("Sagas", ["sagas", name]) : link("Calls", ["actors", name]));
  if (actor.sharded && group === name) return [head, ...regionMap(name, place)];
  focus.group = group;
  const parts = actor.keyed && group === name ? Array.from({ length: actor.groups }, (_, at) => `${name}.${at + 1}-of-${actor.groups}`) : [];
  const render = () => {
    const shown = [group, ...parts].filter((wanted) => cluster.nodes.some((node) => node.groups.some((it) => it.name === wanted)));
    if (!shown.length) return note("No replica has answered yet.");
    return [...shown.map((part) => identified(part, replicas(actor, part))), legend({ "in the snapshot": "muted", applied: "accent", committed: "good", "not committed": "warn" }),
      shown[0] === group ? snapshots() : row(parts.filter((it) => !shown.includes(it)).map((it) => link(it, ["groups", name, it])))];
  };
  return [head, actor.protocol === "eventual" && note("Each node takes calls by itself. This log has only the members and the version."),
    actor.sharded && regionCard(group, place), following(place.signal, render)];
}
