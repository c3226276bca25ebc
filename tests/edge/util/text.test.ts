/** Text as editors, PowerShell and old programs save it. */
import { expect, test } from "bun:test";
import { decodeText, utf8Chunks, withoutMark } from "../../../edge/util/text.ts";

const text = 'name = "Zoë 🌍"\nport = 4100\n';
const utf8 = (of: string): Uint8Array => new TextEncoder().encode(of);

function utf16(of: string, order: "LE" | "BE"): Uint8Array {
  const bytes = new Uint8Array(of.length * 2);
  const view = new DataView(bytes.buffer);
  for (let at = 0; at < of.length; at++) view.setUint16(at * 2, of.charCodeAt(at), order === "LE");
  return bytes;
}

test("text is the same in every encoding that names itself", () => {
  expect(decodeText(utf8(text))).toEqual({ text, encoding: "UTF-8" });
  expect(decodeText(utf8(`\ufeff${text}`))).toEqual({ text, encoding: "UTF-8" });
  expect(decodeText(utf16(`\ufeff${text}`, "LE"))).toEqual({ text, encoding: "UTF-16" });
  expect(decodeText(utf16(`\ufeff${text}`, "BE"))).toEqual({ text, encoding: "UTF-16" });
  expect(decodeText(new Uint8Array(0))).toEqual({ text: "", encoding: "UTF-8" });
});

const notText = "it is not UTF-8 text; save it as UTF-8";
const unreadable: Readonly<Record<string, Uint8Array>> = {
  "UTF-16 LE without a mark": utf16(text, "LE"),
  "UTF-16 BE without a mark": utf16(text, "BE"),
  "UTF-16 that is cut off": utf16(`\ufeff${text}`, "LE").subarray(0, -1),
  "half a surrogate pair": utf16("\ufeffa\ud83cb", "BE"),
  "UTF-8 with UTF-16 appended": Buffer.concat([utf8("a = 1\nb = 2\n"), utf16("c = 3\n", "LE")]),
  "UTF-32": Uint8Array.of(0xff, 0xfe, 0, 0, 0x61, 0, 0, 0),
  "binary data": Uint8Array.of(0x1f, 0x8b, 8, 0),
};

test.each(Object.entries(unreadable))("%s is refused, in a file and in a pipe", async (_, bytes) => {
  expect(decodeText(bytes)).toEqual({ problem: notText });
  for (const chunkBytes of [1, 3, 4_096]) {
    await expect(piped(bytes, chunkBytes)).rejects.toThrow(`Cannot read standard input: ${notText}`);
  }
});

test("no character of a file is replaced", () => {
  expect(decodeText(Buffer.from("# Grüße\n", "latin1"))).toEqual({ problem: notText });
  expect(decodeText(utf8("\ufffd"))).toEqual({ text: "\ufffd", encoding: "UTF-8" });
});

async function piped(bytes: Uint8Array, chunkBytes: number): Promise<string> {
  const chunks: Uint8Array[] = [];
  async function* pipe(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
  }
  for await (const chunk of utf8Chunks(pipe(), "standard input")) chunks.push(chunk);
  return Buffer.concat(chunks).toString("latin1");
}

test.each([1, 3, 5, 4_096])(
  "lines piped in pieces of %d bytes lose their byte-order mark and nothing else",
  async (chunkBytes) => {
    const expected = Buffer.from(text).toString("latin1");
    expect(await piped(utf8(text), chunkBytes)).toBe(expected);
    expect(await piped(utf8(`\ufeff${text}`), chunkBytes)).toBe(expected);
    expect(await piped(utf16(`\ufeff${text}`, "LE"), chunkBytes)).toBe(expected);
    expect(await piped(utf16(`\ufeff${text}`, "BE"), chunkBytes)).toBe(expected);
    // A record keeps its bytes.
    expect(await piped(Buffer.from("Grüße\n", "latin1"), chunkBytes)).toBe("Grüße\n");
    expect(await piped(utf16("\ufeff", "LE"), chunkBytes)).toBe("");
    expect(await piped(utf8("ab"), chunkBytes)).toBe("ab");
    expect(await piped(new Uint8Array(0), chunkBytes)).toBe("");
  },
);

test("a mark is taken off once, and only at the beginning", () => {
  expect(withoutMark(utf8("\ufeff\ufeffa\ufeff"))).toEqual(utf8("\ufeffa\ufeff"));
});
