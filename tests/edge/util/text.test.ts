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

test("what does not name itself is called by its name", () => {
  const problem = (bytes: Uint8Array) => (decodeText(bytes) as { problem: string }).problem;
  expect(problem(utf16(text, "LE"))).toBe("it is UTF-16 without a byte-order mark; save it as UTF-8");
  expect(problem(utf16(text, "BE"))).toBe("it is UTF-16 without a byte-order mark; save it as UTF-8");
  expect(problem(utf16(`\ufeff${text}`, "LE").subarray(0, -1))).toBe(
    "it is UTF-16 and damaged; save it as UTF-8",
  );
  expect(problem(Buffer.from("a = 1\n# Gr\ufffd\u00fc\u00dfe\n", "latin1"))).toBe(
    "line 2 is not UTF-8; if it is in an older encoding such as Windows-1252, save it as UTF-8",
  );
  expect(problem(Buffer.concat([utf8("a = 1\nb = 2\n"), utf16("c = 3\n", "LE")]))).toBe(
    "line 3 has zero bytes, as if UTF-16 had been appended to it (PowerShell's >> does that); save it as UTF-8",
  );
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
    // Records may be any bytes.
    expect(await piped(Buffer.from("Gr\u00fc\u00dfe\n\0", "latin1"), chunkBytes)).toBe("Gr\u00fc\u00dfe\n\0");
    expect(await piped(utf8("ab"), chunkBytes)).toBe("ab");
    expect(await piped(new Uint8Array(0), chunkBytes)).toBe("");
    await expect(piped(utf16(text, "LE"), chunkBytes)).rejects.toThrow(
      "Cannot read standard input: it is UTF-16 without a byte-order mark; save it as UTF-8",
    );
  },
);

test("a mark is taken off once, and only at the beginning", () => {
  expect(withoutMark(utf8("\ufeff\ufeffa\ufeff"))).toEqual(utf8("\ufeffa\ufeff"));
});
