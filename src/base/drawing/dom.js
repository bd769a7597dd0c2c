'use strict';
/* exported h, byId, update */

/** @typedef {Node | string | null | undefined | false} Leaf */
/** @typedef {string | number | boolean | null | undefined | ((event: Event) => unknown)} Attribute */

const SVG_TAGS = ['svg', 'g', 'path', 'line', 'circle', 'rect', 'text'];

/**
 * An element with attributes, listeners and children. A string stays text.
 * @param {string} tag
 * @param {Record<string, Attribute>} [attributes]
 * @param {...(Leaf | (Leaf | Leaf[])[])} children
 * @returns {Element}
 */
function h(tag, attributes = {}, ...children) {
  const element = SVG_TAGS.includes(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, '');
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  const leaves = /** @type {Leaf[]} */ (/** @type {unknown[]} */ (children).flat(Infinity));
  element.append(...leaves.filter((child) => child != null && child !== false));
  return element;
}

/**
 * The element with this id, which the page must have.
 * @param {string} id
 */
function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no '${id}'`);
  return element;
}

/**
 * Replaces the children of an element only if they differ, so that a selection, an animation and a click go on.
 * @param {string} id
 * @param {...(Leaf | (Leaf | Leaf[])[])} children
 * @returns {boolean} True if they differed.
 */
function update(id, ...children) {
  const next = h('div', {}, ...children);
  if (next.innerHTML === byId(id).innerHTML) return false;
  byId(id).replaceChildren(...next.childNodes);
  return true;
}
