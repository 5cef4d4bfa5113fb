// Keeps the latest pages of the browser's history, so that Back returns to a page as it was left.

/** @import { Page } from "./types.js" */
import { redraw } from "./dom.js";

/** A page can hold large values. */
const VISITS_MAX = 10;

/** @typedef {{ page: Page, scrolled: number }} Visit */

/** @type {Map<unknown, Visit>} By the state of their entries in the history, the oldest first. */
const visits = new Map();
/** @type {Visit | undefined} */
let current;

// The browser would scroll before the page is drawn.
history.scrollRestoration = "manual";

/**
 * Leaves the shown page, and returns the visit of the history's current entry.
 * @param {() => Page} make Makes the page of a new one.
 */
export function visit(make) {
  if (current) current.scrolled = scrollY;
  current = visits.get(history.state);
  if (current) {
    void current.page.resume?.().then(redraw);
    return current;
  }

  // The entries outlive a reload, so a counter would name two alike.
  history.replaceState(Math.random(), "");
  current = { page: make(), scrolled: 0 };
  visits.set(history.state, current);
  if (visits.size > VISITS_MAX) visits.delete(visits.keys().next().value);
  return current;
}
