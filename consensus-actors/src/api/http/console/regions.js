// The regions of a family: a map of their spans by node, and a list.

/** @import { Place, Region, Regions } from "./answers" */
import { Problem, post, request } from "./api.js";
import { verb } from "./dialog.js";
import { html, svg } from "./dom.js";
import {
  ROWS_MAX,
  badge,
  bytes,
  card,
  clip,
  count,
  figures,
  filter,
  href,
  isFound,
  legend,
  link,
  live,
  note,
  quoted,
  row,
  table,
} from "./parts.js";

/** The width of the map, in the units of its drawing. */
const MAP_WIDTH = 1000;

/** @param {Region} region */
function spanText({ span }) {
  if (!span) return "none";
  const bounds = [];
  if (span.start) bounds.push(`from ${clip(quoted(span.start), 40)}`);
  if (span.end) bounds.push(`below ${clip(quoted(span.end), 40)}`);
  return bounds.join(" ") || "not split";
}

/**
 * Says what is unusual about a region. Returns an empty text if nothing is.
 * @param {Region} region
 */
function remark(region) {
  if (region.moving) {
    const { from, to, reason, obstacle } = region.moving;
    const words = [
      "moves",
      from && `from node ${from}`,
      to && `to node ${to}`,
      `(${reason})`,
      obstacle,
    ];
    return words.filter(Boolean).join(" ");
  }
  const reported = region.hand_over ?? region.warning;
  if (typeof reported === "string") return reported;
  if (!region.serves) return "merged";
  return region.leader ? "" : "no leader";
}

/**
 * @param {Place} place
 * @param {Region} region
 */
const matchesFilter = (place, region) =>
  isFound(place, [region.name, spanText(region), remark(region)]);

/**
 * Gives each region a column of the map, which is wider if the region is larger.
 * @param {Region[]} regions
 * @param {Place} place
 */
function layOut(regions, place) {
  const totalBytes = regions.reduce((sum, region) => sum + region.bytes, 0);
  // Each region counts as a little larger than it is, so that empty ones show.
  const padding = totalBytes / regions.length / 4 || 1;
  const extents = [];
  let total = 0;
  for (const region of regions) {
    const start = total;
    total += region.bytes + padding;
    extents.push({ region, start, end: total });
  }
  const gap = regions.length > 200 ? 0 : Math.min(total / 400, padding / 2);
  return extents.map(({ region, start, end }) => ({
    region,
    x: (start / total) * MAP_WIDTH,
    width: ((end - start - gap) / total) * MAP_WIDTH,
    opacity: matchesFilter(place, region) ? 1 : 0.15,
  }));
}

/**
 * @param {Region} region
 * @param {number} id the replica's node
 */
function replicaTone(region, id) {
  const moves = region.hand_over || region.moving?.from === id || region.moving?.to === id;
  if (moves) return "warn";
  if (!region.leader) return "bad";
  return region.leader === id ? "accent" : "muted";
}

/**
 * Draws a strip for each node, with a cell in the column of each region that it hosts.
 * @param {string} family
 * @param {Regions} list
 * @param {Place} place
 */
function drawMap(family, { regions, nodes }, place) {
  const columns = layOut(regions, place);
  const strips = nodes.flatMap((node) => {
    const hosted = columns.filter(({ region }) => region.nodes.includes(node.id));
    const cells = hosted.map(({ region, x, width, opacity }) => {
      const title = `${region.name}\n${spanText(region)}\n${bytes(region.bytes)} ${remark(region)}`;
      return svg(
        "a",
        { href: href(["groups", family, region.name]), tabindex: -1 },
        svg("title", {}, title),
        svg("rect", { class: replicaTone(region, node.id), x, width, height: 1, opacity }),
      );
    });
    const strip = svg(
      "svg",
      { viewBox: `0 0 ${MAP_WIDTH} 1`, preserveAspectRatio: "none", "aria-hidden": "true" },
      cells,
    );
    return [nodeLabel(node), strip];
  });
  return html("div", { class: "map" }, strips);
}

/** @param {Regions["nodes"][number]} node */
function nodeLabel(node) {
  const name = row(
    html("strong", {}, `node ${node.id}`),
    !node.up && badge("down", "bad"),
    node.draining && badge("draining", "warn"),
  );
  const load = note(`${bytes(node.bytes)} · leads ${node.leaders} of ${node.replicas}`);
  return html("div", {}, name, load);
}

/** @param {boolean} isPaused */
function placementButton(isPaused) {
  if (isPaused) {
    return verb(
      "Resume placement",
      "The regions of all families are repaired, balanced, split and merged again.",
      () => post(["v1", "regions", "resume"]),
    );
  }
  return verb(
    "Pause placement",
    "Until you resume, no region of any family is repaired, moved, split or merged by itself.",
    () => post(["v1", "regions", "pause"]),
  );
}

/**
 * Lists the regions that match the filter. Those with a remark come first.
 * @param {string} family
 * @param {Region[]} regions
 * @param {Place} place
 */
function regionList(family, regions, place) {
  const found = regions.filter((region) => matchesFilter(place, region));
  found.sort((a, b) => Number(!remark(a)) - Number(!remark(b)));
  const heads = ["Region", "Range", "Leader", "Nodes", "Keys", "Size", "Calls/s", "Note"];
  const shown = found.slice(0, ROWS_MAX);
  const rows = shown.map((region) => [
    link(region.name, ["groups", family, region.name]),
    html("code", {}, spanText(region)),
    region.leader ? `node ${region.leader}` : badge("none", "bad"),
    region.nodes.join(", "),
    count(region.keys),
    bytes(region.bytes),
    count(region.calls),
    clip(remark(region), 200),
  ]);
  const names = shown.map((region) => region.name);
  const hidden = found.length - shown.length;
  return card(
    null,
    table(heads, rows, "No region matches.", names),
    hidden > 0 && note(`${count(hidden)} more match. Use the filter to find one.`),
  );
}

/**
 * Shows the totals, the map and the list of a sharded family.
 * @param {string} family
 * @param {Place} place
 */
export function regionMap(family, place) {
  const load = () => request(["v1", "groups", family, "regions"]);
  /** @param {Regions} list */
  const render = (list) => {
    const [sums] = list.families;
    if (!sums) return note("The node is starting.");
    const totals = figures({
      Regions: count(sums.regions),
      Keys: count(sums.keys),
      Size: bytes(sums.bytes),
      Moving: sums.moving,
      "Without a leader": sums.leaderless,
      "Lack replicas": sums.under_replicated,
      Placement: list.paused ? "paused" : "runs",
    });
    const tones = { leader: "accent", follower: "muted", moving: "warn", "no leader": "bad" };
    const map = card(
      "Ranges by node",
      note(
        "Ranges of keys or hashes are in order from left to right, and wider if they are larger.",
      ),
      drawMap(family, list, place),
      html("div", { class: "axis" }, legend(tones), placementButton(list.paused)),
    );
    return [card(null, totals), map, regionList(family, list.regions, place)];
  };
  return [
    row(filter(place, "find", "Filter by name, range or note")),
    live(place.signal, 1500, load, render),
  ];
}

/**
 * Begins a split or a merge, and returns its result once it is done. Until then the node answers 202.
 * @param {string[]} path
 * @param {(text: string) => void} showProgress
 */
async function handOver(path, showProgress) {
  let state = await post(path);
  while (!state.done) {
    showProgress(`Under way: ${state.effect}`);
    try {
      state = await post(path, { id: JSON.stringify(state.id) });
    } catch (error) {
      // This request has changed nothing, but the first one has.
      if (error instanceof Problem) error.outcome = "unknown";
      throw error;
    }
  }
  return `Done: ${state.effect}`;
}

/**
 * Shows one region, with the buttons that split and merge it.
 * @param {string} name
 * @param {Place} place
 */
export function regionCard(name, place) {
  const path = ["v1", "regions", name];
  const load = () => request(path);
  /** @param {Region} region */
  const render = (region) => {
    const split = verb(
      "Split region",
      `The upper half of ${name} moves to a new region. The two stay apart until you merge them.`,
      (_, showProgress) => handOver([...path, "split"], showProgress),
    );
    const merge = verb(
      "Merge region",
      `All keys of ${name} move to the region before it.`,
      (_, showProgress) => handOver([...path, "merge"], showProgress),
    );
    const hasRegionBefore = Boolean(region.span?.start);
    return [
      figures({
        Range: spanText(region),
        Keys: count(region.keys),
        Size: bytes(region.bytes),
        "Calls/s": count(region.calls),
      }),
      note(remark(region)),
      row(region.serves && split, hasRegionBefore && merge),
    ];
  };
  return card(null, live(place.signal, 1500, load, render));
}
