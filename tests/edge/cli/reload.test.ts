/**
 * A node's configuration file changes while it runs: keys are reloaded, other settings wait for a
 * restart, and an invalid file changes nothing.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { changesNeedingRestart, checkStillProtected } from "../../../edge/config/changes.ts";
import { checkExposure, type Spelling } from "../../../edge/config/safety.ts";
import { type Config, loadConfig } from "../../../edge/config.ts";
import { hashOf } from "../../../edge/security/credentials/secret.ts";
import { newNodeKey, open } from "../../../mod.ts";
import { Running, runProgram } from "../../harness/program.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { sender, statusOf } from "../security/credentials/callers.ts";

onVirtualTime();

let cluster: RealCluster;
let node: RealNode;
let original = "";
let originalKeys = "";
beforeAll(async () => {
  cluster = await RealCluster.start({ durability: "memory", nodes: 2 });
  node = cluster.nodes[0]!;
  original = readFileSync(node.config, "utf8");
  originalKeys = readFileSync(node.keyFile, "utf8");
});
afterAll(() => cluster[Symbol.asyncDispose]());

interface ReloadEvent {
  readonly id: string;
  readonly kind: string;
  readonly text: string;
}

async function eventsAfter(
  id: string | null,
): Promise<{ readonly events: readonly ReloadEvent[]; readonly next: string }> {
  return await (await fetch(`${node.url}/v1/events${id === null ? "" : `?after=${id}`}`)).json() as never;
}

/**
 * Writes a file and returns the events of the reload, which polling or SIGHUP triggers.
 */
async function eventsOfReload(file: string, text: string, how: "poll" | "SIGHUP"): Promise<string[]> {
  const { next } = await eventsAfter(null);
  writeFileSync(file, text);
  if (how === "SIGHUP") node.signal("SIGHUP");
  return await until("the reload is reported", async () => {
    const { events } = await eventsAfter(next);
    const told = events.filter(({ kind }) => /^(own-)?keys-|^config-/.test(kind));
    return told.length > 0 && told.map(({ kind, text }) => `${kind}: ${text}`);
  });
}

const keyOf = (text: string, name: string): string =>
  new RegExp(`name = "${name}"\\nkey = "(\\S+)"`).exec(text)![1]!;

test("another key for a peer is refused, since the cluster has stored the peer's own", async () => {
  const other = original.replace(keyOf(original, "n2"), newNodeKey().publicKey);
  expect(await eventsOfReload(node.config, other, "poll")).toEqual([
    expect.stringMatching(
      /^config-refused: .*Cannot revoke node "n2" with another key.*carillon nodes remove n2/,
    ),
  ]);
  writeFileSync(node.config, original);
});

test("a key added to the node's own key file is accepted", async () => {
  const { privateKey, publicKey } = newNodeKey();
  const own = keyOf(original, "n1");
  expect(await eventsOfReload(node.keyFile, originalKeys + privateKey, "poll")).toEqual([
    `own-keys-changed: identifies itself with keys ${own} and ${publicKey}`,
  ]);
  expect(await eventsOfReload(node.keyFile, originalKeys, "SIGHUP")).toEqual([
    `own-keys-changed: identifies itself with key ${own}`,
  ]);
});

test("an invalid file is reported once, and not even its valid parts are applied", async () => {
  const { publicKey } = newNodeKey();
  const broken = `${original.replace(keyOf(original, "n2"), publicKey)}\n[[nodes`;
  const [told] = await eventsOfReload(node.config, broken, "SIGHUP");
  expect(told).toStartWith(
    `config-refused: keeps its current configuration: Cannot use ${node.config}, line`,
  );
  const keyless = original.replace(/name = "n2"\nkey = .*\n/, 'name = "n2"\n');
  const [missing] = await eventsOfReload(node.config, keyless, "SIGHUP");
  expect(missing).toStartWith(
    'config-refused: keeps its current configuration: Cannot use [[nodes]] "n2": it has no key',
  );
  // Nothing was taken over meanwhile, so that nothing has to be taken back.
  const waits = await eventsOfReload(
    node.config,
    original.replace('ack = "memory"', 'ack = "async"'),
    "SIGHUP",
  );
  expect(waits).toEqual([
    "config-waits: needs a restart to apply configuration changes: durability.ack",
  ]);
});

test("no private key appears in output, events or responses", async () => {
  const secret = /carillon-private-key-1 (\S+)/.exec(originalKeys)![1]!;
  const paths = ["/metrics", "/v1/links", "/v1/events", "/v1/cluster", "/readyz?verbose"];
  const answers = await Promise.all(paths.map(async (path) => await (await fetch(node.url + path)).text()));
  const shown = await runProgram([
    "config",
    "show",
    "--origin",
    "--json",
    "--config",
    node.config,
  ]);
  expect(shown.code).toBe(0);
  for (const text of [node.output, ...answers, shown.stdout]) {
    expect(text.length).toBeGreaterThan(0);
    expect(text.includes(secret)).toBe(false);
    expect(text.includes("carillon-private-key")).toBe(false);
  }
});

test("all settings but keys and tokens are listed as needing a restart", () => {
  const load = (text: string): Config =>
    loadConfig({
      file: { path: "f", text },
      environment: {},
      flags: new Map(),
      hostName: "a",
      readSecret: () => "",
    });
  const before = load(
    '[listen]\ntoken = "one"\n[[nodes]]\nname = "a"\nlink = "h:1"\n[[nodes]]\nname = "b"\nlink = "h:2"',
  );
  const same = load(
    `[listen]\ntoken = "one"\n[[nodes]]\nname = "a"\nlink = "h:1"\nkey = "${newNodeKey().publicKey}"
[[nodes]]\nname = "b"\nlink = "h:2"`,
  );
  expect(changesNeedingRestart(before, same)).toEqual([]);
  const after = load(
    '[link]\nmtu = 1400\n[listen]\ntoken = "two"\n[[nodes]]\nname = "a"\nlink = "h:1"\n[groups.g]\nkeys = { from = "" }',
  );
  expect(changesNeedingRestart(before, after)).toEqual(["link.mtu", "[[nodes]]", "[groups]"]);
  const withPem = (text: string): Config => load(`[tls]\nca = "-----BEGIN ${text}"`);
  expect(changesNeedingRestart(withPem("a"), withPem("b"))).toEqual(["tls.ca"]);
});

test("a revocation that the stored configuration overrides is reported", async () => {
  await using client = await open(node.url);
  await until("the configuration is stored", () => client.admin.drainNode("n2").catch(() => null));
  await until("it is adopted", async () => (await client.admin.config()).version > 0);
  const revoked = original.replace(`key = "${keyOf(original, "n2")}"`, "keys = []");
  expect(await eventsOfReload(node.config, revoked, "SIGHUP")).toEqual([
    expect.stringContaining("carillon nodes remove n2"),
  ]);
});

const [first, second] = ["first-0123456789abcdef", "second-0123456789abcdef"];
const standalone = ["start", "--durability.ack=memory", "--listen.http=127.0.0.1:0"];
const statusWith = (url: string, token: string): Promise<number> =>
  statusOf(sender(url, token)("GET /v1/cluster"));

test("a reload never removes the token or an expiry, even on loopback or with --insecure", async () => {
  const [config, token] = [`${node.config}.guarded`, `${node.config}.later-token`];
  const cutOff = `[listen]\ntoken = "${first}"\n[[tokens]]\nname = "old"\nhash = "${
    hashOf("s")
  }"\ncluster = "admin"\n`;
  writeFileSync(config, `${cutOff}expires = 2020-01-01`);
  await using guarded = await Running.start([...standalone, "--insecure", "--config", config]);
  const url = String(guarded.first["http"]);
  const isRefused = async (file: string, text: string, reason: string): Promise<void> => {
    writeFileSync(file, text);
    await until(
      reason,
      async () => (await (await sender(url, first)("GET /v1/events")).text()).includes(reason),
    );
    expect(await statusWith(url, "s")).toBe(401);
  };
  await isRefused(config, cutOff, "without expires");
  await isRefused(config, "", "without listen.token");
  await isRefused(config, `[listen]\ntoken = "file:${token}"`, "cannot be read");
  await isRefused(token, "s", "half-written");
});

test("a token file is reloaded without a configuration file", async () => {
  const token = `${node.config}.token`;
  writeFileSync(token, first);
  await using alone = await Running.start([...standalone, `--listen.token=file:${token}`]);
  const url = String(alone.first["http"]);
  writeFileSync(token, second);
  await until("the old token is refused", async () => await statusWith(url, first) === 401);
  expect(await statusWith(url, second)).toBe(200);
});

test("a token file counts as half-written only if it lacks a line break and would weaken the token", () => {
  const reload = (old: string, text: string) => () =>
    checkStillProtected([old], [text.trim()], new Map([["f", text]]));
  for (const text of ["sec", first.slice(0, -1)]) expect(reload(first, text)).toThrow("half-written");
  for (const text of ["sec\n", first, second]) expect(reload(first, text)).not.toThrow();
  for (
    const text of ["null", "<no value>", '""', "{}", "${TOKEN}", "{{ token }}", "Error: permission denied"]
  ) {
    expect(() => checkExposure({ token: text, insecure: true }, {} as Spelling)).toThrow("not a secret");
  }
  expect(reload("short", "new")).not.toThrow();
});
