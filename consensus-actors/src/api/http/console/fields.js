// The fields of a form, from a JSON Schema. Values are texts of JSON, so large integers keep all
// digits.

/** @import { Schema } from "./answers" */
import { html, update } from "./dom.js";
import { clip, hasHiddenParts, note, quoted, row, textArea } from "./parts.js";

/** @typedef {{element: HTMLElement, read: () => string}} Field */
/** @typedef {{label: string, make: () => Field}} Alternative */

/**
 * @typedef {object} Context
 * @property {Record<string, Schema>} types the schemas that a `$ref` can name
 * @property {number} depth
 * @property {boolean} [isSample] whether fields begin with values
 */

/** Deeper values are entered as JSON, since a type may contain itself. */
const DEPTH_MAX = 10;

/**
 * Returns the kind of field that suits a schema.
 * @param {Schema} schema
 * @param {string} name
 * @param {Context} outer
 * @returns {Field}
 */
function field(schema, name, outer) {
  const context = { ...outer, depth: outer.depth + 1 };
  if (context.depth > DEPTH_MAX) return plain({}, name, context);
  if (schema.$ref) {
    const typeName = schema.$ref.split("/").at(-1) ?? "";
    return field(context.types[typeName] ?? {}, name, context);
  }

  const { anyOf, oneOf, items, prefixItems, properties, additionalProperties } = schema;
  if (anyOf) {
    return choice(name, [
      { label: "None", make: () => constant("null") },
      { label: "Some", make: () => field(anyOf[0], `${name} value`, context) },
    ]);
  }
  if (oneOf || schema.enum) {
    const alternatives = (oneOf ?? [schema]).flatMap((variant) => variants(variant, context));
    return requiredChoice(name, alternatives, context);
  }
  const isDuration = properties?.secs && properties.nanos && schema.required?.length === 2;
  if (isDuration && context.depth <= 2) return durationField(name, context);
  if (properties) return struct(schema, context);
  if (prefixItems) return tuple(prefixItems, name, context);
  if (items) return list(name, "[]", () => field(items, `${name} item`, context));
  if (additionalProperties) {
    return list(name, "{}", () => mapEntry(additionalProperties, name, context));
  }
  return schema.type === "null" ? constant("null") : plain(schema, name, context);
}

/**
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function durationField(name, context) {
  const element = html("input", {
    "aria-label": name,
    required: true,
    placeholder: "a time, such as 30s",
    value: context.isSample && "1s",
  });
  return { element, read: () => JSON.stringify(element.value) };
}

/**
 * @param {Schema[]} schemas
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function tuple(schemas, name, context) {
  const parts = schemas.map((schema, index) => field(schema, `${name} ${index + 1}`, context));
  return joined(parts, (texts) => `[${texts.join(",")}]`);
}

/**
 * @param {Schema} valueSchema
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function mapEntry(valueSchema, name, context) {
  const key = plain({ type: "string" }, `${name} key`, context);
  const value = field(valueSchema, `${name} value`, context);
  return joined([key, value], (texts) => texts.join(":"));
}

/**
 * @param {string} text
 * @returns {Field}
 */
const constant = (text) => ({ element: html("span"), read: () => text });

/**
 * Shows fields in a row, and reads them as one.
 * @param {Field[]} parts
 * @param {(values: string[]) => string} join
 * @returns {Field}
 */
const joined = (parts, join) => ({
  element: row(parts.map((part) => part.element)),
  read: () => join(parts.map((part) => part.read())),
});

/**
 * Returns variants of an enum. In JSON, one without data is its name, and one with data is an
 * object with its name as the only key.
 * @param {Schema} schema
 * @param {Context} context
 * @returns {Alternative[]}
 */
function variants(schema, context) {
  if (schema.enum) {
    return schema.enum.map((label) => ({ label, make: () => constant(JSON.stringify(label)) }));
  }
  return Object.entries(schema.properties ?? {}).map(([label, content]) => ({
    label,
    make: () =>
      joined([field(content, label, context)], ([text]) => `{${JSON.stringify(label)}:${text}}`),
  }));
}

/**
 * Says what to enter for a number, or for a value of an unknown type.
 * @param {Schema} schema
 */
function expectedInput({ type, minimum }) {
  if (type === "integer") return minimum === 0 ? "a whole number from 0" : "a whole number";
  return type ? "a number" : "JSON";
}

/**
 * Returns a single control: for a boolean, a string, a number, or any JSON.
 * @param {Schema} schema
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function plain({ type, minimum }, name, context) {
  const { isSample } = context;
  if (type === "boolean") {
    const no = { label: "No", make: () => constant("false") };
    const yes = { label: "Yes", make: () => constant("true") };
    return requiredChoice(name, [no, yes], context);
  }
  if (type === "string") return textField(name, context);
  const placeholder = expectedInput({ type, minimum });
  const element = html("input", {
    "aria-label": name,
    required: true,
    placeholder,
    value: isSample && "1",
  });
  const read = () => {
    // JSON allows no leading zeros.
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

/**
 * Returns a field for a string. It points out what a pasted text hides, such as a line break at its end.
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function textField(name, { isSample }) {
  const area = textArea({ "aria-label": name });
  area.value = isSample ? "demo" : "";
  const hint = note();
  area.oninput = () =>
    update(hint, hasHiddenParts(area.value) && `This is sent as ${clip(quoted(area.value), 200)}.`);
  return {
    element: html("div", { class: "field" }, area, hint),
    read: () => JSON.stringify(area.value),
  };
}

/**
 * Returns a menu in which nothing is chosen at first, so that no value is sent by oversight.
 * @param {string} name
 * @param {Alternative[]} alternatives
 * @param {Context} context
 * @returns {Field}
 */
function requiredChoice(name, alternatives, { isSample }) {
  if (isSample || alternatives.length === 1) return choice(name, alternatives);
  const read = () => {
    throw new Error(`Choose a value for ${name}.`);
  };
  return choice(name, [
    { label: "Choose…", make: () => ({ ...constant(""), read }) },
    ...alternatives,
  ]);
}

/**
 * Returns a menu, followed by the field of the chosen alternative.
 * @param {string} name
 * @param {Alternative[]} alternatives
 * @returns {Field}
 */
function choice(name, alternatives) {
  const options = alternatives.map(({ label }) => html("option", {}, label));
  const select = html("select", { "aria-label": name }, options);
  let chosen = alternatives[0].make();
  select.onchange = () => {
    const next = alternatives[select.selectedIndex].make();
    chosen.element.replaceWith(next.element);
    chosen = next;
  };
  return { element: row(select, chosen.element), read: () => chosen.read() };
}

/**
 * Returns a field to which the user adds the items of an array, or the entries of a map.
 * @param {string} name
 * @param {"[]" | "{}"} brackets
 * @param {() => Field} make
 * @returns {Field}
 */
function list(name, brackets, make) {
  /** @type {Set<Field>} */
  const items = new Set();
  const add = html("button", { type: "button" }, `Add to ${name}`);
  add.onclick = () => {
    const item = make();
    const remove = html("button", { type: "button" }, "Remove");
    items.add(item);
    add.before(row(item.element, remove));
    remove.onclick = () => {
      items.delete(item);
      remove.parentElement?.remove();
      add.focus();
    };
  };
  const read = () => {
    const texts = [...items].map((item) => item.read());
    return brackets[0] + texts.join(",") + brackets[1];
  };
  return { element: html("div", { class: "fields" }, add), read };
}

/**
 * Returns a field for a property with a default. It reads as an empty text unless it is set.
 * @param {Schema} schema
 * @param {string} name
 * @param {Context} context
 * @returns {Field}
 */
function withDefault(schema, name, context) {
  return choice(name, [
    { label: "Default", make: () => constant("") },
    { label: "Set", make: () => field(schema, `${name} value`, context) },
  ]);
}

/**
 * Returns a labelled field for each property of an object.
 * @param {Schema} schema
 * @param {Context} context
 * @param {{name: string, type: string}[]} declared the order and the Rust types, if known
 * @returns {Field & {entries: () => string[][], isImpossible: boolean}}
 */
export function struct(
  { properties = {}, required = [], minProperties = 0 },
  context,
  declared = [],
) {
  /** @param {string} name */
  const position = (name) => declared.findIndex((argument) => argument.name === name);
  const names = Object.keys(properties).sort((a, b) => position(a) - position(b));
  const parts = names.map((name) => {
    const schema = properties[name];
    const hasDefault = !required.includes(name) && (!schema.anyOf || minProperties > 0);
    const part = hasDefault ? withDefault(schema, name, context) : field(schema, name, context);
    return { name, ...part };
  });
  const rows = parts.map(({ name, element }) => {
    const rustType = html("code", {}, declared[position(name)]?.type);
    return html("div", { class: "field" }, html("span", {}, name, " ", rustType), element);
  });

  const entries = () =>
    parts.map((part) => [part.name, part.read()]).filter(([, text]) => text !== "");
  const read = () => {
    const members = entries().map(([name, text]) => `${JSON.stringify(name)}:${text}`);
    return `{${members.join(",")}}`;
  };
  return {
    element: html("div", { class: "fields" }, rows),
    entries,
    read,
    isImpossible: names.length < minProperties,
  };
}
