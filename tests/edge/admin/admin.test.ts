/** `carillon.admin` behaves the same for an embedded node and over HTTP. */
import { describe, expect, test } from "bun:test";
import type { AdminChanges } from "../../../edge/admin/api.ts";
import { readBackup } from "../../../edge/backups/file/content.ts";
import { type Admin, CarillonError, type LocalCarillon, open } from "../../../mod.ts";
import { startServer } from "../../harness/server.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

interface Subject extends AsyncDisposable {
  readonly node: LocalCarillon;
  readonly admin: Admin;
  /** Closes what `admin` belongs to. */
  close(): Promise<void>;
}

async function start(kind: string): Promise<Subject> {
  const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "secret" });
  const owner = kind === "embedded" ? node : await open(node.url!, { token: "secret" });
  return {
    node,
    admin: owner.admin,
    close: () => owner.close(),
    async [Symbol.asyncDispose]() {
      await owner.close();
      await node.close();
    },
  };
}

async function failure(call: Promise<unknown>): Promise<CarillonError> {
  const error = await call.then(() => null, (thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(CarillonError);
  return error as CarillonError;
}

const settled = (admin: Admin): Promise<unknown> =>
  until("no change is pending", async () => (await admin.config()).pending.length === 0);

const rangesOf = async (admin: Admin): Promise<unknown> =>
  Object.fromEntries((await admin.config()).groups.map(({ name, keys }) => [name, keys]));

describe.each(["embedded", "over HTTP"])("admin, %s", (kind) => {
  test("adds a group, moves keys to it and back, and removes it", async () => {
    await using subject = await start(kind);
    const { admin, node } = subject;
    const self = (await admin.config()).nodes[0]!.name;
    await node.kv.put("é&x/1", "kept");
    const preview = await admin.addGroup("side", { acceptors: [self] }, { dryRun: true });
    expect(preview.groups.map(({ name }) => name)).toEqual(["main", "side"]);
    expect(await admin.config()).toMatchObject({ version: 0, groups: [{ name: "main" }] });

    const { version } = await admin.addGroup("side", { acceptors: [self], learners: [self] });
    expect(version).toBe(1);
    await admin.addGroup("side", { acceptors: [self] });
    expect((await admin.setGroup("side", { shape: "ring", q1: 1 })).groups[1]).toMatchObject({
      shape: "ring",
      q1: 1,
    });

    const range = { from: "é&x/", to: "é&x0" };
    const { moves } = await admin.moveKeys("side", range);
    expect(moves).toMatchObject([{ ...range, source: "main", target: "side" }]);
    await settled(admin);
    expect(await rangesOf(admin)).toMatchObject({ side: [range] });
    expect((await node.kv.get("é&x/1"))?.text()).toBe("kept");
    expect((await admin.cancelMoves("side", range)).moves).toEqual([]);
    const refused = await failure(admin.removeGroup("side"));
    expect(refused).toMatchObject({ code: "bad-request", outcome: "none" });
    expect(refused.message).toContain("has keys");

    await admin.splitKeys("é&x/5", "main");
    await settled(admin);
    expect(await rangesOf(admin)).toMatchObject({ side: [{ from: "é&x/", to: "é&x/5" }] });
    await admin.mergeKeys("é&x/");
    await settled(admin);
    await admin.removeGroup("side");
    await settled(admin);
    expect(await rangesOf(admin)).toEqual({ main: [{ from: "", to: null }] });
  });

  test("turns a single node into a region, whose group then follows its policy", async () => {
    await using subject = await start(kind);
    const { admin } = subject;
    const self = (await admin.config()).nodes[0]!.name;
    const policyNow = async (): Promise<unknown> => (await admin.config()).regions![0]!.policy;
    await admin.addRegion("local", {}, { dryRun: true });
    expect(await policyNow()).toBeNull();
    const { version, regions } = await admin.addRegion("local", { replicas: "all" });
    expect(regions).toEqual([{
      name: "local",
      nodes: [self],
      policy: { group: "main", survive: "node", replicas: "all", state: "active" },
      groups: ["main"],
      keys: [{ from: "", to: null }],
      write: { region: "local", roundTripMs: 0 },
      survives: { nodes: 0, region: false },
      survival: { nodes: 0, regions: 0 },
      storedIn: ["local"],
    }]);
    expect((await admin.addRegion("local", { replicas: "all" })).version).toBe(version);
    await admin.setRegion("local", { replicas: ["local"] });
    expect(await policyNow()).toMatchObject({ replicas: "home" });
    expect((await failure(admin.setGroup("main", { q1: 1 }))).message).toContain('belongs to region "local"');
    expect((await failure(admin.removeGroup("main"))).message).toEndWith("carillon regions remove local");

    await admin.addGroup("side", { acceptors: [self] });
    expect((await admin.moveKeys("side", { prefix: "é/" })).moves).toMatchObject([{ from: "é/", to: "é0" }]);
    await settled(admin);
    expect((await admin.moveKeys("local", { prefix: "é/" }, { dryRun: true })).moves).toMatchObject([{
      target: "main",
    }]);
    await admin.removeRegion("local", { keepGroup: true });
    expect(await policyNow()).toBeNull();
    expect((await admin.audit()).records[0]).toMatchObject({
      action: "removeRegion",
      details: "keepGroup=true",
    });
    expect(await admin.writes()).toEqual({ node: self, prefixes: [] });
  });

  test("drains a node, and refuses to remove or replace the only one", async () => {
    await using subject = await start(kind);
    const { admin } = subject;
    const self = (await admin.config()).nodes[0]!.name;
    expect((await admin.readiness()).ready).toBe(true);
    expect((await admin.drainNode(self)).nodes[0]!.state).toBe("drained");
    await until("the node is not ready", async () => !(await admin.readiness()).ready);
    expect((await admin.readiness()).checks.filter(({ ok }) => !ok)).toMatchObject([{ name: "draining" }]);
    expect((await admin.undrainNode(self)).nodes[0]!.state).toBe("member");
    expect((await failure(admin.removeNode(self))).message).toContain("is the only node");
    expect((await failure(admin.replaceNode(self, "a/b?c"))).message).toContain('no node "a/b?c"');
    expect((await failure(admin.drainNode("a/b?c"))).message).toContain('no node "a/b?c"');
    expect(await failure(admin.inviteNode("n2"))).toMatchObject({ code: "config", outcome: "none" });
  });

  test("has nothing to recover in a healthy cluster", async () => {
    await using subject = await start(kind);
    const { admin } = subject;
    const self = (await admin.config()).nodes[0]!.name;
    expect(await admin.recoveryStatus()).toEqual({ losses: [], silent: [] });
    expect(await admin.forceRecovery(["x", "y"])).toEqual({ groups: [] });
    expect((await admin.finishRecovery(["x"])).version).toBe(0);
    for (const call of [admin.forceRecovery, admin.finishRecovery]) {
      expect(await failure(call([self]))).toMatchObject({ code: "bad-request", outcome: "none" });
    }
  });

  test("reports links, metrics and events", async () => {
    await using subject = await start(kind);
    const { admin, node } = subject;
    expect(await admin.links()).toMatchObject({ node: (await node.status()).node, links: [], counts: null });
    expect(await admin.metrics()).toContain("carillon_build_info");

    const { next } = await admin.events();
    node.tell({ kind: "config-refused", reason: "first" });
    node.tell({ kind: "config-refused", reason: "second" });
    const page = await admin.events({ after: next, limit: 1 });
    expect(page.events).toHaveLength(1);
    expect(page.next).toBe(page.events[0]!.id);

    const stop = new AbortController();
    const reasons: string[] = [];
    const following = async (): Promise<void> => {
      for await (const event of admin.followEvents({ after: next, signal: stop.signal })) {
        if (event.kind !== "config-refused") continue;
        expect(event.text).toContain(event.reason);
        if (reasons.push(event.reason) === 2) node.tell({ kind: "config-refused", reason: "third" });
        if (reasons.length === 3) stop.abort();
      }
    };
    expect((await failure(following())).code).toBe("cancelled");
    expect(reasons).toEqual(["first", "second", "third"]);
  });

  test("streams a backup", async () => {
    await using subject = await start(kind);
    await subject.node.kv.put("a", "{\n");
    const parts = await Array.fromAsync(readBackup(subject.admin.backup(), "the backup"));
    expect(parts.flatMap(({ kind, content }) => kind === "keys" ? content : [])).toHaveLength(1);
  });

  test("rejects arguments that would be misread, and changes nothing", async () => {
    await using subject = await start(kind);
    const self = (await subject.admin.config()).nodes[0]!.name;
    const admin = subject.admin as unknown as Record<string, (...given: unknown[]) => Promise<unknown>>;
    const calls: [parameter: string, method: keyof Admin, ...given: unknown[]][] = [
      ["dryrun", "drainNode", self, { dryrun: true }],
      ["dryRun", "drainNode", self, { dryRun: "yes" }],
      ["options", "drainNode", self, true],
      ["options", "drainNode", self, {}, { dryRun: true }],
      ["options", "drainNode", self, new AbortController().signal],
      ["timeoutMs", "drainNode", self, { timeoutMs: -1 }],
      ["dryRun", "forceRecovery", ["x"], { dryRun: true }],
      ["start", "moveKeys", "main", { start: "a/" }],
      ["prefix", "moveKeys", "main", { prefix: "" }],
      ["prefix", "moveKeys", "main", { prefix: "a/", to: "b" }],
      ["survive", "addRegion", "local", { survive: "zone" }],
      ["replicas", "setRegion", "local", { replicas: "fra" }],
      ["keep", "removeRegion", "local", { keep: true }],
      ["range", "moveKeys", "main"],
      ["from", "moveKeys", "main", { from: "\ud800" }],
      ["group", "moveKeys", "..", {}],
      ["name", "removeNode", ""],
      ["name", "removeNode", undefined],
      ["acceptors", "addGroup", "side", { acceptors: [] }],
      ["acceptors", "addGroup", "side", { acceptors: self }],
      ["acceptors", "setGroup", "main", { acceptors: [`${self},${self}`] }],
      ["shape", "setGroup", "main", { shape: "mesh" }],
      ["q1", "setGroup", "main", { q1: 0.5 }],
      ["key", "splitKeys", "", "main"],
      ["after", "events", { after: "yesterday" }],
    ];
    for (const [parameter, method, ...given] of calls) {
      const { code, outcome, facts } = await failure(admin[method]!(...given));
      expect([method, code, outcome, facts]).toEqual([method, "bad-request", "none", { parameter }]);
    }
    expect((await subject.admin.config()).version).toBe(0);
  });

  test("changes nothing after an abort, and throws once it is closed", async () => {
    await using subject = await start(kind);
    const { admin } = subject;
    const self = (await admin.config()).nodes[0]!.name;
    const cancelled = await failure(admin.drainNode(self, { signal: AbortSignal.abort() }));
    expect(cancelled).toMatchObject({ code: "cancelled", outcome: "none" });
    // Changes are ordered, so this one would come second.
    expect((await admin.setGroup("main", { shape: "ring" })).nodes[0]!.state).toBe("member");
    await subject.close();
    for (
      const call of [
        admin.config,
        admin.metrics,
        () => admin.drainNode(self),
        () => Array.fromAsync(admin.backup()),
      ]
    ) {
      expect(await failure(call())).toMatchObject({ code: "closed", outcome: "none" });
    }
  });
});

test("an embedded change that is cancelled at any step reports a true outcome", async () => {
  await using node = await open({});
  const { admin } = node;
  const self = (await admin.config()).nodes[0]!.name;
  const outcomes = new Set<string>();
  for (let ticks = 0; !outcomes.has("done"); ticks++) {
    const stop = new AbortController();
    const drained = admin.drainNode(self, { signal: stop.signal }).then(
      () => "done",
      ({ outcome }) => outcome,
    );
    for (let tick = 0; tick < ticks; tick++) await new Promise(setImmediate);
    stop.abort();
    const outcome = await drained;
    outcomes.add(outcome);
    // Two ordered changes, so that a proposal that was still in flight has been applied.
    await admin.setGroup("main", { shape: "ring" });
    const { nodes } = await admin.setGroup("main", { shape: "star" });
    if (outcome !== "unknown") expect(nodes[0]!.state).toBe(outcome === "none" ? "member" : "drained");
    await admin.undrainNode(self);
  }
  expect(outcomes).toContain("none");
});

test("an embedded node needs no token for its own calls, but a client does", async () => {
  await using subject = await start("embedded");
  subject.node.changeTokens(["rotated"]);
  expect(await subject.admin.metrics()).toContain("carillon_build_info");
  await using stranger = await open(subject.node.url!);
  expect(await failure(stranger.admin.config())).toMatchObject({ code: "unauthenticated" });
  expect(await failure(stranger.admin.removeNode("x"))).toMatchObject({
    code: "unauthenticated",
    outcome: "none",
  });
});

describe("a client whose node misbehaves", () => {
  const changes: Readonly<Record<keyof AdminChanges, readonly unknown[]>> = {
    inviteNode: ["n"],
    removeNode: ["n"],
    replaceNode: ["n", "m"],
    drainNode: ["n"],
    undrainNode: ["n"],
    addRegion: ["r", {}],
    setRegion: ["r", { replicas: "all" }],
    removeRegion: ["r", {}],
    addGlobal: ["p/", {}],
    removeGlobal: ["p/", {}],
    addGroups: [[]],
    addGroup: ["g", { acceptors: ["n"] }],
    setGroup: ["g", { q1: 1 }],
    removeGroup: ["g"],
    moveKeys: ["g", {}],
    cancelMoves: ["g", {}],
    moveLogs: ["g", { name: "jobs" }],
    cancelLogMoves: ["g", {}],
    splitKeys: ["k", "g"],
    mergeKeys: ["k"],
    forceRecovery: [["n"]],
    finishRecovery: [["n"]],
    repair: [],
    abandonRecovery: [],
    finishUpgrade: [],
    announceRestore: [],
    beginRestore: ["monday"],
    finishRestore: [],
  };

  test("a change whose response is unusable has an unknown outcome, and is sent once", async () => {
    let requests = 0;
    await using server = await startServer(
      () => (requests++, new Response("{}", { headers: { "carillon-position": "0" } })),
    );
    await using client = await open(server.url);
    const admin = client.admin as unknown as Record<string, (...given: unknown[]) => Promise<unknown>>;
    for (const [method, given] of Object.entries(changes)) {
      expect([method, (await failure(admin[method]!(...given))).outcome]).toEqual([method, "unknown"]);
    }
    expect(requests).toBe(Object.keys(changes).length);
    expect((await failure(client.admin.removeNode("n", { dryRun: true }))).outcome).toBe("none");
    expect((await failure(client.admin.config())).outcome).toBe("none");
  });

  test("a change without a response has an unknown outcome, but a dry run has none", async () => {
    let stop = new AbortController();
    await using server = await startServer(({ signal }) => {
      stop.abort();
      return new Promise((resolve) => signal.addEventListener("abort", () => resolve(new Response())));
    });
    await using client = await open(server.url);
    for (const [dryRun, outcome] of [[false, "unknown"], [true, "none"]] as const) {
      stop = new AbortController();
      const error = await failure(client.admin.removeNode("n", { dryRun, signal: stop.signal }));
      expect(error).toMatchObject({ code: "cancelled", outcome });
    }
  });

  test("a backup throws wherever it is cut off, and reports the node's error", async () => {
    await using node = await open({});
    await node.kv.put("a", "{\n");
    const whole = new Uint8Array(Buffer.concat(await Array.fromAsync(node.admin.backup())));
    let body: Uint8Array<ArrayBuffer> = whole;
    const headers = { "content-type": "application/vnd.carillon.backup" };
    await using server = await startServer(() => new Response(body, { headers }));
    await using client = await open(server.url);
    expect(Buffer.concat(await Array.fromAsync(client.admin.backup())).equals(whole)).toBe(true);
    for (let length = 1; length < whole.byteLength; length++) {
      body = whole.subarray(0, length);
      expect([length, (await failure(Array.fromAsync(client.admin.backup()))).code]).toEqual([
        length,
        "unreachable",
      ]);
    }
    body = new TextEncoder().encode('carillon backup 1\n\n{"code":"closed","detail":"it is closing"}');
    expect((await failure(Array.fromAsync(client.admin.backup()))).message).toBe(
      "Cannot read the backup: it is closing",
    );
  });
});
