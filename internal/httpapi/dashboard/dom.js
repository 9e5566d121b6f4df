// Helpers for elements and texts. The page joins all scripts into one, and this is the first.
"use strict";

const SVG = "http://www.w3.org/2000/svg";

/** @param {string} id */
const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * el creates an element. Data from the cluster is only ever inserted as text.
 * @param {string} name
 * @param {Record<string, string>} [attrs]
 * @param {(Node | string)[]} children
 */
function el(name, attrs = {}, ...children) {
  const isSVG = name === "svg" || name === "rect";
  const node = isSVG ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attrs)) node.setAttribute(key, value);
  node.append(...children);
  return node;
}

/** @type {(node: Element, text: string) => void} */
function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

/**
 * setAttr sets an attribute, or removes it if the value is null.
 * @type {(node: Element, name: string, value: string | null) => void}
 */
function setAttr(node, name, value) {
  if (value === null) node.removeAttribute(name);
  else node.setAttribute(name, value);
}

/**
 * setChildren gives parent a child for each item. A child stays as long as its key does, and
 * with it the focus, the selection and what the user has opened.
 * @template T
 * @param {Element} parent
 * @param {T[]} items
 * @param {(item: T) => string} keyOf
 * @param {(item: T) => Element} create
 */
function setChildren(parent, items, keyOf, create) {
  const keys = items.map(keyOf);
  const old = new Map([...parent.children].map((child) => [child.getAttribute("data-key") ?? "", child]));
  for (const [key, child] of old) if (!keys.includes(key)) child.remove();
  const children = items.map((item, i) => {
    const child = old.get(keys[i]) ?? create(item);
    child.setAttribute("data-key", keys[i]);
    if (parent.children[i] !== child) parent.insertBefore(child, parent.children[i] ?? null);
    return /** @type {HTMLElement} */ (child);
  });
  while (parent.children.length > items.length) parent.lastElementChild?.remove();
  return children;
}

/**
 * withCode shows what is between backquotes as code.
 * @param {string} text
 */
const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? el("code", {}, part) : part));

/** @param {number} n */
const number = (n) => Number(n || 0).toLocaleString("en-US");

/** @param {number} ms */
function duration(ms) {
  if (ms < 1) return "<1 ms";
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60e3) return `${(ms / 1000).toFixed(ms < 10e3 ? 1 : 0)} s`;
  if (ms < 3600e3) return `${Math.floor(ms / 60e3)} min`;
  if (ms < 86400e3) return `${Math.floor(ms / 3600e3)} h ${Math.floor((ms % 3600e3) / 60e3)} min`;
  return `${Math.floor(ms / 86400e3)} d`;
}

/** @type {(at: string | number, fractionalSecondDigits?: 3) => string} */
function clock(at, fractionalSecondDigits) {
  const two = "2-digit";
  return new Date(at).toLocaleTimeString("en-GB", { hour: two, minute: two, second: two, fractionalSecondDigits });
}

/**
 * words turns "ElectionWon" into "Election won".
 * @param {string} name
 */
function words(name) {
  const text = name.replace(/([a-z0-9])([A-Z])/g, "$1 $2").toLowerCase();
  return text.charAt(0).toUpperCase() + text.slice(1);
}
