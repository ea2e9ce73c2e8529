// Calls and latency over the last minutes, with elections marked.

import { html, svg } from "./dom.js";
import { count, duration, legend, note, row } from "./parts.js";
import { samples } from "./state.js";

/** The chart begins with so many milliseconds, and grows to all samples. */
const SPAN_MIN = 30_000;

/** @param {"calls" | "latency"} name @param {string} label @param {(value: number) => string} format @param {number} span */
function plot(name, label, format, span) {
  const most = Math.max(1, ...samples.map((it) => it[name] ?? 0));
  const top = [1, 2, 5, 10].map((it) => it * 10 ** Math.floor(Math.log10(most))).find((it) => it >= most) ?? most;
  const x = (/** @type {number} */ time) => 100 - (((samples.at(-1)?.time ?? 0) - time) / span) * 100;
  const line = samples.map((it, at) =>
    (it[name] === null ? "" : `${at && samples[at - 1][name] !== null ? "L" : "M"}${x(it.time)} ${100 - (it[name] / top) * 100}h0`));
  const elections = samples.filter((it) => it.elections > 0).map((it) =>
    svg("path", { class: "election", d: `M${x(it.time)} 0V100` }, svg("title", {}, `New leaders at ${new Date(it.time).toLocaleTimeString()}: ${it.elections}`)));
  return html("div", { class: `plot ${name}` },
    row(html("strong", {}, format(samples.at(-1)?.[name] ?? NaN)), label, note(format(top))),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
      svg("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }), svg("path", { d: line.join("") }), elections));
}

export function chart() {
  const span = Math.max(SPAN_MIN, (samples.at(-1)?.time ?? 0) - (samples[0]?.time ?? 0));
  return [
    plot("calls", "calls a second", (it) => count(it || 0), span),
    plot("latency", "mean time to commit", duration, span),
    html("div", { class: "axis" }, note(`${duration(span)} ago`), legend({ election: "warn" }), note("now")),
  ];
}
