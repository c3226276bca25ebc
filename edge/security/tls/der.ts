/** Writes the subset of DER (X.690) that a certificate needs. Nothing here parses DER. */

export type Der = Uint8Array<ArrayBuffer>;

/** A value with this tag, whose content is the concatenation of `parts`. */
export function tagged(tag: number, ...parts: readonly ArrayLike<number>[]): Der {
  const content = parts.flatMap((part) => Array.from(part));
  const length = digitsOf(content.length, 256);
  return Uint8Array.from([tag, ...content.length < 128 ? [] : [0x80 | length.length], ...length, ...content]);
}

export const sequence = (...parts: readonly Der[]): Der => tagged(0x30, ...parts);
export const set = (part: Der): Der => tagged(0x31, part);
export const octets = (bytes: Uint8Array): Der => tagged(0x04, bytes);
export const bits = (bytes: ArrayLike<number>, unusedBits: number = 0): Der =>
  tagged(0x03, [unusedBits], bytes);
export const text = (value: string, tag: number = 0x0c): Der => tagged(tag, new TextEncoder().encode(value));
export const booleanTrue: Der = tagged(0x01, [0xff]);

/** An unsigned big-endian number. DER requires the shortest form, and reads a set top bit as a minus sign. */
export function integer(bytes: ArrayLike<number>): Der {
  const digits = Array.from(bytes);
  while (digits.length > 1 && digits[0] === 0) digits.shift();
  return tagged(0x02, digits[0]! >= 0x80 ? [0] : [], digits);
}

export function objectId(dotted: string): Der {
  const [first, second, ...rest] = dotted.split(".").map(Number);
  const arcs = [40 * first! + second!, ...rest].map((arc) =>
    digitsOf(arc, 128).map((digit, index, all) => index < all.length - 1 ? digit | 0x80 : digit)
  );
  return tagged(0x06, ...arcs);
}

/** RFC 5280 requires UTCTime until 2049, and GeneralizedTime afterwards. */
export function time(unixMs: number): Der {
  const digits = new Date(unixMs).toISOString().replace(/\D/g, "").slice(0, 14);
  return digits < "2050" ? text(`${digits.slice(2)}Z`, 0x17) : text(`${digits}Z`, 0x18);
}

function digitsOf(value: number, base: number): number[] {
  return value < base ? [value] : [...digitsOf(Math.floor(value / base), base), value % base];
}
