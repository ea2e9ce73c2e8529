// The fields of a form, from a JSON Schema. Values are texts of JSON, so large integers keep all digits.

/** @import { Schema } from "./answers" */
import { html } from "./dom.js";
import { row } from "./parts.js";

/** @typedef {{element: HTMLElement, read: () => string}} Field */
/** @typedef {{types: Record<string, Schema>, depth: number, isSample?: boolean}} Context With `isSample`, fields begin with values. */

/** Deeper values are entered as JSON, since a type may contain itself. */
const DEPTH_MAX = 10;

/** @param {Schema} schema @param {string} name @param {Context} outer @returns {Field} */
export function field(schema, name, outer) {
  const context = { ...outer, depth: outer.depth + 1 };
  if (context.depth > DEPTH_MAX) return plain({}, name, context);
  if (schema.$ref) return field(context.types[schema.$ref.split("/").at(-1) ?? ""] ?? {}, name, context);
  const { anyOf, oneOf, items, prefixItems, properties, additionalProperties } = schema;
  if (anyOf) return choice(name, [["None", () => constant("null")], ["Some", () => field(anyOf[0], `${name} value`, context)]]);
  if (oneOf || schema.enum) return choice(name, (oneOf ?? [schema]).flatMap((it) => variants(it, context)));
  if (properties?.secs && properties.nanos && schema.required?.length === 2 && context.depth <= 2) {
    const element = html("input", { "aria-label": name, required: true, placeholder: "a time, such as 30s", value: context.isSample && "1s" });
    return { element, read: () => JSON.stringify(element.value) };
  }
  if (properties) return struct(schema, context);
  if (prefixItems) return joined(prefixItems.map((it, at) => field(it, `${name} ${at + 1}`, context)), (all) => `[${all}]`);
  if (items) return list(name, "[]", () => field(items, `${name} item`, context));
  if (additionalProperties) {
    const entry = () => [plain({ type: "string" }, `${name} key`, context), field(additionalProperties, `${name} value`, context)];
    return list(name, "{}", () => joined(entry(), (all) => all.join(":")));
  }
  return schema.type === "null" ? constant("null") : plain(schema, name, context);
}

/** @param {string} text @returns {Field} */
const constant = (text) => ({ element: html("span"), read: () => text });

/** @param {Field[]} parts @param {(values: string[]) => string} join @returns {Field} */
const joined = (parts, join) => ({ element: row(parts.map((it) => it.element)), read: () => join(parts.map((it) => it.read())) });

/** @param {Schema} schema @param {Context} context @returns {[string, () => Field][]} */
function variants(schema, context) {
  if (schema.enum) return schema.enum.map((it) => [it, () => constant(JSON.stringify(it))]);
  return Object.entries(schema.properties ?? {}).map(([name, it]) => [name, () => joined([field(it, name, context)], (all) => `{${JSON.stringify(name)}:${all}}`)]);
}

/** @param {Schema} schema @param {string} name @param {Context} context @returns {Field} */
function plain({ type, minimum }, name, { isSample }) {
  if (type === "boolean") {
    const element = html("input", { type: "checkbox", "aria-label": name });
    return { element, read: () => String(element.checked) };
  }
  if (type === "string") {
    const element = html("textarea", { rows: 1, "aria-label": name }, isSample && "demo");
    return { element, read: () => JSON.stringify(element.value) };
  }
  const placeholder = type === "integer" ? `a whole number${minimum === 0 ? " from 0" : ""}` : type ? "a number" : "JSON";
  const element = html("input", { "aria-label": name, required: true, placeholder, value: isSample && "1" });
  const read = () => {
    const text = element.value.trim().replace(/^(-?)0+(?=\d)/, "$1");
    try {
      JSON.parse(text);
    } catch {
      throw new Error(`${name} must be ${placeholder}`);
    }
    return text;
  };
  return { element, read };
}

/** @param {string} name @param {[string, () => Field][]} options @returns {Field} */
function choice(name, options) {
  const select = html("select", { "aria-label": name }, options.map(([label]) => html("option", {}, label)));
  let chosen = options[0][1]();
  select.onchange = () => chosen.element.replaceWith((chosen = options[select.selectedIndex][1]()).element);
  return { element: row(select, chosen.element), read: () => chosen.read() };
}

/** @param {string} name @param {string} brackets @param {() => Field} make @returns {Field} */
function list(name, brackets, make) {
  /** @type {Set<Field>} */
  const items = new Set();
  const add = html("button", { type: "button" }, `Add to ${name}`);
  add.onclick = () => {
    const [item, remove] = [make(), html("button", { type: "button" }, "Remove")];
    items.add(item);
    add.before(row(item.element, remove));
    remove.onclick = () => {
      items.delete(item);
      remove.parentElement?.remove();
      add.focus();
    };
  };
  return { element: html("div", { class: "fields" }, add), read: () => brackets[0] + [...items].map((it) => it.read()) + brackets[1] };
}

/**
 * @param {Schema} schema @param {Context} context @param {{name: string, type: string}[]} declared the order and the Rust types, if known
 * @returns {Field & {entries: () => string[][]}}
 */
export function struct({ properties = {}, required = [] }, context, declared = []) {
  const place = (/** @type {string} */ name) => declared.findIndex((it) => it.name === name);
  const parts = Object.entries(properties).sort(([a], [b]) => place(a) - place(b)).map(([name, schema]) => {
    if (required.includes(name) || schema.anyOf) return { name, ...field(schema, name, context) };
    return { name, ...choice(name, [["Default", () => constant("")], ["Set", () => field(schema, `${name} value`, context)]]) };
  });
  const entries = () => parts.map((it) => [it.name, it.read()]).filter(([, value]) => value);
  const element = html("div", { class: "fields" }, parts.map((it) =>
    html("div", { class: "field" }, html("span", {}, it.name, " ", html("code", {}, declared[place(it.name)]?.type)), it.element)));
  return { element, entries, read: () => `{${entries().map(([name, value]) => `${JSON.stringify(name)}:${value}`)}}` };
}
