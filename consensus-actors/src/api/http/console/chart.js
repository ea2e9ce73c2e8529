// Calls and latency over the last minutes, with elections marked.

import { html, svg } from "./dom.js";
import { count, duration, legend, note, row } from "./parts.js";
import { samples } from "./state.js";

/** The chart begins with so many milliseconds, and grows to all samples. */
const PERIOD_MIN = 30_000;

/**
 * Rounds up to 1, 2 or 5 times a power of ten.
 * @param {number} highest
 */
function axisTop(highest) {
  const magnitude = 10 ** Math.floor(Math.log10(highest));
  const candidates = [1, 2, 5, 10].map((factor) => factor * magnitude);
  return candidates.find((top) => top >= highest) ?? highest;
}

/**
 * Draws one measure of the samples on 100 by 100 units, with the latest at the right edge.
 * @param {"calls" | "latency"} measure
 * @param {string} label
 * @param {(value: number) => string} format
 * @param {number} period the milliseconds that the plot covers
 */
function plot(measure, label, format, period) {
  const latest = samples.at(-1);
  const top = axisTop(Math.max(1, ...samples.map((sample) => sample[measure] ?? 0)));
  /** @param {number} time */
  const xOf = (time) => 100 - (((latest?.time ?? 0) - time) / period) * 100;

  const segments = samples.map((sample, index) => {
    // A sample without a value leaves a gap. `h0` gives a lone point a segment to draw.
    if (sample[measure] === null) return "";
    const continuesLine = index > 0 && samples[index - 1][measure] !== null;
    const y = 100 - (sample[measure] / top) * 100;
    return `${continuesLine ? "L" : "M"}${xOf(sample.time)} ${y}h0`;
  });
  const electionMarks = samples
    .filter((sample) => sample.elections > 0)
    .map(({ time, elections }) => {
      const title = `New leaders at ${new Date(time).toLocaleTimeString()}: ${elections}`;
      return svg("path", { class: "election", d: `M${xOf(time)} 0V100` }, svg("title", {}, title));
    });

  const head = row(html("strong", {}, format(latest?.[measure] ?? NaN)), label, note(format(top)));
  const drawing = svg(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
    svg("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }),
    svg("path", { d: segments.join("") }),
    electionMarks,
  );
  return html("div", { class: `plot ${measure}` }, head, drawing);
}

export function chart() {
  const period = Math.max(PERIOD_MIN, (samples.at(-1)?.time ?? 0) - (samples[0]?.time ?? 0));
  const axis = [note(`${duration(period)} ago`), legend({ election: "warn" }), note("now")];
  return [
    plot("calls", "calls a second", (calls) => count(calls || 0), period),
    plot("latency", "mean time to commit", duration, period),
    html("div", { class: "axis" }, axis),
  ];
}
