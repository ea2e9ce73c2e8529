// The regions of a family: a map of ranges by node, and a list.

/** @import { Place, Region, Regions } from "./answers" */
import { post, request } from "./api.js";
import { html, svg } from "./dom.js";
import { badge, bytes, card, clip, count, figures, filter, href, isFound, legend, link, live, note, quoted, row, table, verb } from "./parts.js";

const ROWS_MAX = 50;

/** @param {Region} it */
const range = ({ span }) => {
  const bound = (/** @type {string} */ word, /** @type {string | null} */ it) => (it ? `${word} ${clip(quoted(it), 40)}` : "");
  return span ? `${bound("from", span.start)} ${bound("below", span.end)}`.trim() || "not split" : "none";
};

/** @param {Region} it */
function remark({ moving, ...it }) {
  if (!moving) return it.hand_over ?? it.warning ?? (it.serves ? (it.leader ? "" : "no leader") : "merged");
  return ["moves", moving.from && `from node ${moving.from}`, moving.to && `to node ${moving.to}`, `(${moving.reason})`, moving.obstacle].filter(Boolean).join(" ");
}

/** @param {Place} place @param {Region} it */
const matches = (place, it) => isFound(place, [it.name, range(it), remark(it)]);

/** @param {string} family @param {Regions} list @param {Place} place */
function drawMap(family, { regions, nodes }, place) {
  // Each region gets some width, so that empty ones show.
  const least = regions.reduce((sum, it) => sum + it.bytes, 0) / regions.length / 4 || 1;
  let end = 0;
  const columns = regions.map((it) => ({ it, x: end, width: -end + (end += it.bytes + least), isWanted: matches(place, it) }));
  const gap = regions.length > 200 ? 0 : Math.min(end / 400, least / 2);
  /** @param {number} id */
  const cells = (id) => columns.filter(({ it }) => it.nodes.includes(id)).map(({ it, x, width, isWanted }) => {
    const moves = it.hand_over || it.moving?.from === id || it.moving?.to === id;
    const tone = moves ? "warn" : !it.leader ? "bad" : it.leader === id ? "accent" : "muted";
    return svg("a", { href: href(["groups", family, it.name]), tabindex: -1 }, svg("title", {}, `${it.name}\n${range(it)}\n${bytes(it.bytes)} ${remark(it)}`),
      svg("rect", { class: tone, x: (x / end) * 1000, width: ((width - gap) / end) * 1000, height: 1, opacity: isWanted ? 1 : 0.15 }));
  });
  return html("div", { class: "map" }, nodes.flatMap((it) => [
    html("div", {}, row(html("strong", {}, `node ${it.id}`), !it.up && badge("down", "bad"), it.draining && badge("draining", "warn")),
      note(`${bytes(it.bytes)} · leads ${it.leaders} of ${it.replicas}`)),
    svg("svg", { viewBox: "0 0 1000 1", preserveAspectRatio: "none", "aria-hidden": "true" }, cells(it.id))]));
}

/** @param {string} family @param {Place} place */
export function regionMap(family, place) {
  /** @param {Regions} list */
  const render = (list) => {
    const [sums] = list.families;
    if (!sums) return note("The node is starting.");
    const found = list.regions.filter((it) => matches(place, it)).sort((a, b) => Number(!remark(a)) - Number(!remark(b)));
    const rows = found.slice(0, ROWS_MAX).map((it) => [link(it.name, ["groups", family, it.name]), html("code", {}, range(it)),
      it.leader ? `node ${it.leader}` : badge("none", "bad"), it.nodes.join(", "), count(it.keys), bytes(it.bytes), count(it.calls), clip(remark(it), 200)]);
    return [
      card(null, figures({ Regions: count(sums.regions), Keys: count(sums.keys), Size: bytes(sums.bytes), Moving: sums.moving,
        "Without a leader": sums.leaderless, "Lack replicas": sums.under_replicated, Placement: list.paused ? "paused" : "runs" })),
      card("Ranges by node", note("Ranges of keys or hashes are in order from left to right, and wider if they are larger."), drawMap(family, list, place),
        html("div", { class: "axis" }, legend({ leader: "accent", follower: "muted", moving: "warn", "no leader": "bad" }), list.paused
          ? verb("Resume placement", "The regions of all families are repaired, balanced, split and merged again.", () => post(["v1", "regions", "resume"]))
          : verb("Pause placement", "Until you resume, no region of any family is repaired, moved, split or merged by itself.", () => post(["v1", "regions", "pause"])))),
      card(null, table(["Region", "Range", "Leader", "Nodes", "Keys", "Size", "Calls/s", "Note"], rows, "No region matches.", found.map((region) => region.name)),
        found.length > ROWS_MAX && note(`${count(found.length - ROWS_MAX)} more match. Use the filter to find one.`))];
  };
  return [row(filter(place, "find", "Filter by name, range or note")), live(place.signal, 1500, () => request(["v1", "groups", family, "regions"]), render)];
}

/** @param {string} name @param {Place} place */
export function regionCard(name, place) {
  const path = ["v1", "regions", name];
  /** @param {Region} it */
  const render = (it) => [figures({ Range: range(it), Keys: count(it.keys), Size: bytes(it.bytes), "Calls/s": count(it.calls) }), note(remark(it)), row(
    it.serves && verb("Split region", `The upper half of ${name} moves to a new region. The two stay apart until you merge them.`, () => post([...path, "split"])),
    it.span?.start && verb("Merge region", `All keys of ${name} move to the region before it.`, () => post([...path, "merge"])))];
  return card(null, live(place.signal, 1500, () => request(path), render));
}
