// Builds elements, and brings the page in line with them. Text always stays text.

/** @import { Child } from "./types.js" */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>} Attributes */

const HANDLERS = /** @type {const} */ (["onclick", "onsubmit", "oninput", "onchange"]);

/**
 * @param {Element} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Reflect.set(element, name, value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  for (const child of children) {
    if (Array.isArray(child)) fill(element, {}, child);
    else if (child instanceof Node) element.append(child);
    else if (child !== false && child != null) element.append(String(child));
  }
  return element;
}

/**
 * Makes an element of HTML. Classes follow the tag after dots, as in `p.empty`.
 * @type {(tag: string, attributes?: Attributes, ...children: Child[]) => Element}
 */
export function h(tag, attributes = {}, ...children) {
  const [name = "", ...classes] = tag.split(".").filter(Boolean);
  return fill(document.createElement(name), { class: classes.join(" ") || null, ...attributes }, children);
}

/** @type {(tag: string, attributes?: Attributes, ...children: Child[]) => Element} */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Gives an element these children. Those that stay keep their focus, selection, scrolling and input.
 * @param {Element} parent
 * @param {Child} children
 */
export function patch(parent, children) {
  const focused = document.activeElement;
  const places = [focused, focused?.closest("[tabindex='-1']"), parent];
  patchChildren(parent, h("div", {}, children));

  // The browser drops the focus of an element that is removed, and so a keyboard loses its place.
  if (document.activeElement === focused) return;
  const nearest = places.find((place) => place?.isConnected);
  if (nearest instanceof HTMLElement) nearest.focus({ preventScroll: true });
}

/**
 * @param {Node} node
 * @returns {string} What a node must share with the one that it becomes.
 */
function identity(node) {
  return node instanceof Element ? `${node.tagName} ${node.getAttribute("data-key") ?? ""}` : "";
}

/** @type {(parent: Element, model: Element) => void} */
function patchChildren(parent, model) {
  const wanted = [...model.childNodes];
  /** @type {Map<string, ChildNode[]>} */
  const spare = new Map();
  for (const node of parent.childNodes) {
    const same = spare.get(identity(node)) ?? [];
    spare.set(identity(node), same);
    same.push(node);
  }
  const kept = wanted.map((node) => spare.get(identity(node))?.shift());
  for (const node of [...spare.values()].flat()) node.remove();
  let next = parent.firstChild;
  wanted.forEach((node, at) => {
    const old = kept[at];
    if (old instanceof Element && node instanceof Element) patchElement(old, node);
    else if (old && old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    if (old === next) next = old.nextSibling;
    else parent.insertBefore(old ?? node, next);
  });
}

/** @type {(element: Element, model: Element) => void} */
function patchElement(element, model) {
  for (const name of element.getAttributeNames()) {
    if (!model.hasAttribute(name)) element.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  }
  // After a click, a box no longer follows its attribute.
  if (element instanceof HTMLInputElement) element.checked = model.hasAttribute("checked");
  for (const name of HANDLERS) Reflect.set(element, name, Reflect.get(model, name));
  patchChildren(element, model);
}

/** Asks for the page to be drawn with what is known. */
export function redraw() {
  dispatchEvent(new Event("redraw"));
}

/** Asks for a look at the cluster now. */
export function reload() {
  dispatchEvent(new Event("reload"));
}

/**
 * Makes the handler of a form from a function of its fields.
 * @param {(field: (name: string) => string) => unknown} submit
 * @returns {(event: Event) => void}
 */
export function submitted(submit) {
  return (event) => {
    event.preventDefault();
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    submit((name) => {
      const value = fields.get(name);
      return typeof value === "string" ? value : "";
    });
  };
}

/** @param {Event} event */
export function valueOf(event) {
  return /** @type {HTMLInputElement} */ (event.target).value;
}
