/** A backup that was encrypted with `age --armor`, however it was saved and however a pipe divides it. */
import { armor, Encrypter, generateX25519Identity, identityToRecipient } from "age-encryption";
import { expect, test } from "bun:test";
import { Buffer } from "node:buffer";
import { plain } from "../../../edge/backups/stored/reading.ts";

const identity = await generateX25519Identity();
const content = "a backup ".repeat(100);
const encrypter = new Encrypter();
encrypter.addRecipient(await identityToRecipient(identity));
const binary = await encrypter.encrypt(content);
const text = armor.encode(binary);

async function read(file: Uint8Array, chunkBytes: number, identities = [identity]): Promise<string> {
  async function* chunks() {
    for (let at = 0; at < file.length; at += chunkBytes) yield file.subarray(at, at + chunkBytes);
  }
  return Buffer.concat(await Array.fromAsync(plain(chunks(), identities, "the file"))).toString();
}

test.each(Object.entries({
  "as age writes it": Buffer.from(text),
  "from an editor on Windows": Buffer.from(`\ufeff\n${text}`.replaceAll("\n", "\r\n").trimEnd()),
  "from PowerShell": Buffer.from(`\ufeff${text}`, "utf16le"),
  "without armour": binary,
}))("%s", async (_, file) => {
  for (const chunkBytes of [1, 7, 65_536]) expect(await read(file, chunkBytes)).toBe(content);
  await expect(read(file, 3, [])).rejects.toThrow("pass the file of its key as --identity");
});

test.each(Object.entries({
  truncated: text.slice(0, -100),
  "without a line": text.split("\n").toSpliced(9, 1).join("\n"),
  "with a stray letter": `${text.slice(0, 500)}!${text.slice(501)}`,
  twice: text + text,
}))("one that is %s is damaged", async (_, file) => {
  await expect(read(Buffer.from(file), 64)).rejects.toMatchObject({ code: "corrupt" });
});
