/** A node at which all writes fail says so, in `doctor` and in the metric behind the alert. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { Admission } from "../../../edge/access/admission.ts";
import type { Finding } from "../../../edge/cli/doctor/findings.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import type { Upgraded } from "../../../services/call/levels/upgraded.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const metric = 'carillon_unmet_goals{kind="writes-failing"} 1';

async function start(count: number, options: ClusterOptions = {}): Promise<Cluster> {
  const nodes = Array.from({ length: count }, (_, at) => ({ name: `n${at + 1}` }));
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })), {
    durability: "sync",
    hasPageCache: true,
    ...options,
  });
  await cluster.settled();
  await cluster.node("n1").kv.put("secret", "0");
  return cluster;
}

/** Calls `write` every `everyMs`, and returns the codes of its errors. */
async function repeat(
  cluster: Cluster,
  forMs: number,
  write: () => Promise<unknown>,
  everyMs: number = 2_000,
): Promise<string[]> {
  const codes = new Set<string>();
  for (let ms = 0; ms < forMs; ms += everyMs) {
    write().catch(({ code }) => codes.add(code));
    await cluster.sleep(everyMs);
  }
  return [...codes];
}

async function isReported(cluster: Cluster, node: string = "n1"): Promise<boolean> {
  const { unmet } = await cluster.node(node).admin.unmet();
  return unmet.some(({ kind, subject }) => kind === "writes-failing" && subject === node);
}

/** The text and remedy of the one finding about writes. */
async function diagnosis(cluster: Cluster, node: string = "n1"): Promise<string> {
  const { code, stdout } = await cluster.carillon(node, ["doctor", "--json"]);
  const findings = (JSON.parse(stdout).findings as Finding[]).filter(({ what }) => what === "writes");
  expect([code, findings.map(({ level }) => level)]).toEqual([1, ["wrong"]]);
  expect(await cluster.node("n1").admin.metrics()).toContain(metric);
  return `${findings[0]!.text} → ${findings[0]!.remedy}`;
}

test("a journal that cannot be trimmed is reported without traffic, until it is trimmed", async () => {
  let isBroken = false;
  const runtime = (runtime: Runtime): Runtime => ({
    ...runtime,
    async openDisk(root) {
      const disk = await runtime.openDisk(root);
      const unlessBroken =
        <A extends unknown[], T>(act: (file: string, ...args: A) => Promise<T>) =>
        (file: string, ...args: A): Promise<T> =>
          isBroken && file.includes("checkpoint") ? Promise.reject(new Error("EACCES")) : act(file, ...args);
      const { preallocate, replace, open } = disk;
      return {
        ...disk,
        preallocate: unlessBroken(preallocate),
        replace: unlessBroken(replace),
        open: unlessBroken(open),
      };
    },
  });
  await using cluster = await start(1, {
    runtime,
    segmentBytes: 256 << 10,
    options: () => ({ checkpoints: { everyBytes: 256 << 10, slackBytes: 2 << 20 } }),
  });
  const { kv } = cluster.node("n1");
  isBroken = true;
  expect(await repeat(cluster, 8_000, () => kv.put("a", new Uint8Array(50_000)), 100)).toEqual([
    "overloaded",
  ]);
  expect(await isReported(cluster)).toBe(false);
  await cluster.sleep(100_000);
  expect(await diagnosis(cluster)).toMatch(
    /^n1 refuses all writes \(overloaded\): the journal .* a checkpoint has to be written first .* → its journal shrinks/,
  );
  expect((await fetch(`${cluster.url("n1")}/readyz`)).status).toBe(200);
  isBroken = false;
  await cluster.sleep(60_000);
  expect(await isReported(cluster)).toBe(false);
  await kv.put("a", "1");
});

test.each([undefined, 300])(
  "a hanging disk is reported until a write succeeds (timeout: %p)",
  async (timeoutMs) => {
    await using cluster = await start(1);
    const [{ kv }, { disk }] = [await cluster.client("n1"), cluster.machine("n1")];
    disk.faults = { ...disk.faults, slowsOnlyJournalSyncs: true };
    disk.slowMs = 60_000;
    await repeat(cluster, 50_000, () => kv.put("secret", "1", timeoutMs === undefined ? {} : { timeoutMs }));
    const found = await diagnosis(cluster);
    expect(found).toMatch(
      /^the last \d+ writes at n1 have all failed \(timeout\): no response .* check its disk/,
    );
    expect(found).not.toContain("secret");
    disk.slowMs = 0;
    await repeat(cluster, 74_000, () => kv.put("secret", "2"));
    expect(await isReported(cluster)).toBe(false);
  },
);

test("a lost quorum is reported, and no longer once the writers have left", async () => {
  await using cluster = await start(3);
  cluster.kill("n2", "n3");
  await cluster.sleep(3_000);
  expect(await repeat(cluster, 40_000, () => cluster.node("n1").kv.put("secret", "1"))).toEqual([
    "no-quorum",
  ]);
  expect(await diagnosis(cluster)).toMatch(/\(no-quorum\): group main has no quorum.* → start or reconnect/);
  await cluster.open("n2", "n3");
  await cluster.sleep(36_000);
  expect(await isReported(cluster)).toBe(false);
});

test("the report outlasts the pauses of a rare writer, and callers' errors do not end it", async () => {
  await using cluster = await start(1);
  const { kv } = cluster.node("n1");
  using _ = spyOn(cluster.running("n1").orderer, "propose").mockImplementation(() => {
    throw new TypeError("a bug that quotes a secret");
  });
  await repeat(cluster, 180_000, () => kv.put("a", "1"), 60_000);
  await expect(kv.put("", "1")).rejects.toMatchObject({ code: "bad-key" });
  expect(await diagnosis(cluster)).toContain("(internal): an unexpected exception was thrown");
});

test("doctor at any node reports a node that admits no request", async () => {
  await using cluster = await start(3);
  const { admission } = cluster.node("n1").components.access() as { admission: Admission };
  const held = [];
  admission.restrict(true);
  using _ = spyOn(admission, "restrict").mockImplementation(() => {});
  while (!admission.full) held.push(admission.enter(0));
  const { kv } = await cluster.client("n1");
  expect(await repeat(cluster, 40_000, () => kv.put("a", "1", { timeoutMs: 1_500 }))).toEqual(["overloaded"]);
  expect(await diagnosis(cluster, "n2")).toMatch(
    /^the last \d+ requests at n1 have all failed \(overloaded\)/,
  );
  expect(await diagnosis(cluster, "n1")).toContain("(overloaded)");
  for (const one of held) one.leave();
  await kv.put("a", "1");
  expect(await isReported(cluster)).toBe(false);
});

test("a node that waits for the cluster's command level is reported without traffic", async () => {
  await using cluster = await start(1);
  const upgraded: Upgraded = cluster.at("n1").context.upgraded;
  Object.defineProperty(upgraded, "mayUseBase", { value: false });
  await cluster.sleep(40_000);
  expect(await diagnosis(cluster)).toMatch(
    /^n1 refuses all writes \(joining\).* → .*carillon upgrade finish/,
  );
});

test("callers' errors raise no alarm", async () => {
  await using cluster = await start(3, { delayMs: () => 20 });
  const { kv, admin } = cluster.node("n1");
  await admin.setQuota("tenant/", { keys: 1 });
  await cluster.sleep(3_000);
  await kv.put("tenant/a", "1");
  const codes = await Promise.all([
    () => kv.put("", "1"),
    () => kv.put("tenant/b", "1"),
    () => kv.put("a", "1", { timeoutMs: 1 }),
    () => kv.put("a", "1", { signal: AbortSignal.abort() }),
  ].map((write) => repeat(cluster, 40_000, write)));
  expect(codes).toEqual([["bad-key"], ["too-large"], ["timeout"], ["cancelled"]]);
  expect(await isReported(cluster)).toBe(false);
});

test("a short outage and its election raise no alarm, also if no write follows", async () => {
  await using cluster = await start(3);
  const heal = cluster.isolate(["n1"]);
  await cluster.sleep(3_000);
  expect(await repeat(cluster, 5_000, () => cluster.node("n1").kv.put("a", "1"), 100)).toEqual(["no-quorum"]);
  heal();
  for (let polls = 0; polls < 8; polls++) {
    await cluster.sleep(5_000);
    expect(await isReported(cluster)).toBe(false);
  }
});
