/** Bytes as text: base64 in both alphabets, and UTF-8. */
import { expect, test } from "bun:test";
import {
  fromBase64,
  fromBase64Url,
  toBase64,
  toBase64Url,
  utf8OrNull,
} from "../../../services/memory/text.ts";

test("base64url has one spelling for each value", () => {
  for (let length = 0; length < 70; length++) {
    const bytes = Uint8Array.from({ length }, (_, index) => index * 37 + length);
    expect(toBase64Url(bytes)).toBe(Buffer.from(bytes).toString("base64url"));
    expect(fromBase64Url(toBase64Url(bytes))).toEqual(bytes);
  }
  for (const text of ["A", "AB=", "AB==", "A+", "A/", "A A", "AB", "\n"]) {
    expect(fromBase64Url(text)).toBe(null);
  }
});

test("base64 is read in both alphabets, padded or not, and nothing else is", () => {
  const bytes = Uint8Array.from({ length: 256 }, (_, index) => index);
  for (let length = 0; length < 8; length++) {
    const part = bytes.subarray(248 - length * 7, 248 - length * 6);
    expect(fromBase64(toBase64(part))).toEqual(part);
    expect(fromBase64(toBase64Url(part))).toEqual(part);
  }
  expect(toBase64Url(bytes)).not.toMatch(/[+/=]/);
  for (const bad of ["a", "a===", "YQ=a", "Y Q", "é", "a.b"]) expect(fromBase64(bad)).toBe(null);
});

test("a large value is written and read back", () => {
  const bytes = new Uint8Array(100_003).map((_, index) => index * 31);
  expect(fromBase64(toBase64(bytes))).toEqual(bytes);
});

test("only what is UTF-8 is text, its byte-order mark included", () => {
  expect(utf8OrNull(Uint8Array.of(0xef, 0xbb, 0xbf, 0x61))).toBe("\ufeffa");
  expect(utf8OrNull(Uint8Array.of(0xff))).toBe(null);
});

test("base64 is the standard one, at every length", () => {
  const all = Array.from(
    { length: 260 },
    (_, length) => Uint8Array.from({ length }, (_, at) => at * 7 + length),
  );
  expect(all.map(toBase64)).toEqual(all.map((bytes) => Buffer.from(bytes).toString("base64")));
});

test("bytes are text if they are UTF-8, whatever characters it has", () => {
  const utf8 = new TextEncoder();
  for (const text of ["", "a", "é€😀", "\ufffd", "a\ufffdb", "\ufeffmark"]) {
    expect(utf8OrNull(utf8.encode(text))).toBe(text);
  }
  // The second has as many bytes as the character that stands for it, and the last ends in the middle of one.
  for (const bytes of [[0xff], [0xf0, 0x9f, 0x98], [0xc0, 0x80], [0xed, 0xa0, 0x80], [0x61, 0xe2, 0x82]]) {
    expect(utf8OrNull(Uint8Array.from(bytes))).toBe(null);
  }
});
