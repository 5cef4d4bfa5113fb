// Numbers with their units, and times.

/** @param {number} number */
export function count(number) {
  const digits = number > 0 && number < 10 ? 1 : 0;
  return number > 0 && number < 0.05 ? "< 0.1" : number.toLocaleString("en", { maximumFractionDigits: digits });
}

/**
 * @param {number} number
 * @param {string} one
 */
export function counted(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

/** @param {number} number */
export function rate(number) {
  return `${count(number)}/s`;
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${count(bytes / 1024 ** power)} ${units[power] ?? ""}`;
}

/** @param {number} ms */
export function latency(ms) {
  return ms < 1000 ? `${count(ms)} ms` : `${count(ms / 1000)} s`;
}

/** @param {number} ms */
export function span(ms) {
  const seconds = Math.floor(Math.max(ms, 0) / 1000);
  if (seconds < 120) return `${count(seconds)} s`;
  if (seconds < 7200) return `${count(Math.floor(seconds / 60))} min`;
  return seconds < 172800 ? `${count(Math.floor(seconds / 3600))} h` : `${count(Math.floor(seconds / 86400))} days`;
}

/** @param {number} ms The local time, with the date unless that is today. */
export function time(ms) {
  const date = new Date(ms);
  const clock = date.toLocaleTimeString("en-GB");
  return date.toDateString() === new Date().toDateString() ? clock : `${date.toLocaleDateString("sv")} ${clock}`;
}

/** @param {string[]} names */
export function list(names) {
  if (names.length > 6) return `${names.slice(0, 5).join(", ")} and ${count(names.length - 5)} others`;
  return new Intl.ListFormat("en-GB").format(names);
}

/** @param {string} word Quoted for a POSIX shell if that is needed. */
function quoted(word) {
  return /^[\w.:/@=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Builds a command that can be pasted into a shell, whatever the names in it are.
 * @param {string} verb
 * @param {Record<string, string | boolean>} options
 * @param {string[]} operands
 */
export function command(verb, options, ...operands) {
  // The program takes a word that begins with a hyphen for an option, even in quotes.
  const isLikeOption = (/** @type {string} */ word) => word.startsWith("-");
  const given = Object.entries(options).flatMap(([name, value]) => {
    if (typeof value === "boolean") return value ? [`--${name}`] : [];
    return isLikeOption(value) ? [`--${name}=${value}`] : [`--${name}`, value];
  });
  const words = [...given, ...(operands.some(isLikeOption) ? ["--"] : []), ...operands];
  return ["dynamokv", verb, ...words.map(quoted)].join(" ");
}
