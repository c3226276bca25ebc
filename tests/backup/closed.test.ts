/** Data that is closed for a restore: running applications are refused until it is back, and never find it absent. */
import { runtime } from "#runtime";
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { CarillonError } from "../../core/errors.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { parseInvitation } from "../../edge/cluster/document/invitation.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import { join as joinCluster } from "../../edge/node/membership/join.ts";
import { SnapshotRead } from "../../edge/protocols/facades/deno/messages.ts";
import { encode } from "../../edge/protocols/facades/protobuf.ts";
import type { Carillon } from "../../services/api.ts";
import { movesEnded } from "../edge/cluster/lagging.ts";
import { hasCatalog } from "../harness/catalog.ts";
import { Cluster } from "../harness/cluster.ts";
import { reaching } from "../harness/marks.ts";
import { freePorts } from "../harness/ports.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";

const token = "the-root-token-of-this-test";
const regions = ["fra", "iad", "sin"];
const grants = [
  { kind: "keys", prefix: "", rights: ["read", "write"] },
  { kind: "logs", prefix: "", rights: ["read", "append", "consume", "manage"] },
] as const;
const local = { consistency: "local" } as const;

async function start(restoredFrom?: string): Promise<Cluster> {
  const topology = parseCluster({
    nodes: regions.map((name) => ({ name, region: name })),
    regions: regions.map((name) => ({ name })),
    ...restoredFrom && { restoredFrom },
  });
  const cluster = await Cluster.start(withMeta(topology), {
    delayMs: () => 5,
    durability: "sync",
    hasPageCache: true,
    options: (name) => ({ token, etcd: { host: "127.0.0.1", port: 2_370 + regions.indexOf(name) } }),
  });
  await cluster.settled();
  await until("the catalog has moved", () => regions.every((node) => hasCatalog(cluster.at(node))));
  return cluster;
}

function run(cluster: Cluster, line: string): ReturnType<Cluster["carillon"]> {
  return cluster.carillon("fra", line.split(" "), { env: { CARILLON_TOKEN: token } });
}

async function succeed(cluster: Cluster, line: string): Promise<string> {
  const { code, stdout, stderr } = await run(cluster, line);
  expect(code, stderr).toBe(0);
  return stdout + stderr;
}

/** The name of the log `jobs` does not tell its region. */
async function fillAndSave(cluster: Cluster, file: string): Promise<void> {
  const sin = cluster.node("sin");
  for (const region of regions) await sin.kv.put(`${region}/saved`, "old");
  await sin.log("jobs").create({ consumers: ["worker"] });
  await sin.log("jobs").append("old");
  await sin.log("moved").create({ group: "iad" });
  await succeed(cluster, `backup save ${file}`);
}

function backupFile(): Disposable & { readonly path: string } {
  const directory = mkdtempSync(join(tmpdir(), "carillon-closed-"));
  return { path: join(directory, "monday"), [Symbol.dispose]: () => rmSync(directory, { recursive: true }) };
}

async function lose(cluster: Cluster, node: string): Promise<void> {
  cluster.kill(node);
  await until(
    "the loss is detected",
    async () => (await cluster.node("fra").admin.recoveryStatus()).silent.includes(node),
  );
}

/** Each is true only if it has seen sin's data. */
const calls: Readonly<Record<string, (api: Carillon) => Promise<boolean>>> = {
  get: async ({ kv }) => await kv.get("sin/saved") !== null,
  "local get": async ({ kv }) => await kv.get("sin/saved", local) !== null,
  scan: async ({ kv }) => (await kv.scan()).entries.some(({ key }) => key === "sin/saved"),
  count: async ({ kv }) => (await kv.count({ prefix: "sin/" })).count > 0,
  put: async ({ kv }) => !(await kv.put("sin/saved", "new", { ifVersion: null })).ok,
  txn: async (api) => !(await api.txn().check("sin/saved", null).put("fra/early", "").commit()).ok,
  async watch({ kv }) {
    for await (const { kind } of kv.watch({ prefix: "sin/" }, { signal: AbortSignal.timeout(2_000) })) {
      return kind === "put";
    }
    return false;
  },
  create: async (api) => (await api.log("jobs").create()).next > 0,
  read: async (api) => (await api.log("jobs").read(local)).records.length > 0,
  append: async (api) => !(await api.log("jobs").append("new", { expect: 0 })).ok,
  consumers: async (api) => (await api.log("jobs").consumers()).length > 0,
  logs: async (api) => (await api.logs()).some(({ name }) => name === "jobs"),
};

/** Repeats each call until it has a result. Resolves to those that did not find the data, or were not told to retry. */
async function applications(cluster: Cluster, apis: readonly Carillon[]): Promise<string[]> {
  const results = apis.flatMap((api) =>
    Object.entries(calls).map(async ([name, call]) => {
      for (;; await cluster.sleep(150)) {
        try {
          return await call(api) ? [] : [name];
        } catch (error) {
          const { retryable, code, message } = error as CarillonError;
          if (!retryable && code !== "cancelled") return [`${name}: ${message}`];
        }
      }
    })
  );
  return (await Promise.all(results)).flat();
}

async function expectClosed(call: Promise<unknown>, backup = "monday"): Promise<void> {
  expect(await call.then(() => ({}), (error) => ({ ...error })))
    .toMatchObject({ code: "joining", outcome: "none", retryable: true, facts: { restoring: backup } });
}

function etcd(cluster: Cluster, path: string, body: object): Promise<Response> {
  const request = { method: "POST", headers: { authorization: token }, body: JSON.stringify(body) };
  return fetch(`${cluster.node("iad").etcdUrl}/v3/${path}`, request);
}

slow.test(
  "applications wait for a region that is given up, while the others serve",
  reaching(["restore: an application is refused", "restore: a lost log is replaced"], async () => {
    using file = backupFile();
    await using cluster = await start();
    await fillAndSave(cluster, file.path);
    await cluster.node("sin").log("unsaved").create();
    await cluster.node("sin").admin.moveLogs("sin", { name: "moved" });
    await movesEnded(cluster);
    await lose(cluster, "sin");
    const [fra, iad] = [cluster.node("fra"), await cluster.client("iad", token)];
    const wrong = applications(cluster, [fra, iad]);
    expect((await run(cluster, "recover")).stderr).toContain("carillon rollout restore --region sin");
    expect((await run(cluster, "recover --lose iad,sin --give-up sin --restoring monday")).code).not.toBe(0);
    expect((await run(cluster, "recover --lose sin --give-up iad --restoring monday")).stderr).toContain(
      "--give-up sin --restoring monday",
    );
    await succeed(cluster, "recover --lose sin --give-up sin --restoring monday");
    await cluster.restart(["iad"]);
    await cluster.ready("iad");

    for (const api of [fra, iad]) {
      await expectClosed(api.kv.put("sin/early", ""));
      await expectClosed(api.kv.deleteRange({ prefix: "sin/" }));
      await expectClosed(api.log("jobs").create({ group: "fra" }));
      await expectClosed(api.log("jobs").delete());
      await expectClosed(api.log("sin/early").create());
      const { version } = await api.kv.put("fra/new", "", { strict: true }) as { version: string };
      expect(await api.kv.get("iad/saved", { consistency: "session", after: version, strict: true })).not
        .toBeNull();
      expect((await api.txn().put("fra/new", "").put("iad/new", "").commit()).ok).toBe(true);
      expect((await api.log("new").create()).group).toBe("fra");
    }
    await expect(fra.admin.moveKeys("fra", { prefix: "sin/" })).rejects.toThrow("is closed for a restore");
    await expect(fra.admin.removeRegion("sin", { to: "fra" })).rejects.toThrow("is closed for a restore");
    expect((await run(cluster, `backup save ${file.path}`)).stderr).toContain("group sin is closed");
    expect(await succeed(cluster, `backup save ${file.path}-rest --partial`)).toContain("logs jobs (sin)");
    expect((await run(cluster, "doctor")).stdout).toContain("group sin is closed until backup monday");
    expect(await iad.admin.metrics()).toContain("carillon_restoring 1");
    const { position: meanwhile } = await fra.kv.read("fra/new");

    await succeed(cluster, `backup restore ${file.path} --group sin --existing keep --layout keep`);
    expect(await iad.kv.get("sin/saved")).not.toBeNull();
    expect(await wrong).toEqual([]);
    expect(await iad.logs()).toMatchObject([{ name: "jobs", group: "sin", generation: 1, next: 1 }, {
      name: "moved",
      group: "sin",
    }, {
      name: "new",
    }]);
    await expect(iad.kv.get("sin/saved", { at: meanwhile })).rejects.toMatchObject({ code: "compacted" });
    expect((await iad.admin.config()).lostGroups).toMatchObject([{ name: "sin", isRestored: true }]);
    expect(await iad.admin.check()).toEqual({ findings: [], unchecked: [] });
    expect(await iad.admin.metrics()).toContain("carillon_restoring 0");
  }),
);

slow.test("a cluster that is bootstrapped for a restore is closed until it opens once", async () => {
  using file = backupFile();
  let stored: string;
  {
    await using lost = await start();
    // At another node than below, since both simulations draw the same random numbers.
    stored = (await lost.node("iad").admin.createToken("app", { grants })).token!;
    await etcd(lost, "lease/grant", { ID: "7", TTL: "600" });
    await etcd(lost, "kv/put", { key: btoa("leader"), value: btoa("a"), lease: "7" });
    await fillAndSave(lost, file.path);
  }
  await using cluster = await start("monday");
  const app = await cluster.client("iad", stored);
  const wrong = applications(cluster, [cluster.node("sin"), app]);
  await expectClosed(app.kv.get("iad/saved"));
  expect((await etcd(cluster, "kv/range", { key: btoa("leader") })).status).toBe(503);
  expect((await etcd(cluster, "lease/timetolive", { ID: "7" })).status).toBe(503);
  const other = (await cluster.node("fra").admin.createToken("other", { grants })).token!;
  const statusFor = async (bearer: string): Promise<number> => {
    const headers = { authorization: `Bearer ${bearer}`, "carillon-restore": "1" };
    return (await fetch(`${cluster.url("fra")}/v1/kv/sin/saved`, { headers })).status;
  };
  expect([await statusFor(other), await statusFor(token)]).toEqual([503, 404]);
  const { position: meanwhile } = await cluster.at("sin").forRestore.kv.read("sin/saved", { at: "1ms ago" });
  await cluster.sleep(3_000);

  await succeed(cluster, `backup restore ${file.path}`);
  expect(await wrong).toEqual([]);
  expect(await (await etcd(cluster, "kv/range", { key: btoa("leader") })).json()).toMatchObject({
    kvs: [{ lease: "7" }],
  });
  await expect(app.kv.get("sin/saved", { at: meanwhile })).rejects.toMatchObject({ code: "compacted" });
  expect(cluster.notices.filter((notice) => notice.includes("closed until"))).toEqual([]);
  await cluster.restart(regions);
  await cluster.ready();
  expect(await app.kv.get("sin/saved", local)).not.toBeNull();
  expect(await app.admin.whoami()).toMatchObject({ name: "app" });
});

slow.test("the setting also closes Deno KV and invited nodes, and costs no history if nothing is restored", async () => {
  using data = backupFile();
  await using cluster = await start("monday");
  const { kv } = cluster.at("sin").forRestore;
  const { version } = await kv.put("sin/saved", "old") as { version: string };
  await kv.put("sin/saved", "new");
  const link = `127.0.0.1:${(await freePorts(1))[0]}`;
  const { invitation } = await cluster.node("fra").admin.inviteNode("fra-2", { region: "fra", link });
  await using invited = await joinCluster({ data: data.path }, parseInvitation(invitation!), runtime);
  await invited.ready(30_000);
  const readByDeno = async (): Promise<number> => {
    const headers = {
      authorization: `Bearer ${token}`,
      "content-type": "application/x-protobuf",
      "x-denokv-version": "3",
    };
    const body = Buffer.from(
      encode(SnapshotRead, { ranges: [{ start: Uint8Array.of(0), end: Uint8Array.of(255), limit: 1 }] }),
    );
    return (await fetch(`${cluster.url("iad")}/v1/deno/app/snapshot_read`, { method: "POST", headers, body }))
      .status;
  };
  expect(await readByDeno()).toBe(503);
  await expectClosed(invited.kv.get("fra/saved", local));

  await succeed(cluster, "backup open");
  expect(await readByDeno()).toBe(200);
  expect((await invited.kv.get("sin/saved", { at: version }))!.text()).toBe("old");
});

test("a replica refuses the calls of a node that has not heard of the closing", async () => {
  await using cluster = await start();
  const [fra, iad] = [cluster.node("fra"), cluster.node("iad")];
  const { version } = await fra.kv.put("sin/saved", "old") as { version: string };
  const watching = expectClosed(Array.fromAsync(fra.kv.watch({ prefix: "sin/" }, { after: version })));
  cluster.at("iad").restoreGate.adopt = () => {};
  await succeed(cluster, "backup close monday --group sin");
  await watching;
  await expectClosed(iad.kv.put("sin/early", ""));
  await expectClosed(iad.kv.get("sin/saved", local));
  await succeed(cluster, "backup open");
  expect(await iad.kv.get("sin/saved", { at: version })).not.toBeNull();
});

slow.test(
  "a local read waits if the opening overtakes the restored data",
  reaching(["restore: a read waits for the restored data"], async () => {
    await using cluster = await start();
    await succeed(cluster, "regions set sin --replicas all");
    await succeed(cluster, "backup close monday --group sin");
    const heal = cluster.cut(["iad"], ["sin"]);
    await cluster.at("sin").forRestore.kv.put("sin/saved", "old");
    await succeed(cluster, "backup open --group sin");
    const read = cluster.node("iad").kv.get("sin/saved", local);
    heal();
    expect(await read).not.toBeNull();
  }),
);

slow.test(
  "a closed group stays closed if it is lost again, or its opening is interrupted",
  reaching(["restore: about to open"], async () => {
    await using cluster = await start();
    await cluster.node("sin").log("jobs").create();
    await lose(cluster, "sin");
    await cluster.node("iad").admin.finishRecovery(["sin"], { giveUp: ["sin"], restoring: "monday" });
    await lose(cluster, "iad");
    await cluster.sleep(3_000);
    await succeed(cluster, "recover --lose iad --give-up iad,sin --restoring tuesday");
    await succeed(cluster, "backup open --group iad");
    expect(await cluster.node("fra").kv.get("iad/saved")).toBeNull();
    await expectClosed(cluster.node("fra").log("jobs").create());

    void cluster.node("fra").admin.finishRestore();
    await cluster.pauseAt("restore: about to open");
    cluster.cutPower("fra");
    await cluster.open("fra");
    await expectClosed(cluster.node("fra").kv.get("sin/saved", local));
    await cluster.ready("fra");
    await succeed(cluster, "backup open");
    expect(await cluster.node("fra").logs()).toEqual([]);
  }),
);
