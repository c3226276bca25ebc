/** A setting, option or flag has its effect, or is refused or reported. */
import { expect, test } from "bun:test";
import { type Config, type ConfigSources, loadConfig } from "../../../edge/config.ts";
import { type NodeOptions, open } from "../../../mod.ts";
import { runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { sender, statusOf } from "../security/credentials/callers.ts";
import { startServer } from "../../harness/server.ts";
import { inRealTime, onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const http = { host: "127.0.0.1", port: 0 };

function load(text: string, more: Partial<ConfigSources> = {}): Config {
  return loadConfig({
    file: { path: "f", text },
    environment: {},
    flags: new Map(),
    hostName: "a",
    readSecret: String,
    ...more,
  });
}

test.each([
  ['node.region = "fra"\n[[nodes]]\nname = "a"', "node.region"],
  ["cluster.turn = 2", "cluster.turn"],
  ['listen.link = ":4101"', "listen.link"],
  ['link = { driver = "h2", mtu = 1400 }\n[nodes.a]\nlink = "a:1"\n[nodes.b]\nlink = "b:1"', "link.mtu"],
])("%j is reported as having no effect", (text, key) => {
  expect(load(text).warnings).toEqual([expect.stringContaining(`${key} has no effect`)]);
});

test.each([
  ['tls = { cert = "c", key = "k", etcdClientCa = "ca" }', "tls.etcdClientCa"],
  ['backup = { to = "/backups", s3Region = "north" }', "backup.s3Region"],
  ['backup.ca = "ca.pem"', "backup.ca"],
  ['listen.origins = ["https://*.example"]', "listen.origins"],
  ['listen.hosts = ["*.example"]', "listen.hosts"],
])("%j would have no effect, and is refused", (text, key) => {
  expect(() => load(text)).toThrow(`Cannot use ${key}: `);
});

test("an invited node binds listen.link, although no file lists its peers", () => {
  const { link, warnings } = load('listen.link = "127.0.0.1:9"', {
    own: { name: "a", link: "a.example:4101" },
  });
  expect([link, warnings]).toEqual([{ host: "127.0.0.1", port: 9 }, []]);
});

test("values that could never work are refused at the start", async () => {
  expect(() => load('node.whenRemoved = "wiat"')).toThrow('did you mean "wait"');
  expect(() => load('listen.token = "old\\nnew"')).toThrow("one line");
  const invalid = [
    { token: "" },
    { token: [undefined] },
    { token: Uint8Array.of(1) },
    { denoKv: "off" },
    { tokens: ["secret"], http: { host: "127.0.0.1", port: 0 } },
    { durability: "fsync" },
    { links: { driver: "tcp" } },
    { links: { mtuBytesMax: 100 } },
  ];
  for (const options of invalid) {
    await expect(open(options as NodeOptions)).rejects.toThrow(
      new RegExp(`^Cannot use (the option |")${Object.keys(options)[0]}`),
    );
  }
});

test("a root token is trimmed, and an empty one is refused", async () => {
  expect(load("", { environment: { CARILLON_LISTEN_TOKEN: "secret\n" } }).tokens).toEqual(["secret"]);
  expect(() => load("", { environment: { CARILLON_LISTEN_TOKEN: "" } })).toThrow("is empty");
  await using node = await open({ token: "secret\n" });
  expect(() => node.changeTokens([""])).toThrow("not empty");
  expect(await statusOf(sender(node, "secret")("GET /v1/cluster"))).toBe(200);
});

slow.test(
  "hosts may have a scheme or a port",
  inRealTime(async () => {
    await using node = await open({ http, hosts: ["a.example:8443", "https://b.example/"] });
    const statusFor = (host: string): Promise<number> =>
      statusOf(fetch(`${node.url}/v1/cluster`, { headers: { host } }));
    expect(await Promise.all(["a.example:8443", "b.example", "c.example"].map(statusFor))).toEqual([
      200,
      200,
      403,
    ]);
  }),
);

test("kv count passes on --at, and cluster commands --timeout", async () => {
  await using node = await open({ http });
  const { version } = await node.kv.add("k/", "1");
  await node.kv.add("k/", "2");
  expect((await runProgram(["kv", "count", "--at", version, "--url", node.url!])).stdout).toBe("1\n");
  const timeouts: (string | null)[] = [];
  await using proxy = await startServer((request) => {
    timeouts.push(request.headers.get("carillon-timeout"));
    return node.fetch(request);
  });
  await runProgram(["nodes", "drain", "local", "--dry-run", "--timeout", "50s", "--url", proxy.url]);
  expect(parseInt(timeouts.at(-1)!)).toBeGreaterThan(30_000);
  await runProgram(["recover", "--timeout", "50s", "--url", proxy.url]);
  expect(parseInt(timeouts.at(-1)!)).toBeGreaterThan(30_000);
  for (const words of [["kv", "watch", "--count=1"], ["lock", "l", "--", "true"]]) {
    const { code, stderr } = await runProgram(["--timeout=5s", `--url=${node.url}`, ...words]);
    expect([code, stderr]).toEqual([2, expect.stringContaining("--timeout would not end")]);
  }
});

test("an added node ignores the global data of a file that does not list it", () => {
  const file = '[[nodes]]\nname = "a"\nregion = "fra"\n[regions.fra]\n[global]\nprefixes = ["global/"]\n';
  expect(load(file, { own: { name: "b", link: "b.example:4101" } }).topology.nodes).toMatchObject([{
    name: "b",
  }]);
});
