// The form of a command or a query, from the node's description of its types.

/** @import { Sent } from "./calls.js" */
/** @import { Child } from "./dom.js" */
/** @import { Actor, Interface, OpenApi, Operation, Place, Schema } from "./answers" */
import { request, sleep } from "./api.js";
import { answerList, isInFlight, lastSent, sendCommand } from "./calls.js";
import { askToConfirm } from "./dialog.js";
import { html } from "./dom.js";
import { struct } from "./fields.js";
import { badge, card, failure, note, quoted, row, time } from "./parts.js";
import { RUN_ORDERS, jsonBlock, refusalIn, replyBlock } from "./replies.js";
import { may } from "./state.js";

/** Groups keep idempotency keys for a day by default. This leaves room for shorter settings. */
const REPEATABLE_FOR = 3_600_000;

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
 * Returns the key that the view's URL names, or `null` for an actor without keys. An empty field means no
 * key, so the empty key is chosen only by its link in the list.
 * @param {Actor} actor
 * @param {Place} place
 */
export function chosenKey(actor, place) {
  const key = place.parameters.get("key");
  if (actor.keyed && key === null) {
    throw new Error("Enter the key to call, or choose one from the list.");
  }
  return actor.keyed ? key : null;
}

/**
 * Waits until a run has answered a question. It pauses, since a browser has few connections.
 * @param {string[]} path
 */
async function awaitAnswer(path) {
  while (true) {
    const body = await request(path, { query: { wait: "1s" } });
    if ("answer" in body) return jsonBlock(body.answer);
    await sleep(2000);
  }
}

/** @typedef {{actor: Actor, key: string, name: string, body: string}} Command */

/** @param {Command} command */
const pathOf = ({ actor, key, name }) => callPath(actor, key, "commands", name);

/**
 * Sends a command, and returns what to show of it.
 * @param {Command} command
 * @param {Sent | null} repeated
 * @returns {Promise<Child | Child[]>}
 */
async function commandResult(command, repeated) {
  const { actor, key, body } = command;
  let reply;
  try {
    reply = await sendCommand(
      pathOf(command),
      body,
      repeated,
      (reply) => refusalIn(reply, actor.workflow) !== null,
    );
  } catch (error) {
    const isUnknown = lastSent(pathOf(command), body)?.isApplied === false;
    const advice = "It may have taken effect. Send it again unchanged to learn its result.";
    return [failure(error), isUnknown && note(advice)];
  }
  const question = actor.workflow ? reply.Ok?.asked : undefined;
  if (question === undefined) return replyBlock(reply, actor.workflow);
  return awaitAnswer(callPath(actor, key, "answers", JSON.stringify(question)));
}

/**
 * Sends a command at once, or after a question if it is an order to a run or may be a repeat by mistake.
 * @param {Command} command
 * @param {(repeated: Sent | null) => unknown} send
 */
function sendIfMeant(command, send) {
  const { actor, key, name, body } = command;
  const sendAsNew = async () => void send(null);
  const earlier = lastSent(pathOf(command), body);
  if (actor.workflow && Object.hasOwn(RUN_ORDERS, name)) {
    const [label, effect] = RUN_ORDERS[name];
    const warning = JSON.parse(body).force
      ? " With force, an operation may take effect twice."
      : "";
    return askToConfirm(label, `The run ${quoted(key)} ${effect}${warning}`, sendAsNew);
  }
  if (earlier === null || isInFlight(pathOf(command), body)) return sendAsNew();

  const same = `The same ${name}${actor.keyed ? ` for ${quoted(key)}` : ""}`;
  if (earlier.isApplied) {
    const text = `${same} was applied at ${time(earlier.time)}. This applies it once more.`;
    return askToConfirm("Send again", text, sendAsNew);
  }
  const mayBeForgotten =
    actor.protocol === "eventual" || Date.now() - earlier.time > REPEATABLE_FOR;
  const promise = mayBeForgotten
    ? "A node may not know that call, and then applies it again. Check the state first."
    : "Finishing it applies it at most once, and shows its result.";
  const text = `${same} was sent at ${time(earlier.time)}, and may have taken effect. ${promise}`;
  const finish = async () => void send(earlier);
  return askToConfirm("Finish that call", text, finish, {
    otherChoice: ["Send as a new call", sendAsNew],
  });
}

/**
 * Returns a form that calls an operation, or only its signature if the user may not call it, or nothing if
 * nobody can.
 * @param {Actor} actor
 * @param {Place} place
 * @param {Kind} kind
 * @param {Operation} operation
 */
export function form(actor, place, kind, operation) {
  const { name } = operation;
  const isCommand = kind === "commands";
  const title = html("h2", {}, html("code", {}, name));
  const commandBadge = badge(actor.tables.length > 0 ? "procedure" : "command", "accent");
  const head = [
    row(title, isCommand ? commandBadge : badge("query")),
    operation.doc && note(operation.doc),
  ];
  if (!may(operation.role)) {
    const signature = operation.arguments.map(({ name, type }) => `${name}: ${type}`).join(", ");
    return card(
      null,
      head,
      html("code", {}, signature),
      note(`It needs the role ${operation.role}.`),
    );
  }
  const fields = argumentFields(actor, kind, operation);
  // A workflow may declare no signals, or no questions.
  if (fields.isImpossible) return "";
  const answers = answerList(place.signal, !isCommand);

  const call = () => {
    const key = chosenKey(actor, place);
    const body = fields.read();
    const details = body === "{}" ? "" : body;
    if (!isCommand) {
      const query = asQuery(fields.entries());
      const reading = () => request(callPath(actor, key ?? "", kind, name), { query });
      answers.show(key, details, async () => replyBlock((await reading()).reply, false));
      return;
    }
    if (answers.isWaitingFor(key, details)) return;
    const command = { actor, key: key ?? "", name, body };
    sendIfMeant(command, (repeated) =>
      answers.show(key, details, () => commandResult(command, repeated)),
    );
  };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    try {
      call();
    } catch (error) {
      answers.refuse(error);
    }
  };
  const button = html("button", { class: isCommand && "primary" }, isCommand ? "Send" : "Read");
  const content = card(null, head, fields.element, button, answers.element);
  return html("form", { class: kind, "aria-label": name, onsubmit }, content);
}
