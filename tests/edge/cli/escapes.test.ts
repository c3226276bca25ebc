/** Users' text stays text on terminals, in printed commands and in generated files, and stays exact in pipes. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { tokenEntry } from "../../../edge/config/tokens.ts";
import { valueHeaders } from "../../../edge/protocols/http/routes/value_headers.ts";
import { printable, shellWord } from "../../../edge/util/escape.ts";
import { open } from "../../../mod.ts";
import { slow } from "../../harness/slow.ts";

const main = join(import.meta.dirname, "../../../edge/main.ts");
const odd = "a\x1b]0;title\x07\x1b[31m\r\x7f\u009b2J\u202e'\\$(x)!é";
const cwd = mkdtempSync(join(tmpdir(), "carillon-escapes-"));
afterAll(() => rmSync(cwd, { recursive: true }));

async function piped(...words: string[]): Promise<[out: string, errors: string]> {
  const child = Bun.spawn([process.execPath, main, ...words], { cwd, stderr: "pipe" });
  return await Promise.all([new Response(child.stdout).text(), new Response(child.stderr).text()]);
}

async function onTerminal(...words: string[]): Promise<string> {
  const chunks: Uint8Array[] = [];
  const closed = Promise.withResolvers<void>();
  Bun.spawn([process.execPath, main, ...words, "--color=always"], {
    cwd,
    terminal: {
      cols: 200,
      data: (_, chunk) => void chunks.push(chunk.slice()),
      exit: () => closed.resolve(),
    },
  });
  await closed.promise;
  return Buffer.concat(chunks).toString();
}

slow.test("a terminal gets no control characters of keys and values, and a pipe gets all", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 } });
  await node.kv.put(odd, odd);
  const url = `--url=${node.url}`;
  expect(await onTerminal("kv", "get", odd, url)).toBe(`${printable(odd)}\r\n`);
  for (const words of [["ls"], ["watch", "--count=1"]]) {
    const shown = await onTerminal("kv", ...words, url);
    expect(shown).toContain("\x1b[2m");
    const rest = shown.replace("\x1b[2m", "").replace("\x1b[22m", "").replaceAll("\r\n", "");
    expect(rest).toMatch(/^[ -~é]*title[ -~é]*$/);
  }
  const json = await onTerminal("kv", "get", odd, "--json", url);
  expect([JSON.parse(json).text, json.includes("\u009b")]).toEqual([odd, false]);
  expect(await piped("kv", "get", odd, url)).toEqual([odd, ""]);
  const [, errors] = await piped("kv", "insert", odd, "v", url, "--color=never");
  expect(errors).toContain(printable(odd));
  expect(errors).toContain(`carillon kv get ${shellWord(odd)} `);
});

test.each([odd, "it's $HOME", "two\nlines\n", ""])(
  "a shell reads the printed form of %j as that text",
  (text) => {
    expect(shellWord(text)).toMatch(/^[ -~é]+$/);
    expect(Bun.spawnSync(["bash", "-c", `printf %s ${shellWord(text)}`]).stdout.toString()).toBe(text);
  },
);

test("an exported grant has no character that TOML forbids", () => {
  const grants = [{ kind: "keys", prefix: odd, rights: ["read"] }] as const;
  expect(tokenEntry({ name: "app", hash: "x", grants })).toMatch(/^[ -~é\n]+$/);
});

slow.test("deploy refuses text that would become an instruction", async () => {
  const [, ofImage] = await piped("deploy", "docker", "--print", "--image", "base\nRUN true");
  expect(ofImage).toContain("Cannot use the image");
  writeFileSync(
    join(cwd, "odd.toml"),
    '[[nodes]]\nname = "a"\nlink = "a:4101"\nhttp = "http://a:4100/$(true)"\n',
  );
  const [, ofUrl] = await piped("deploy", "systemd", "--print", "--no-tls", "--config", "odd.toml");
  expect(ofUrl).toContain("Cannot use the address");
});

test.each(["text/xsl", "multipart/x-mixed-replace; boundary=a"])("a stored %s is sandboxed", (type) => {
  expect(valueHeaders(type)["content-security-policy"]).toBe("sandbox");
});
