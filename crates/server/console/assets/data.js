// The page of keyspaces, and of the keys that stand out.

/** @import { Child, Keyspace, Loaded, Page, Ranked, Top } from "./types.js" */
import { call, load } from "./api.js";
import { toBase64, utf8 } from "./bytes.js";
import { h, submitted } from "./dom.js";
import { count, latency, rate, size, span } from "./format.js";
import { Window, address, badge, bar, card, empty, field, keyLink, note, table, when } from "./parts.js";

/**
 * A form that opens a key, also one that does not exist yet.
 * @param {string} keyspace
 */
export function keyForm(keyspace) {
  const onsubmit = submitted((of) => {
    const [key = "", sort = ""] = [of("key"), of("sort")].map((text) => toBase64(utf8(text)));
    location.hash = address("key", { keyspace: of("keyspace").trim(), key, sort });
  });
  const rule = { pattern: " *[a-z0-9_\\-]{1,64} *", title: "1 to 64 characters of a-z, 0-9, _ and -" };
  return h(
    "form.row",
    { onsubmit },
    field("Keyspace", h("input", { name: "keyspace", value: keyspace, required: true, list: "keyspaces", ...rule })),
    field("Key", h("input", { name: "key", required: true })),
    field("Sort key, for an item", h("input", { name: "sort" })),
    h("button.primary", {}, "Open"),
  );
}

/**
 * A number, and how much of its quota that is.
 * @param {number | null} used
 * @param {string | undefined} quota
 * @param {(number: number) => string} format
 * @returns {Child}
 */
function use(used, quota, format) {
  if (used === null) return note("counting");
  if (quota === undefined) return format(used);
  const share = used / Number(quota);
  return [format(used), note(` of ${format(Number(quota))}`), bar([[share, share < 0.9 ? "c0" : "away"]])];
}

/** @param {Keyspace} keyspace */
function keyspaceRow({ name, reads, writes, errors, p99_ms, keys, bytes, settings }) {
  const words = settings?.split(" ").filter(Boolean) ?? [];
  const quota = (/** @type {string} */ of) => words.find((word) => word.startsWith(`${of}=`))?.split("=")[1];
  return [
    name === "*" ? "all others" : h("a", { href: address("browse", { keyspace: name }) }, name),
    rate(reads),
    rate(writes),
    errors > 0 ? badge("bad", rate(errors)) : rate(0),
    p99_ms === null ? "–" : latency(p99_ms),
    use(keys, quota("keys-max"), count),
    use(bytes, quota("bytes-max"), size),
    words.length > 0 ? h("span.prose", {}, words.map((word) => [badge("plain", word), " "])) : note("the defaults"),
  ];
}

/**
 * @param {string} name
 * @param {Ranked[]} keys
 * @param {string} amount
 * @param {(number: number) => string} format
 */
function ranking(name, keys, amount, format) {
  const most = keys[0]?.amount ?? 1;
  const row = (/** @type {Ranked} */ of) => [keyLink(of), of.keyspace, [format(of.amount), bar([[of.amount / most, "c0"]])]];
  return table(name, ["Key", "Keyspace", `>${amount}`], keys.map(row));
}

/** @returns {Page} */
export function data() {
  /** @type {Loaded<Top>} */
  const top = {};
  const window = new Window(15);
  const columns = ["Keyspace", ">Reads", ">Writes", ">Errors", ">99th percentile", ">Keys", ">Data", "Settings"];
  return {
    title: "Data",
    load: () => load(top, call("/api/top")),
    view: () => [
      h("h1", {}, "Data"),
      card("Open or write a key", null, keyForm("default")),
      when(top, ({ keyspaces, is_estimate, counted_ms_ago, hottest, largest }) => [
        h("datalist", { id: "keyspaces" }, keyspaces.slice(0, 100).map(({ name }) => h("option", { value: name }))),
        card("Keyspaces", note(`rates of the last half minute; keys and data ${is_estimate ? "estimated" : "counted"} ${span(counted_ms_ago)} ago`), window.show(keyspaces, (some) => table("Keyspaces", columns, some.map(keyspaceRow)))),
        h(
          "div.halves",
          {},
          card("Hottest keys", null, hottest.length > 0 ? ranking("Hottest keys", hottest, "Requests", rate) : empty("No key that you may read is hot.")),
          card("Largest keys", null, largest.length > 0 ? ranking("Largest keys", largest, "Size", size) : empty("No key that you may read is stored.")),
        ),
      ]),
    ],
  };
}
