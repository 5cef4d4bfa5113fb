// Draws the curves of the last hour, with the events in them.

/** @import { Cluster, Point } from "./types.js" */
import { h, svg } from "./dom.js";
import { tone } from "./events.js";
import { time } from "./format.js";
import { swatch } from "./ring.js";

const [SPAN_MIN_MS, SPAN_MAX_MS, GAP_MS] = [60_000, 3_600_000, 12_000];
const [WIDTH, HEIGHT] = [1000, 100];

/** @param {number} most */
function roundUp(most) {
  const power = 10 ** Math.floor(Math.log10(most || 1));
  return power * ([1, 2, 5].find((step) => step * power >= most) ?? 10);
}

/**
 * @param {Cluster} cluster
 * @param {string} title
 * @param {[name: string, column: keyof Point & number, colour: string][]} series
 * @param {(number: number) => string} format
 */
export function chart({ points, events, now_ms }, title, series, format) {
  const since = now_ms - (points[0]?.[0] ?? now_ms);
  const from = now_ms - Math.min(Math.max(since, SPAN_MIN_MS), SPAN_MAX_MS);
  const top = roundUp(Math.max(1, ...series.flatMap(([, column]) => points.map((point) => point[column] ?? 0))));
  const x = (/** @type {number} */ ms) => (((ms - from) / (now_ms - from)) * WIDTH).toFixed(1);
  const line = (/** @type {number} */ column) => {
    let last = 0;
    const step = (/** @type {Point} */ point) => {
      const value = point[column];
      if (value == null) return "";
      const place = `${x(point[0])} ${(HEIGHT * (1 - value / top)).toFixed(1)}`;
      const isFirst = point[0] - last > GAP_MS;
      last = point[0];
      return isFirst ? `M${place}h0` : `L${place}`;
    };
    return points.map(step).join("");
  };
  const marks = events
    .filter((event) => event.time_ms >= from)
    .slice(-60)
    .map((event) => {
      const d = `M${x(event.time_ms)} 0V${HEIGHT}`;
      const text = svg("title", {}, `${time(event.time_ms)} ${event.text}`);
      return svg("g", {}, text, svg("path", { class: `mark ${tone(event)}`, d }), svg("path", { class: "reach", d }));
    });
  const latest = series.map(([name, column, colour]) => {
    const value = points.at(-1)?.[column];
    return h("span", {}, swatch(colour), name, " ", h("b", {}, value == null ? "–" : format(value)));
  });
  return h(
    "figure.chart",
    {},
    h("figcaption", {}, h("h3", {}, title), latest),
    h("div.axis", {}, format(top)),
    svg(
      "svg",
      { viewBox: `0 -3 ${WIDTH} ${HEIGHT + 6}`, preserveAspectRatio: "none", role: "img", "aria-label": `${title} since ${time(from)}` },
      svg("path", { class: "grid", d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}` }),
      marks,
      series.map(([, column, colour]) => svg("path", { class: `line ${colour}`, d: line(column) })),
    ),
    h("div.axis", {}, h("span", {}, time(from)), h("span", {}, "now")),
  );
}
