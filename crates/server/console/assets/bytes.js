// Keys and values are bytes. These are their spellings.

/** @param {string} text */
export function utf8(text) {
  return new TextEncoder().encode(text);
}

/** @param {string} binary One character for each byte. */
function ofBinary(binary) {
  return Uint8Array.from(binary, (letter) => letter.charCodeAt(0));
}

/** @param {Uint8Array} bytes */
function toBinary(bytes) {
  return Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
}

/** @param {string} text */
export function fromBase64(text) {
  return ofBinary(atob(text));
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  return btoa(toBinary(bytes));
}

/** @param {string} text */
export function fromPercent(text) {
  return ofBinary(text.replace(/%[0-9a-f]{2}/gi, (code) => String.fromCharCode(parseInt(code.slice(1), 16))));
}

/** @param {Uint8Array} bytes Encoded only where they must be, since a URL has a limit. */
export function toPercent(bytes) {
  return toBinary(bytes).replace(/[^\w.~-]/g, (letter) => `%${pair(letter.charCodeAt(0))}`);
}

/** @param {number} byte */
function pair(byte) {
  return byte.toString(16).padStart(2, "0");
}

/** @param {Uint8Array} bytes */
export function toHex(bytes) {
  return Array.from(bytes, pair).join(" ");
}

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (!/^[0-9a-f]*$/i.test(digits) || digits.length % 2) throw new Error("value: hex has two digits for each byte");
  return Uint8Array.from(digits.match(/../g) ?? [], (digit) => parseInt(digit, 16));
}

/**
 * @param {Uint8Array} bytes
 * @param {boolean} isCut Whether the last character may lack its end.
 * @returns {string | null} `null` unless they are UTF-8.
 */
export function toText(bytes, isCut = false) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
  } catch {
    return null;
  }
}

/** Characters that have no shape, or that of a space. Those within an emoji give it its shape. */
const UNSEEN = /(?=\p{Emoji})\p{RGI_Emoji}|([[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]--[ \n\t]]|^\p{M}|\\(?=u\{))/gv;

/** @param {string} text */
function escaped(text) {
  return Array.from(text, (letter) => `\\u{${(letter.codePointAt(0) ?? 0).toString(16)}}`).join("");
}

/** @param {string} text Its lines and indents stay, unless it has nothing else. */
export function visible(text) {
  if (text.trim() === "") return escaped(text);
  return text.replace(UNSEEN, (all, /** @type {string | undefined} */ unseen) => (unseen ? escaped(unseen) : all));
}

export const LABEL_BYTES = 120;

/**
 * One line, in which every character can be seen.
 * @param {Uint8Array} bytes
 */
export function label(bytes, most = LABEL_BYTES) {
  const [start, isCut] = [bytes.subarray(0, most), bytes.length > most];
  const text = toText(start, isCut);
  const line = text === null ? `hex ${toHex(start)}` : visible(text).replace(/[\n\t]|^ | $/g, escaped);
  return isCut ? `${line}…` : line;
}

/**
 * Lays JSON out. Unlike a parser, this keeps every digit of a number.
 * @param {string} text
 * @returns {string | null} `null` unless it is JSON.
 */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 40))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return (depth++, token + line());
    if (token === "}" || token === "]") return (depth--, line() + token);
    if (token === ",") return token + line();
    return token === ":" ? ": " : token.trim();
  });
}
