/**
 * Checks JSON from requests and finds its parts, as bytes, without parsing it into values. What is stored is
 * exactly the text that was sent; `JSON.parse` would turn 1234567890123456789 into 1234567890123456800, and
 * 1e400 into Infinity. `JSON.parse` also stops the node for seconds with some small bodies, such as a million
 * brackets. The time taken here grows only with the length of the body.
 */

/** The message gives the problem and its byte offset. */
export class NotJson extends Error {}

/** The byte range of a value; `to` is exclusive. */
export interface Span {
  /** The field's name in an object; "" in an array. */
  readonly key: string;
  readonly from: number;
  readonly to: number;
}

const [quote, comma, colon, backslash] = [0x22, 0x2c, 0x3a, 0x5c];
const [bracket, closeBracket, brace, closeBrace] = [0x5b, 0x5d, 0x7b, 0x7d];
/** Maximum nesting depth. Many other parsers accept far less. */
const depthMax = 10_000;
const utf8: TextDecoder = new TextDecoder();

/** Throws NotJson unless `json` is exactly one value, with or without white space around it. */
export function checkJson(json: Uint8Array): void {
  const { from, to } = wholeOf(json);
  const end = valueEnd(json, from);
  if (end !== to) refuse(json, afterSpace(json, end));
}

/** All of `json` without the white space around it, and without checking it. */
export function wholeOf(json: Uint8Array): Span {
  let to = json.length;
  while (isSpace(json[to - 1])) to--;
  return { key: "", from: afterSpace(json, 0), to };
}

export function isSpace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

export function isObject(json: Uint8Array, { from }: Span): boolean {
  return json[from] === brace;
}

export function isArray(json: Uint8Array, { from }: Span): boolean {
  return json[from] === bracket;
}

/** The text of a string; null if the value is not a string. */
export function textAt(json: Uint8Array, { from, to }: Span): string | null {
  return json[from] === quote ? JSON.parse(utf8.decode(json.subarray(from, to))) : null;
}

/**
 * The values of an object or array. Throws NotJson at the first syntax error, so the whole has been validated once the
 * iteration ends.
 */
export function* spansOf(json: Uint8Array, { from, to: end }: Span): Generator<Span> {
  const close = closingOf(json[from]!);
  for (let at = afterSpace(json, from + 1), first = true;; first = false) {
    if (json[at] === close && at === end - 1) return;
    if (!first) at = json[at] === comma ? afterSpace(json, at + 1) : refuse(json, at);
    let key = "";
    if (close === closeBrace) {
      const value = keyEnd(json, at);
      key = textAt(json, { key, from: at, to: stringEnd(json, at) })!;
      at = value;
    }
    at = afterSpace(json, at);
    const to = valueEnd(json, at);
    yield { key, from: at, to };
    at = afterSpace(json, to);
  }
}

/** The offset after the value that begins at `at`, possibly after white space. */
function valueEnd(json: Uint8Array, at: number): number {
  /** The closing bracket of the array or object around `at`; 0 if there is none. `outer`: those around it. */
  let close = 0;
  const outer: number[] = [];
  for (;;) {
    at = afterSpace(json, at);
    const first = json[at]!;
    if (first === bracket || first === brace) {
      if (outer.push(close) > depthMax) throw new NotJson(`it is nested deeper than ${depthMax}`);
      close = closingOf(first);
      at = afterSpace(json, at + 1);
      if (json[at] !== close) {
        if (first === brace) at = keyEnd(json, at);
        continue;
      }
    } else {
      at = first === quote ? stringEnd(json, at) : scalarEnd(json, at);
    }
    // After a value: first close what ends here, then go to the next value.
    for (;; at++) {
      if (close === 0) return at;
      at = afterSpace(json, at);
      if (json[at] !== close) break;
      close = outer.pop()!;
    }
    if (json[at] !== comma) refuse(json, at);
    at = close === closeBrace ? keyEnd(json, afterSpace(json, at + 1)) : at + 1;
  }
}

const closingOf = (opening: number): number => opening === brace ? closeBrace : closeBracket;

/** The offset after the key at `at` and its colon. */
function keyEnd(json: Uint8Array, at: number): number {
  if (json[at] !== quote) refuse(json, at);
  const end = afterSpace(json, stringEnd(json, at));
  if (json[end] !== colon) refuse(json, end);
  return end + 1;
}

function stringEnd(json: Uint8Array, at: number): number {
  for (at++;; at++) {
    const byte = json[at];
    if (byte === quote) return at + 1;
    if (byte === undefined || byte < 0x20) refuse(json, at);
    if (byte === backslash) at = escapeEnd(json, at + 1);
  }
}

/** The last byte of an escape sequence. `at`: the byte after its backslash. */
function escapeEnd(json: Uint8Array, at: number): number {
  const letter = json[at];
  if (letter !== 0x75) return escapes.includes(letter!) ? at : refuse(json, at);
  for (let digit = at + 1; digit <= at + 4; digit++) if (!isHex[json[digit]!]) refuse(json, digit);
  return at + 4;
}

const escapes: readonly number[] = Array.from('"\\/bfnrt', (letter) => letter.charCodeAt(0));
const isHex: readonly boolean[] = Array.from(
  { length: 128 },
  (_, code) => /[0-9a-f]/i.test(String.fromCharCode(code)),
);

/** The offset after a number, `true`, `false` or `null`. */
function scalarEnd(json: Uint8Array, at: number): number {
  const word = words[json[at]!];
  if (word === undefined) return numberEnd(json, at);
  for (let index = 1; index < word.length; index++) if (json[at + index] !== word[index]) refuse(json, at);
  return at + word.length;
}

/** The three words by the code of their first letter. */
const words: readonly (Uint8Array | undefined)[] = Array.from({ length: 128 }, (_, code) => {
  const word = ["true", "false", "null"].find((word) => word.charCodeAt(0) === code);
  return word === undefined ? undefined : new TextEncoder().encode(word);
});

function numberEnd(json: Uint8Array, at: number): number {
  if (json[at] === 0x2d) at++;
  at = json[at] === 0x30 ? at + 1 : digitsEnd(json, at);
  if (json[at] === 0x2e) at = digitsEnd(json, at + 1);
  if (json[at] !== 0x65 && json[at] !== 0x45) return at;
  return digitsEnd(json, json[at + 1] === 0x2b || json[at + 1] === 0x2d ? at + 2 : at + 1);
}

function digitsEnd(json: Uint8Array, from: number): number {
  let to = from;
  while (json[to]! >= 0x30 && json[to]! <= 0x39) to++;
  return to === from ? refuse(json, from) : to;
}

function afterSpace(json: Uint8Array, at: number): number {
  while (isSpace(json[at])) at++;
  return at;
}

function refuse(json: Uint8Array, at: number): never {
  if (at >= json.length) throw new NotJson("it ends too early");
  const found = utf8.decode(json.subarray(at, at + 12));
  // Text copied from a web page may have no-break spaces, which look like ordinary ones.
  throw new NotJson(
    `${
      found.startsWith("\u00a0") ? "a no-break space" : JSON.stringify(found)
    } at byte ${at} is not expected there`,
  );
}
