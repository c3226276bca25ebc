/** Jobs: first as changes of the document, then in a cluster whose nodes fail. */
import { expect, test } from "bun:test";
import { covers } from "../../../core/key_ranges.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import {
  type ClusterDocument,
  isActive,
  movesOf,
  withMeta,
} from "../../../edge/cluster/document/document.ts";
import { giveUpGroups } from "../../../edge/cluster/recovery/give_up.ts";
import { assertChange } from "../../../edge/cluster/rules/invariants.ts";
import {
  advanceMove,
  cancelMoves,
  endMove,
  openMovesMax,
  switchKeys,
} from "../../../edge/cluster/changes/keys.ts";
import { cancelLogMoves, endBatch, waitsForKeys } from "../../../edge/cluster/changes/log_moves.ts";
import { failMove } from "../../../edge/cluster/changes/move_failures.ts";
import {
  advanceJobs,
  jobsAtLogs,
  moveJobsMax,
  movesPerJob,
  queueJob,
  settleLogs,
  startJob,
} from "../../../edge/cluster/changes/move_jobs.ts";
import { jobStatuses, pendingMoves } from "../../../edge/cluster/status/move_status.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { removeRegion } from "../../../edge/cluster/changes/regions/changes.ts";
import { removeGlobal } from "../../../edge/cluster/changes/regions/global.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { isGlobal } from "../../../edge/cluster/document/policy.ts";
import { Cluster } from "../../harness/cluster.ts";
import { sample } from "../../harness/exhaustive.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { judged } from "./documents.ts";
import { founded, nodesIn } from "./regional.ts";

const tenants = (count: number): string[] => Array.from({ length: count }, (_, at) => `t/${1_000 + at}/`);
const regions = (
  count: number,
) => [{ name: "fra" }, { name: "iad", prefixes: tenants(count) }, { name: "sin" }];
const withTenants = (count: number) => founded({ fra: 1, iad: 1, sin: 1 }, { regions: regions(count) });
const request = (prefix: string, target: string, homes?: number[]) => ({
  ...prefixRange(prefix),
  target,
  logs: homes && { prefix, homes },
});

/** As the configuration store applies them. */
function after(document: ClusterDocument, ...changes: Change[]): ClusterDocument {
  return changes.reduce((before, change) => {
    const next = advanceJobs(change(before));
    assertChange(before, next);
    return next;
  }, document);
}

/** Completes the oldest move. */
function step(document: ClusterDocument): ClusterDocument {
  const move = movesOf(document)[0]!;
  const steps = isActive(move) ? [advanceMove(move, "committed"), switchKeys(move)] : [];
  return after(document, ...steps, endMove(move));
}

function drained(document: ClusterDocument): ClusterDocument {
  while (movesOf(document).length > 0) document = step(document);
  return document;
}

const owns = ({ groups }: ClusterDocument, name: string, prefix: string): boolean =>
  covers(groups.find((group) => group.name === name)!.keys, prefixRange(prefix));

test("a region with 300 tenants is emptied a few ranges at a time, and its logs come last", () => {
  let document = after(withTenants(300), removeRegion("iad", { to: "fra" }, [], startJob));
  for (let moved = 0; moved < 300; moved++) {
    expect(movesOf(document)).toHaveLength(Math.min(movesPerJob, 300 - moved));
    expect(jobStatuses(document)).toMatchObject([{ source: "iad", target: "fra", ranges: 300, moved }]);
    expect(waitsForKeys(document, document.logMoves![0]!)).toBe(true);
    document = step(document);
  }
  expect(document.groups[1]!.keys).toEqual([]);
  expect(waitsForKeys(document, document.logMoves![0]!)).toBe(false);
  expect(after(document, endBatch(document.logMoves![0]!, false)).moveJobs).toEqual([]);
});

test("between its batches a job blames no other move, and many cleanups share a sentence", () => {
  const started = after(withTenants(40), startJob(request("t/", "sin")));
  const batch = movesOf(started);
  const switched = after(
    started,
    ...batch.flatMap((move) => [advanceMove(move, "committed"), switchKeys(move)]),
  );
  expect(movesOf(switched).filter(isActive)).toEqual([]);
  expect(jobStatuses(switched)[0]!.description).toContain(`are moving to group sin: ${batch.length} of`);
  const status = { source: "iad", target: "sin", state: "moved", cancellable: false, blockedBy: [] } as const;
  const moves = batch.map(({ number, from, to }) => ({ ...status, number, from, to, description: from }));
  expect(pendingMoves({ moves })).toEqual([
    `${batch.length} ranges have moved; the old copies are being deleted`,
  ]);
  expect(pendingMoves({ moves: moves.slice(0, 2) })).toEqual([batch[0]!.from, batch[1]!.from]);
});

test(
  "a job takes the ranges of all groups, and repeating its request changes nothing",
  reaching(["job: starts further moves"], () => {
    const started = after(withTenants(20), startJob(request("t/", "sin")));
    expect(startJob(request("t/", "sin"))(started)).toBe(started);
    expect(() => startJob(request("t/1019/", "fra"))(started)).toThrow("still moving to group sin");
    const done = drained(started);
    expect([owns(done, "sin", "t/"), done.moves, done.moveJobs]).toEqual([true, 41, []]);
    expect(startJob(request("t/", "sin"))(done)).toBe(done);
  }),
);

test("a cancelled or failed job starts nothing more, and what has been committed completes", () => {
  const started = after(withTenants(20), startJob(request("t/", "sin", [2])));
  const [first, second] = movesOf(started);
  for (const stop of [cancelMoves("t/1019/", "t/10190", "sin"), failMove(second!, "it differs")]) {
    const stopped = after(started, advanceMove(first!, "committed"), stop);
    expect(stopped.moveJobs).toEqual([]);
    expect(movesOf(stopped).filter(isActive).map(({ number }) => number)).toEqual([1]);
    expect(stopped.logMoves).toMatchObject([{ stage: "cancelled" }]);
    expect(drained(stopped).moves).toBe(movesPerJob);
  }
});

test(
  "a job waits for the cleanup of an earlier move of its keys",
  reaching(["job: waits for a cleanup"], () => {
    const started = after(withTenants(1), queueJob(request("x/", "sin")), queueJob(request("x/", "fra")));
    const [move] = movesOf(started);
    const switched = after(started, advanceMove(move!, "committed"), switchKeys(move!));
    expect(movesOf(switched)).toMatchObject([{ number: 1, isOver: true }]);
    expect(owns(drained(switched), "fra", "x/")).toBe(true);
  }),
);

test(
  "a job looks for logs after its keys, until none is elsewhere or their move is cancelled",
  reaching(["job: has found logs"], () => {
    const started = after(
      withTenants(1),
      queueJob(request("x/", "sin", [])),
      queueJob(request("x/", "iad", [])),
    );
    expect(jobsAtLogs(started)).toEqual([]);
    const moved = drained(started);
    const [job] = jobsAtLogs(moved);
    // The second job has not begun, or the logs of the first would follow keys that have left.
    expect([moved.moves, moved.logMoves]).toEqual([1, undefined]);
    const found = after(moved, settleLogs(job!, [1, 3]));
    expect(found.logMoves).toMatchObject([{ source: 1, target: 3, job: 1 }]);
    expect(settleLogs(job!, [3])(found)).toBe(found);
    const ended = after(found, endBatch(found.logMoves![0]!, false), settleLogs(job!, [3]));
    const cancelled = after(found, cancelLogMoves({ prefix: "x/" }, "sin"));
    for (const document of [ended, cancelled]) {
      expect(document.moveJobs).toMatchObject([{ id: 2, started: 1 }]);
    }
  }),
);

test("a job's logs do not wait for a later job that waits for it", () => {
  const moved = drained(after(withTenants(1), queueJob(request("x/1/", "sin", []))));
  const [job] = jobsAtLogs(moved);
  // Its log move would follow its keys, and block that of the first job.
  expect(() => startJob(request("x/", "iad", [1]))(moved)).toThrow(
    'the logs with prefix "x/1/" are still moving to group sin',
  );

  // A log of the first job is in the region that is being removed.
  const emptied = drained(after(moved, removeRegion("iad", { to: "fra" }, [], startJob)));
  expect(emptied.groups[1]!.keys).toEqual([]);
  expect(waitsForKeys(emptied, emptied.logMoves![0]!)).toBe(false);
  const found = after(emptied, endBatch(emptied.logMoves![0]!, false), settleLogs(job!, [1]));
  expect(found.logMoves).toMatchObject([{ source: 1, target: 3, job: 1 }]);
});

test("a region is removed while a job between two others has ranges left", () => {
  const topology = { regions: [...regions(20), { name: "syd" }] };
  const busy = after(founded({ fra: 1, iad: 1, sin: 1, syd: 1 }, topology), startJob(request("t/", "sin")));
  const done = drained(after(busy, removeRegion("syd", { to: "fra" }, [], startJob)));
  expect([owns(done, "fra", "syd/"), owns(done, "sin", "t/")]).toEqual([true, true]);
  // The advice cancels that job alone.
  expect(() => startJob({ from: "t/1019/", to: null, target: "fra" })(busy)).toThrow(
    /keys cancel sin --from t\/ --before t0$/,
  );
});

test("global keys without logs return to a group that cannot take logs", () => {
  const global = founded({ fra: 1, iad: 1, sin: 1 }, {
    regions: regions(1),
    global: { prefixes: ["a/", "b/"] },
  });
  const [first] = global.groups;
  const spanning = { ...first!, id: 9, name: "all", keys: [], spans: [first!.id] };
  const document = { ...global, groups: [...global.groups, spanning] };
  const { group } = global.regions!.find(isGlobal)!;
  expect(owns(drained(after(document, removeGlobal("a/", {}, [], startJob))), "fra", "a/")).toBe(true);
  expect(() => removeGlobal("a/", {}, [group], startJob)(document)).toThrow("logs cannot move");
});

test("jobs beyond the limit of moves wait, and those beyond their own limit get a retryable error", () => {
  const full = tenants(moveJobsMax).reduce(
    (next, prefix) => queueJob(request(`x${prefix}`, "sin"))(next),
    withTenants(1),
  );
  expect(movesOf(full)).toHaveLength(openMovesMax);
  expect(movesOf(step(full)).at(-1)).toMatchObject({ job: openMovesMax + 1 });
  const overloaded = expect.objectContaining({ code: "overloaded", retryable: true, outcome: "none" });
  expect(() => judged(queueJob(request("y/", "sin")))(full)).toThrow(overloaded);
  const turns = Array.from({ length: 9 }, (_, at) => queueJob(request("y/", at % 2 === 0 ? "sin" : "iad")));
  expect(() => after(withTenants(1), ...turns)).toThrow(overloaded);
  // The limit also holds for a prefix that is cut, and not for one around the keys of other jobs.
  const cut = drained(after(withTenants(1), queueJob(request("y/1/", "iad"))));
  expect(() => after(cut, ...turns)).toThrow(overloaded);
  const inner = tenants(8).map((prefix) => queueJob(request(`y/${prefix}`, "sin")));
  expect(after(withTenants(1), ...inner, startJob(request("y/", "sin"))).moveJobs).toHaveLength(9);
});

test(
  "a job ends when one of its groups is given up",
  reaching(["job: cancelled"], () => {
    const started = after(withTenants(20), startJob(request("t/", "sin")));
    const survivor = { self: 1, now: 0, incarnations: new Map([[1, 1], [2, 1], [3, 1]]) };
    for (const lost of [2, 3]) {
      const next = after(started, giveUpGroups([lost], survivor, (document) => document));
      expect([next.moveJobs, drained(next).moves]).toEqual([[], movesPerJob]);
    }
  }),
);

test("a job that ends with a group that is given up leaves the logs of the other groups where they are", () => {
  const started = after(withTenants(20), startJob(request("t/", "sin", [1])));
  const survivor = { self: 1, now: 0, incarnations: new Map([[1, 1], [2, 1], [3, 1]]) };
  const next = after(started, giveUpGroups([2], survivor, (document) => document));
  expect([next.moveJobs, next.logMoves]).toMatchObject([[], [{
    source: 1,
    stage: "cancelled",
    isLast: true,
  }]]);
});

test("a change that breaks a job's invariants is caught", () => {
  const before = after(withTenants(20), startJob(request("t/", "sin")));
  const [job] = before.moveJobs!;
  const stray = { number: 17, from: "x", to: "y", source: 1, target: 3, stage: "copying", job: 1 } as const;
  expect(() => assertChange(before, { ...before, moveJobs: [{ ...job!, next: "t/" }] })).toThrow(
    "would go back",
  );
  expect(() => assertChange(before, { ...before, moves: 17, openMoves: [...before.openMoves!, stray] }))
    .toThrow("that it was not asked for");
});

const topology = withMeta(parseCluster({ nodes: nodesIn({ fra: 3, iad: 1, sin: 1 }), regions: regions(9) }));

for (
  const mark of sample(1, ["job: has listed its logs", "job: starts further moves", "job: has found logs"])
) {
  slow.test(`a job survives the loss of the node that is at "${mark}"`, async () => {
    await using cluster = await Cluster.start(topology, { durability: "sync", hasPageCache: true });
    await cluster.settled();
    const carillon = cluster.node("sin-1");
    const keys = tenants(9).flatMap((prefix) => [`${prefix}k`, `${prefix.slice(0, -1)}x`]);
    await Promise.all(keys.map((key) => carillon.kv.put(key, key)));
    await carillon.log("t/log").create();
    await carillon.log("t/log").append("first");
    const paused = cluster.pauseAt(mark);
    const placing = carillon.place("t/", "sin", { timeoutMs: 60_000 });
    const { node } = await paused;
    cluster.cutPower(node);
    // Only fra has other replicas.
    if (node > 3) await cluster.open(node);
    expect((await placing).from.map(({ region }) => region)).toEqual(["fra", "iad"]);
    await until("the cleanup has ended", () => cluster.control("sin-1").config().pending.length === 0);
    expect((await carillon.locate("t/")).region).toBe("sin");
    expect((await carillon.kv.getMany(keys)).map((entry) => entry?.text())).toEqual(keys);
    expect((await carillon.log("t/log").read()).records.map((record) => record.text())).toEqual(["first"]);
  });
}

slow.test("the command line shows the progress of a job, cancels it, and waits for all of its ranges", async () => {
  await using cluster = await Cluster.start(
    withMeta(parseCluster({ nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }), regions: regions(9) })),
  );
  await cluster.settled();
  await cluster.node(1).place("first/", "iad");
  const heal = cluster.partition(["sin-1"]);
  const moving = cluster.carillon(1, ["keys", "move", "sin", "--prefix", "t/"]);
  await until("it has begun", () => cluster.control(1).config().moveJobs?.some(({ ranges }) => ranges > 1));
  expect((await cluster.carillon(1, ["keys", "ls"])).stderr)
    .toContain('… all keys from "t/" before "t0" are moving to group sin: 0 of 19 ranges have moved\n');
  expect((await cluster.carillon(1, ["keys", "cancel", "sin"])).stdout).toBe(
    'Cancelled the move of all keys from "t/" before "t0". The ranges that had finished copying stay in group sin\n',
  );
  heal();
  expect((await moving).code).toBe(4);
  const { code, stdout, stderr } = await cluster.carillon(1, ["keys", "move", "sin", "--prefix", "t/"]);
  expect([code, stdout]).toEqual([0, "The keys now belong to group sin\n"]);
  expect(stderr).toStartWith("! This move ends the history of the keys");
});
