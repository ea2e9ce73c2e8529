// The form of a command or a query, from the node's description of its types.

/** @import { Actor, Interface, OpenApi, Operation, Schema } from "./answers" */
import { Problem, refresh, request } from "./api.js";
import { html, update } from "./dom.js";
import { struct } from "./fields.js";
import { badge, card, clip, failure, note, row } from "./parts.js";
import { may } from "./state.js";

/** @typedef {"commands" | "queries"} Kind */

/** @type {OpenApi} */
let api = { components: { schemas: {} }, paths: {} };

/** @param {Actor} actor @param {string} key @param {...string} rest */
export const callPath = (actor, key, ...rest) => ["v1", "groups", actor.name, ...(actor.keyed ? ["keys", key] : []), ...rest];

/** @param {Actor} actor @param {Kind} kind @param {Operation} operation */
const routeOf = (actor, kind, operation) => api.paths[`/${callPath(actor, "{key}", kind, encodeURIComponent(operation.name)).join("/")}`];

/** Returns the operations of an actor, and loads their types. @param {Actor} actor */
export async function describe(actor) {
  /** @type {Interface} */
  const found = await request(["v1", "groups", actor.name]);
  const isKnown = (/** @type {Kind} */ kind) => found[kind].every((it) => routeOf(actor, kind, it));
  if (!isKnown("commands") || !isKnown("queries")) api = await request(["openapi.json"]);
  return found;
}

/** @param {Actor} actor @param {Kind} kind @param {Operation} operation @param {boolean} [isSample] */
function argumentFields(actor, kind, operation, isSample) {
  const route = routeOf(actor, kind, operation);
  const inUrl = route?.get?.parameters.filter((it) => it.in === "query") ?? [];
  /** @type {Schema} */
  const schema = route?.post?.requestBody.content["application/json"].schema ?? {
    properties: Object.fromEntries(inUrl.map((it) => [it.name, it.schema.contentSchema ?? it.schema])),
    required: inUrl.filter((it) => it.required).map((it) => it.name),
  };
  return struct(schema, { types: api.components.schemas, depth: 0, isSample }, operation.arguments);
}

/** @param {Actor} actor @param {Operation} command */
export const sampleArguments = (actor, command) => argumentFields(actor, "commands", command, true).read();

/** @param {Actor} actor @param {() => string} key @param {Kind} kind @param {Operation} operation */
export function form(actor, key, kind, operation) {
  const isCommand = kind === "commands";
  const head = [row(html("h2", {}, html("code", {}, operation.name)), isCommand ? badge("command", "accent") : badge("query")), operation.doc && note(operation.doc)];
  if (isCommand && !may("write")) return card(null, head, html("code", {}, operation.arguments.map((it) => `${it.name}: ${it.type}`).join(", ")));
  const [fields, output] = [argumentFields(actor, kind, operation), html("output")];
  // A command with an unknown outcome keeps its idempotency key, so a second click cannot apply it twice.
  let [unanswered, idempotencyKey, isBusy] = ["", "", false];
  const send = () => {
    const [path, body] = [callPath(actor, key(), kind, operation.name), fields.read()];
    if (!isCommand) return request(path, { query: Object.fromEntries(fields.entries().map(([name, it]) => [name, it[0] === '"' ? JSON.parse(it) : it])) });
    if (unanswered !== path + body) [unanswered, idempotencyKey] = [path + body, crypto.getRandomValues(new BigUint64Array(2)).join("-")];
    return request(path, { method: "POST", body, headers: { "Idempotency-Key": idempotencyKey } });
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = true;
    update(output, note("Waiting…"));
    try {
      update(output, html("pre", {}, clip(JSON.stringify((await send()).reply, null, 2), 100_000)));
      unanswered = "";
      if (isCommand) refresh();
    } catch (error) {
      const isUnknown = isCommand && error instanceof Problem && error.outcome === "unknown";
      update(output, failure(error), isUnknown && note("Send it again unchanged to learn its result. It is applied at most once."));
    }
    isBusy = false;
  };
  return html("form", { class: kind, "aria-label": operation.name, onsubmit },
    card(null, head, fields.element, html("button", { class: isCommand && "primary" }, isCommand ? "Send" : "Read"), output));
}
