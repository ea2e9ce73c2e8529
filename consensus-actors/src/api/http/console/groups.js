// The views of groups and their replicas.

/** @import { Actor, Place, Replica } from "./answers" */
import { post } from "./api.js";
import { verb } from "./dialog.js";
import { html, identified, svg } from "./dom.js";
import {
  badge,
  bytes,
  card,
  count,
  failure,
  following,
  legend,
  link,
  note,
  row,
  table,
  time,
} from "./parts.js";
import { regionCard, regionMap } from "./regions.js";
import { cluster, focus, nodeOf } from "./state.js";

const PROTOCOLS_WITHOUT_TRANSFER = ["pbft", "epaxos", "eventual"];

/** The legend of `drawLog`. */
const LOG_TONES = {
  "in the snapshot": "muted",
  applied: "accent",
  committed: "good",
  "not committed": "warn",
};

/** @param {Actor} actor */
function partsText(actor) {
  if (actor.sharded) return `regions: ${count(actor.groups)}`;
  return actor.keyed ? `groups: ${count(actor.groups)}` : "one group";
}

/** @param {Actor} actor */
function healthBadge(actor) {
  if (!actor.leaderless) return badge("serves", "good");
  return badge(actor.groups > 1 ? `${actor.leaderless} without a leader` : "no leader", "bad");
}

function actorTable() {
  const heads = ["Name", "State", "Protocol", "Parts", "Leaders", "Health"];
  const rows = cluster.actors.map((actor) => {
    const name = link(actor.name, ["groups", actor.name]);
    const state = actor.sagas
      ? link("sagas", ["sagas", actor.name])
      : link(html("code", {}, actor.state), ["actors", actor.name]);
    const leaders = Object.entries(actor.leaders).map(([id, groupsLed]) =>
      actor.groups > 1 ? `node ${id} (${groupsLed})` : `node ${id}`,
    );
    return [name, state, actor.protocol, partsText(actor), leaders.join(", "), healthBadge(actor)];
  });
  return table(heads, rows, "This node hosts no groups.");
}

/**
 * Draws a log between two indexes.
 * @param {Replica} replica
 * @param {number} first
 * @param {number} last
 */
function drawLog(replica, first, last) {
  /**
   * @param {number} index
   * @param {string} tone
   */
  const barUpTo = (index, tone) => {
    const percent = Math.max(0, ((index - first) / (last - first || 1)) * 100);
    return svg("rect", { class: tone, height: "100%", rx: 3, width: `${percent}%` });
  };
  // All bars begin at the left, and each covers the beginning of the one before it.
  return svg(
    "svg",
    { class: "bar", "aria-hidden": "true" },
    barUpTo(replica.last, "warn"),
    barUpTo(replica.committed, "good"),
    barUpTo(replica.applied, "accent"),
    barUpTo(replica.snapshot, "muted"),
  );
}

/**
 * Returns the replicas of a group on all nodes that have answered.
 * @param {string} group
 */
const replicasOf = (group) =>
  cluster.nodes.flatMap((node) => node.groups).filter((replica) => replica.name === group);

/**
 * @param {Replica} replica
 * @param {number} id the replica's node
 */
function roleCell({ role, witness, leader, epaxos, stopped }, id) {
  let tone = "";
  if (leader === id) tone = "accent";
  else if (!leader) tone = "warn";

  const cell = html("div", {}, badge(witness ? `${role}, witness` : role, tone));
  if (epaxos?.instances) {
    const percent = Math.floor((100 * epaxos.fast) / epaxos.instances);
    cell.append(badge(`${percent} % fast path`));
  }
  if (stopped) cell.append(failure(stopped));
  return cell;
}

/**
 * Returns a button that makes a replica the leader, if it can become that.
 * @param {Actor} actor
 * @param {Replica} replica
 * @param {number} id the replica's node
 */
function transferButton(actor, replica, id) {
  const isEligible = replica.leader !== id && !replica.witness && replica.role !== "learner";
  if (!isEligible || PROTOCOLS_WITHOUT_TRANSFER.includes(actor.protocol)) return null;
  return verb(
    "Make leader",
    `Node ${id} becomes the leader of ${replica.name}. Calls wait for a moment.`,
    () => post(["v1", "groups", replica.name, "transfer"], { to: String(id) }),
  );
}

/**
 * Shows a row for each node that any replica counts as a member of the group.
 * @param {Actor} actor
 * @param {string} group
 */
function replicasCard(actor, group) {
  const replicas = replicasOf(group);
  // All logs are drawn to the same scale.
  const firstIndex = Math.min(...replicas.map((replica) => replica.snapshot));
  const lastIndex = Math.max(...replicas.map((replica) => replica.last));
  const members = [...new Set(replicas.flatMap((replica) => replica.members))];
  members.sort((a, b) => a - b);

  const heads = ["Node", "Role", "Term", "Committed", "Applied", "Snapshot", "Log", "Actions"];
  const rows = members.map((id) => {
    const node = html("strong", {}, `node ${id}`);
    const replica = nodeOf(id)?.groups.find(({ name }) => name === group);
    if (!replica) {
      const leads = replicas.some(({ leader }) => leader === id);
      return [node, leads ? badge("leader, without details", "warn") : badge("no answer", "bad")];
    }
    return [
      node,
      roleCell(replica, id),
      count(replica.term),
      count(replica.committed),
      count(replica.applied),
      replica.snapshot ? count(replica.snapshot) : "none",
      drawLog(replica, firstIndex, lastIndex),
      transferButton(actor, replica, id),
    ];
  });
  const title = group === focus.group ? "Replicas" : link(group, ["groups", actor.name, group]);
  return card(title, table(heads, rows, "The group has no members yet.", members));
}

/** Lists the snapshots of the group in focus. */
function snapshotsCard() {
  const heads = ["Node", "Index", "Term", "Size", "Time in the log"];
  const rows = cluster.nodes.flatMap((node) =>
    node.snapshots.map((snapshot) => [
      `node ${node.id}`,
      count(snapshot.index),
      count(snapshot.term),
      bytes(snapshot.bytes),
      time(snapshot.time),
    ]),
  );
  const hasLocalReplica = Boolean(nodeOf(cluster.node)?.groups.length);
  const takeSnapshot = verb(
    "Take snapshot",
    `Node ${cluster.node} saves its state of ${focus.group}, and shortens its log.`,
    () => post(["v1", "groups", focus.group, "snapshots"]),
  );
  return card(
    "Snapshots",
    table(heads, rows, "No node has taken a snapshot yet."),
    hasLocalReplica && takeSnapshot,
  );
}

/**
 * Returns the names of the groups of a family that is not sharded.
 * @param {Actor} family
 */
const groupNames = ({ name, groups }) =>
  Array.from({ length: groups }, (_, index) => `${name}.${index + 1}-of-${groups}`);

/**
 * Shows the replicas of one group, or those of a family's groups.
 * @param {Actor} actor
 * @param {string} group the name of a group, or of the whole family
 */
function groupDetails(actor, group) {
  const isWholeFamily = actor.keyed && group === actor.name;
  const parts = isWholeFamily ? groupNames(actor) : [];
  const reported = [group, ...parts].filter((name) => replicasOf(name).length > 0);
  if (reported.length === 0) return note("No replica has answered yet.");

  const cards = reported.map((name) => identified(name, replicasCard(actor, name)));
  if (reported[0] === group) return [...cards, legend(LOG_TONES), snapshotsCard()];

  const unreported = parts.filter((name) => !reported.includes(name));
  const links = unreported.map((name) => link(name, ["groups", actor.name, name]));
  return [...cards, legend(LOG_TONES), row(links)];
}

/**
 * Shows all actors, one actor, or one of its groups, as far as the path names them.
 * @param {Place} place
 */
export function groupsView(place) {
  const [name, group = name] = place.path;
  const actor = cluster.actors.find((hosted) => hosted.name === name);
  if (!actor) {
    return [
      html("h1", {}, "Groups"),
      name && failure(`This node hosts no group ${name}.`),
      card(null, following(place.signal, actorTable)),
    ];
  }
  const head = row(
    html("h1", {}, group),
    badge(actor.protocol),
    group !== name && link(`All of ${name}`, ["groups", name]),
    actor.sagas ? link("Sagas", ["sagas", name]) : link("Calls", ["actors", name]),
  );
  if (actor.sharded && group === name) return [head, ...regionMap(name, place)];

  // From now on, each request for the overview asks for the replicas of this group.
  focus.group = group;
  return [
    head,
    actor.protocol === "eventual" &&
      note("Each node takes calls by itself. This log has only the members and the version."),
    actor.sharded && regionCard(group, place),
    following(place.signal, () => groupDetails(actor, group)),
  ];
}
