// Builds and updates elements. A string always becomes a text node, so users' text stays text.

/** @typedef {Node | string | number | false | null | undefined} Child */
/** @typedef {(event: any) => unknown} Listener */
/** @typedef {Record<string, string | number | boolean | undefined | Listener>} Attributes */

/**
 * Sets attributes and listeners, and appends children. Those that are `false` or missing are left
 * out, so that callers can write `condition && child`.
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 * @returns {E}
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      Object.assign(element, { [name]: value });
    } else if (value !== false && value !== undefined) {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  for (const child of children.flat()) {
    if (!child && child !== 0) continue;
    element.append(typeof child === "number" ? String(child) : child);
  }
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes} attributes
 * @param {...(Child | Child[])} children
 */
export const html = (tag, attributes = {}, ...children) =>
  fill(document.createElement(tag), attributes, children);

/**
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {...(Child | Child[])} children
 */
export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * Says which thing an element stands for, such as the timer in a row. `update` never reuses it for
 * another thing.
 * @template {Element} E
 * @param {string} identity
 * @param {E} element
 * @returns {E}
 */
export function identified(identity, element) {
  element.setAttribute("data-identity", identity);
  return element;
}

/**
 * Gives an element new children. Those that fit are kept, and with them focus, selection and scroll
 * position.
 * @param {Element} element
 * @param {...(Child | Child[])} children
 */
export function update(element, ...children) {
  copyChildren(element, html("div", {}, ...children));
}

/**
 * A node is reused only for one of the same kind. A link stands for its target.
 * @param {Node} node
 * @returns {string}
 */
function kindOf(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const identity = node.getAttribute("data-identity") ?? node.getAttribute("href") ?? "";
  return `${node.nodeName} ${identity}`;
}

/**
 * Makes the children of `to` equal to those of `from`, and reuses as many as it can.
 * @param {Element} to
 * @param {Element} from
 */
function copyChildren(to, from) {
  /**
   * The old children that have not been reused, by kind.
   * @type {Map<string, ChildNode[]>}
   */
  const unused = new Map();
  for (const child of to.childNodes) {
    const sameKind = unused.get(kindOf(child)) ?? [];
    sameKind.push(child);
    unused.set(kindOf(child), sameKind);
  }
  const children = [...from.childNodes].map((wanted) => {
    const kept = unused.get(kindOf(wanted))?.shift();
    if (kept) copyNode(kept, wanted);
    return kept ?? wanted;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  // A node that is moved loses the focus, so those that are in order stay where they are.
  let position = to.firstChild;
  for (const child of children) {
    if (child === position) position = child.nextSibling;
    else to.insertBefore(child, position);
  }
}

/**
 * @param {Node} to
 * @param {Node} from
 */
function copyNode(to, from) {
  if (to.nodeValue !== from.nodeValue) to.nodeValue = from.nodeValue;
  if (!(to instanceof Element && from instanceof Element)) return;
  for (const name of to.getAttributeNames()) if (!from.hasAttribute(name)) to.removeAttribute(name);
  for (const { name, value } of from.attributes) {
    if (to.getAttribute(name) !== value) to.setAttribute(name, value);
  }
  for (const handler of ["onclick", "onkeydown"]) {
    Reflect.set(to, handler, Reflect.get(from, handler));
  }
  copyChildren(to, from);
}
