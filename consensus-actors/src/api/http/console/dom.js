// Builds and updates elements. A string always becomes a text node, so users' text stays text.

/** @typedef {Node | string | number | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => unknown)>} Attributes */

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {(Child | Child[])[]} children @returns {E} */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of children.flat()) if (child || child === 0) element.append(typeof child === "number" ? String(child) : child);
  return element;
}

/** @template {keyof HTMLElementTagNameMap} K @param {K} tag @param {Attributes} attributes @param {...(Child | Child[])} children */
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** @param {string} tag @param {Attributes} attributes @param {...(Child | Child[])} children */
export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * Gives an element new children. Those that fit are kept, and with them focus, selection and scroll position.
 * @param {Element} element @param {...(Child | Child[])} children
 */
export function update(element, ...children) {
  copyChildren(element, html("div", {}, ...children));
}

/** @param {Element} to @param {Element} from */
function copyChildren(to, from) {
  const [old, wanted] = [[...to.childNodes], [...from.childNodes]];
  old.slice(wanted.length).forEach((it) => it.remove());
  wanted.forEach((next, at) => {
    const kept = old[at];
    if (!kept) to.append(next);
    else if (kept.nodeName !== next.nodeName) kept.replaceWith(next);
    else if (kept instanceof Element && next instanceof Element) {
      for (const name of kept.getAttributeNames()) if (!next.hasAttribute(name)) kept.removeAttribute(name);
      for (const { name, value } of next.attributes) if (kept.getAttribute(name) !== value) kept.setAttribute(name, value);
      for (const handler of ["onclick", "onkeydown"]) Reflect.set(kept, handler, Reflect.get(next, handler));
      copyChildren(kept, next);
    } else if (kept.nodeValue !== next.nodeValue) kept.nodeValue = next.nodeValue;
  });
}
