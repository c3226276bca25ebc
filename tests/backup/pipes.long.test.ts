/** Pipes and descriptors work wherever the program reads or writes a file. */
import { expect, test } from "bun:test";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { readBackup } from "../../edge/backups/file/content.ts";
import { freePorts } from "../harness/ports.ts";
import { fromSource, Running } from "../harness/program.ts";
import { serve } from "./served.ts";

/** Larger than the buffer of a pipe. */
const value = new Uint8Array(600_000).fill(7);

test.each([
  "C backup save /dev/fd/1 | cat > b",
  "C backup save /dev/stdout --json | cat > b",
  "C backup save /dev/stdout > b",
  "C backup save /dev/fd/3 3>&1 | cat > b",
  "exec 3> old; ln old b; C backup save /dev/fd/3",
  "C backup save >(cat > b); wait $!",
])("only the backup is in the file after: %s", async (script) => {
  await using served = await serve();
  await served.services.kv.put("a", value);
  expect(await served.shell(script)).toMatchObject({ code: 0, stderr: "" });
  const parts = await Array.fromAsync(readBackup(Bun.file(join(served.directory, "b")).stream(), "b"));
  expect(parts.at(-1)).toMatchObject({ kind: "end", content: { keys: 1 } });
});

test("a backup whose reader ends early is no success", async () => {
  await using served = await serve();
  await served.services.kv.put("a", value);
  const { code, stderr } = await served.shell("C backup save - | head -c 10 > b");
  expect([code, stderr]).toEqual([5, expect.stringContaining("the reader has closed the pipe")]);
});

test.each([
  "C backup restore <(cat b)",
  "cat b | C backup restore /dev/stdin",
  "mkfifo p; cat b > p & C backup restore p",
  `C kv import <(echo '{"key":"a","text":"x"}')`,
  `C txn <(echo '{"ops":[{"put":"a","text":"x"}]}')`,
])("the key is written after: %s", async (script) => {
  await using served = await serve();
  const { kv } = served.services;
  await kv.put("a", value);
  await writeFile(join(served.directory, "b"), await (await fetch(`${served.url}/v1/backup`)).bytes());
  await kv.delete("a");
  expect(await served.shell(script)).toMatchObject({ code: 0 });
  expect(await kv.get("a")).not.toBeNull();
});

test("on Deno too, which cannot use inherited descriptors by their numbers", async () => {
  await using served = await serve();
  await fetch(`${served.url}/v1/kv/a`, { method: "PUT", body: "1" });
  const root = join(import.meta.dir, "../..");
  const ended = await served.shell(`
    D() { '${root}/node_modules/.bin/deno' run -A --config '${root}/deno.json' '${root}/edge/main.ts' "$@"; }
    D backup save /dev/fd/3 3> b
    D backup restore <(cat b) --existing replace`);
  expect(ended).toMatchObject({ code: 0, stderr: expect.stringContaining("restored 1 key") });
}, 60_000);

test("/dev/stdin and /dev/stdout may be sockets, as they are under a supervisor", async () => {
  await using served = await serve();
  expect((await served.carillon(["kv", "import", "/dev/stdin"], '{"key":"a","text":"x"}')).code).toBe(0);
  const { code, stdout } = await served.carillon(["backup", "save", "/dev/stdout"]);
  expect([code, stdout]).toEqual([0, expect.stringMatching(/^carillon backup 1\n/)]);
});

test("a node takes its configuration, token and key from pipes, and keeps them on a reload", async () => {
  await using served = await serve();
  const [http, link] = await freePorts(2);
  const token = "0123456789abcdef0123456789abcdef";
  const made = await served.shell(`
    C init --node.name n1 --node.key key --node.data data --listen.link 127.0.0.1:${link} > nodes
    printf '[node]\\nname = "n1"\\ndata = "data"\\n[listen]\\nhttp = "127.0.0.1:${http}"\\n' | cat - nodes > config
    mkfifo -m 600 token
    C config show --config - < config`);
  expect(made).toMatchObject({ code: 0, stdout: expect.stringContaining(`127.0.0.1:${http}`) });
  const script = `echo ${token} > token & exec "$@" --config <(cat config) --node.key <(cat key)`;
  await using node = await Running.start(["start"], {
    command: ["bash", "-c", script, "bash", ...fromSource],
    cwd: served.directory,
    env: { CARILLON_LISTEN_TOKEN: "file:token" },
  });
  process.kill(node.pid, "SIGHUP");
  const ask = (path: string, headers = {}): Promise<Response> =>
    fetch(`http://127.0.0.1:${http}${path}`, { headers });
  expect((await ask("/v1/logs")).status).toBe(401);
  const events = await ask("/v1/events", { authorization: `Bearer ${token}` });
  expect([events.status, await events.text()]).toEqual([200, expect.not.stringContaining("config-")]);
  expect(await node.stop()).toBe(0);
});
