/** Every setting has its effect. A new one does not compile here until it has a case. */
import { expect, spyOn, test } from "bun:test";
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { SettingKey } from "../../../edge/config/settings.ts";
import * as nodes from "../../../edge/node/open.ts";
import { newNodeKey, type NodeOptions, open } from "../../../mod.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { freePorts } from "../../harness/ports.ts";
import { Running, runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

interface Started {
  readonly running: Running;
  readonly status: ClusterStatus;
  readonly metrics: string;
  readonly request: (path: string, init?: RequestInit) => Promise<Response>;
}

/**
 * `shows`: the effect at a single node. `passes`: the effect needs peers, S3 or certificates, and is tested with them, so this is
 * the option of the node that has to get the value.
 */
type Case =
  | { readonly value: string; readonly shows: (node: Started) => unknown }
  | { readonly value: string; readonly passes: (options: NodeOptions) => unknown };

const token = "root-0123456789abcdef0123456789";
const origin = "https://pr1.preview.example";
const shows = (value: string, shows: (node: Started) => unknown): Case => ({ value, shows });
const passes = (value: string, passes: (options: NodeOptions) => unknown): Case => ({ value, passes });
const credentialsOf = ({ backup }: NodeOptions) =>
  (backup!.credentials as () => Record<"accessKeyId" | "secretAccessKey" | "sessionToken", string>)();

/** Two settings are for the command and not for its node, and are tested with removals and with the safety checks. */
function casesIn(
  root: string,
  [http, etcd, link]: readonly number[],
): Record<Exclude<SettingKey, "node.whenRemoved" | "listen.plaintext">, Case> {
  return {
    "node.name": shows("ada", ({ status }) => status.node === "ada"),
    "node.region": shows("fra", ({ status }) => status.nodes[0]!.region === "fra"),
    "node.zone": passes("fra-a", ({ zone }) => zone),
    "node.host": passes("m1.example", ({ host }) => host),
    "node.data": shows(`${root}/data`, () => readdirSync(`${root}/data`).length > 0),
    "node.key": passes(`${root}/key`, ({ keyFile }) => keyFile),
    "node.join": passes(`${root}/join`, ({ joinFile }) => joinFile),
    "node.memoryMb": shows("9000", ({ status }) => status.memory!.budgetBytes === 9_000 * 2 ** 20),
    "node.watches": shows("1", async ({ request }) => {
      const responses = [await request("/v1/watch?key=a"), await request("/v1/watch?key=a")];
      for (const { body } of responses) await body!.cancel();
      return responses.map(({ status }) => status).join() === "200,429";
    }),
    "node.cacheMb": passes("3", ({ checkpoints }) => checkpoints!.cacheBytes! / 2 ** 20),
    "node.stateCheck": passes("700ms", ({ checkpoints }) => `${checkpoints!.stateCheckMs}ms`),
    "node.slowRequest": passes("7ms", ({ slowRequestMs }) => `${slowRequestMs}ms`),
    "store.valueKb": shows(
      "1100",
      async ({ request }) =>
        (await request("/v1/kv/large", { method: "PUT", body: new Uint8Array(1_100 << 10) })).ok,
    ),
    "store.historyMb": passes("7", ({ store }) => store!.historyMb),
    "store.history": shows("1m", ({ status }) => status.history![0]!.keepMs === 60_000),
    "backup.to": shows(
      `${root}/{region}`,
      () => until("a backup begins", () => existsSync(`${root}/fra`)).then(() => true),
    ),
    "backup.regions": passes("iad=s3://b/p", ({ backup }) => `iad=${backup!.regions!.iad}`),
    "backup.every": shows("2s", ({ metrics }) => metrics.includes("carillon_backup_interval_seconds 2\n")),
    "backup.keep": passes("7", ({ backup }) => backup!.keep),
    "backup.keepDays": passes("3", ({ backup }) => backup!.keepDays),
    "backup.recipients": passes("age1a,age1b", ({ backup }) => backup!.recipients),
    "backup.endpoint": passes("https://s3.example", ({ backup }) => backup!.endpoint),
    "backup.s3Region": passes("north", ({ backup }) => backup!.s3Region),
    "backup.ca": passes(`${root}/s3.pem`, ({ backup }) => backup!.ca),
    "backup.accessKeyId": passes("id", (options) => credentialsOf(options).accessKeyId),
    "backup.secretAccessKey": passes("secret", (options) => credentialsOf(options).secretAccessKey),
    "backup.sessionToken": passes("session", (options) => credentialsOf(options).sessionToken),
    "listen.http": shows(
      `127.0.0.1:${http}`,
      ({ running }) => String(running.first["http"]).endsWith(`:${http}`),
    ),
    "listen.link": passes(String(link), (options) => options.link!.port),
    "listen.etcd": passes(String(etcd), (options) => options.etcd!.port),
    "listen.token": shows(
      token,
      async ({ request }) => (await request("/v1/cluster", { headers: {} })).status === 401,
    ),
    "listen.hosts": passes("a.example,b.example", ({ hosts }) => hosts),
    "listen.origins": shows(
      "https://*.preview.example",
      async ({ request }) =>
        (await request("/livez", { headers: { origin } })).headers.get("access-control-allow-origin") ===
          origin,
    ),
    "listen.denoKv": shows(
      "off",
      async ({ request }) => (await request("/v1/deno/app", { method: "POST" })).status === 404,
    ),
    "tls.cert": passes(`${root}/cert.pem`, ({ tls }) => tls!.cert),
    "tls.key": passes(`${root}/key.pem`, ({ tls }) => tls!.key),
    "tls.ca": passes(`${root}/ca.pem`, ({ tls }) => tls!.ca),
    "tls.etcdClientCa": passes(`${root}/clients.pem`, ({ tls }) => tls!.etcdClientCa),
    "cluster.name": shows("shop", ({ status }) => status.cluster === "shop"),
    "cluster.id": passes("ab".repeat(16), ({ clusterId }) => clusterId),
    "cluster.restoredFrom": passes("monday", ({ topology }) => topology!.restoredFrom),
    "cluster.merge": passes("rr", ({ topology }) => topology!.merge),
    "cluster.turn": passes("7", ({ topology }) => topology!.turn),
    "cluster.skipRate": passes("700", ({ topology }) => topology!.skipRate),
    "cluster.skipIntervalMs": passes("7", ({ topology }) => topology!.skipIntervalMs),
    "link.driver": passes("udp", ({ links }) => links!.driver),
    "link.mtu": passes("1400", ({ links }) => links!.mtuBytesMax),
    "link.trace": passes(`${root}/trace`, ({ links }) => links!.trace),
    "durability.ack": shows("async", ({ status }) => status.durability === "async"),
  };
}

async function prepared(kind: "shows" | "passes") {
  const root = mkdtempSync(join(tmpdir(), "carillon-settings-"));
  const cases = Object.entries(casesIn(root, await freePorts(3))).filter(([, one]) => kind in one);
  const flags = cases.map(([key, { value }]) => `--${key}=${value}`);
  return { root, cases, flags, [Symbol.dispose]: () => rmSync(root, { recursive: true }) };
}

test("a node shows the effects of its settings", async () => {
  using given = await prepared("shows");
  await using running = await Running.start(["start", ...given.flags]);
  const url = String(running.first["http"]);
  await using client = await open(url, { token });
  const request: Started["request"] = (path, init) =>
    fetch(url + path, { headers: { authorization: `Bearer ${token}` }, ...init });
  const node = { running, request, status: await client.status(), metrics: await client.admin.metrics() };
  for (const [key, one] of given.cases) expect("shows" in one && await one.shows(node), key).toBe(true);
});

test("the other settings reach the node", async () => {
  using given = await prepared("passes");
  const file = `${given.root}/carillon.toml`;
  writeFileSync(file, `[nodes.a]\nlink = "127.0.0.1:1"\nkey = "${newNodeKey().publicKey}"`);
  using openNode = spyOn(nodes, "openNode").mockImplementation(() =>
    Promise.reject(new Error("not started"))
  );
  const { stderr } = await runProgram([
    "start",
    `--config=${file}`,
    `--node.data=${given.root}/data`,
    "--listen.http=0",
    "--node.name=a",
    ...given.flags,
  ]);
  expect(stderr).toContain("not started");
  const [options] = openNode.mock.calls[0]!;
  for (const [key, one] of given.cases) {
    expect(String("passes" in one && one.passes(options)), key).toBe(one.value);
  }
});
