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

/**
 * @param {Actor} actor
 * @param {string} key
 * @param {...string} rest
 */
export const callPath = (actor, key, ...rest) => [
  "v1",
  "groups",
  actor.name,
  ...(actor.keyed ? ["keys", key] : []),
  ...rest,
];

/**
 * @param {Actor} actor
 * @param {Kind} kind
 * @param {Operation} operation
 */
function routeOf(actor, kind, operation) {
  const path = callPath(actor, "{key}", kind, encodeURIComponent(operation.name));
  return api.paths[`/${path.join("/")}`];
}

/**
 * Returns the operations of an actor, and loads their types.
 * @param {Actor} actor
 */
export async function describe(actor) {
  /** @type {Interface} */
  const operations = await request(["v1", "groups", actor.name]);
  /** @param {Kind} kind */
  const isKnown = (kind) => operations[kind].every((operation) => routeOf(actor, kind, operation));
  if (!isKnown("commands") || !isKnown("queries")) api = await request(["openapi.json"]);
  return operations;
}

/**
 * @param {Actor} actor
 * @param {Kind} kind
 * @param {Operation} operation
 * @param {boolean} [isSample]
 */
function argumentFields(actor, kind, operation, isSample) {
  const route = routeOf(actor, kind, operation);
  // A command has its arguments in the body, and a query has them in the URL.
  const inUrl = route?.get?.parameters.filter((parameter) => parameter.in === "query") ?? [];
  /** @type {Schema} */
  const schema = route?.post?.requestBody.content["application/json"].schema ?? {
    properties: Object.fromEntries(
      inUrl.map(({ name, schema }) => [name, schema.contentSchema ?? schema]),
    ),
    required: inUrl.filter(({ required }) => required).map(({ name }) => name),
  };
  return struct(schema, { types: api.components.schemas, depth: 0, isSample }, operation.arguments);
}

/**
 * @param {Actor} actor
 * @param {Operation} command
 */
export const sampleArguments = (actor, command) =>
  argumentFields(actor, "commands", command, true).read();

/**
 * Turns arguments into the parameters of a URL, in which strings have no quotes.
 * @param {string[][]} entries the name and the JSON of each argument
 */
function asQuery(entries) {
  return Object.fromEntries(
    entries.map(([name, text]) => [name, text.startsWith('"') ? JSON.parse(text) : text]),
  );
}

/**
 * Returns a form that calls an operation, or only its signature if the user may not call it.
 * @param {Actor} actor
 * @param {() => string} key
 * @param {Kind} kind
 * @param {Operation} operation
 */
export function form(actor, key, kind, operation) {
  const isCommand = kind === "commands";
  const title = html("h2", {}, html("code", {}, operation.name));
  const kindBadge = isCommand ? badge("command", "accent") : badge("query");
  const head = [row(title, kindBadge), operation.doc && note(operation.doc)];
  if (isCommand && !may("write")) {
    const signature = operation.arguments.map(({ name, type }) => `${name}: ${type}`).join(", ");
    return card(null, head, html("code", {}, signature));
  }
  const fields = argumentFields(actor, kind, operation);
  const output = html("output");
  // A command with an unknown outcome keeps its idempotency key, so a second click cannot apply it
  // twice.
  /** @type {{call: string, idempotencyKey: string} | null} */
  let unanswered = null;
  const send = () => {
    const path = callPath(actor, key(), kind, operation.name);
    if (!isCommand) return request(path, { query: asQuery(fields.entries()) });
    const body = fields.read();
    const call = path.join() + body;
    if (unanswered?.call !== call) {
      const idempotencyKey = crypto.getRandomValues(new BigUint64Array(2)).join("-");
      unanswered = { call, idempotencyKey };
    }
    const headers = { "Idempotency-Key": unanswered.idempotencyKey };
    return request(path, { method: "POST", body, headers });
  };

  let isBusy = false;
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (isBusy) return;
    isBusy = true;
    update(output, note("Waiting…"));
    try {
      const { reply } = await send();
      update(output, html("pre", {}, clip(JSON.stringify(reply, null, 2), 100_000)));
      unanswered = null;
      if (isCommand) refresh();
    } catch (error) {
      const isUnknown = isCommand && error instanceof Problem && error.outcome === "unknown";
      update(
        output,
        failure(error),
        isUnknown &&
          note("Send it again unchanged to learn its result. It is applied at most once."),
      );
    }
    isBusy = false;
  };
  const button = html("button", { class: isCommand && "primary" }, isCommand ? "Send" : "Read");
  const content = card(null, head, fields.element, button, output);
  return html("form", { class: kind, "aria-label": operation.name, onsubmit }, content);
}
