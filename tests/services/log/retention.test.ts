/** How much of a log is kept: the choice of the offset, the setting in the catalog, and who trims. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { Retention } from "../../../services/api.ts";
import { type Amount, limits, retentionText } from "../../../services/log/amounts.ts";
import { Catalog, encodeCreate, encodeRetain } from "../../../services/machines/log/catalog.ts";
import { firstKept, type Piece, piecesPerTrim } from "../../../services/machines/log/retention.ts";
import { Reader, Writer } from "../../../services/memory/bytes.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { failure } from "../../harness/failure.ts";
import { servicesCluster, twoGroups } from "../../harness/services_cluster.ts";
import { feed } from "../machines/store/kit.ts";
import { Assembler } from "../../../services/machines/restore.ts";

/** Two runs of ten records, and then two single records. The major is the time in microseconds. */
const pieces: readonly Piece[] = [
  { first: 0, count: 10, payload: 100, major: 10_000 },
  { first: 10, count: 10, payload: 100, major: 20_000 },
  { first: 20, count: 1, payload: 7, major: 30_000 },
  { first: 21, count: 1, payload: 5, major: 40_000 },
];

test.each<[Retention, number]>([
  [{ records: 100 }, 0],
  [{ records: 22 }, 0],
  [{ records: 15 }, 7],
  [{ records: 1 }, 21],
  // A piece goes when the others have enough bytes without it.
  [{ bytes: 1_000 }, 0],
  [{ bytes: 113 }, 0],
  [{ bytes: 112 }, 10],
  [{ bytes: 12 }, 20],
  [{ bytes: 5 }, 21],
  [{ bytes: 1 }, 21],
  // At 50 ms.
  [{ ageMs: 50 }, 0],
  [{ ageMs: 40 }, 0],
  [{ ageMs: 39 }, 10],
  [{ ageMs: 11 }, 21],
  [{ ageMs: 9 }, 22],
  [{ ageMs: 39, bytes: 12, records: 15 }, 20],
  [{ ageMs: 39, bytes: 1_000, records: 3 }, 19],
])("with %j, a log begins at %i", (retention, first) => {
  expect(firstKept({ pieces, bytes: 212, next: 22 }, retention, 50_000)).toBe(first);
});

test("an empty log stays as it is", () => {
  expect(firstKept({ pieces: [], bytes: 0, next: 7 }, { ageMs: 1, bytes: 1, records: 1 }, 50_000)).toBe(7);
});

const trouble = { trouble: expect.any(String) };

test("limits are read with their units, and shown as they can be typed", () => {
  const read = (name: keyof typeof limits, ...texts: string[]): Amount[] => texts.map(limits[name].read);
  expect(read("max-age", "250ms", "1.5h", "7d", "1w", "7 D")).toEqual([
    250,
    5_400_000,
    604_800_000,
    604_800_000,
    604_800_000,
  ]);
  expect(read("max-age", "7", "", "d", "-7d", "0s", "7y", "0.5ms", "1e3s")).toEqual(Array(8).fill(trouble));
  expect(read("max-bytes", "10", "10GB", "10gb", "1GiB", "1.5KB")).toEqual([10, 1e10, 1e10, 2 ** 30, 1_500]);
  expect(read("max-bytes", "0", "-1", "10XB", "99999999TB", "0.5B")).toEqual(Array(5).fill(trouble));
  expect(read("max-records", "1", "1000000")).toEqual([1, 1_000_000]);
  expect(read("max-records", "0", "1.5", "many", "1M")).toEqual(Array(4).fill(trouble));
  expect([
    retentionText(),
    retentionText({ ageMs: 1_209_600_000, bytes: 2 ** 31, records: 5 }),
    retentionText({ ageMs: 5_400_000, bytes: 1_234 }),
  ]).toEqual(["everything", "14d, 2GiB, 5 records", "90m, 1234B"]);
});

const reader = new Reader();
const at = { major: 1, group: 1, minor: 0 };

test("the catalog has the retention of the logs that it knows", () => {
  const catalog = new Catalog();
  const apply = (command: Uint8Array) => catalog.apply(at, reader.reset(command, headerBytes));
  apply(encodeCreate("a", 2, true));
  const before = catalog.digest();
  expect([
    apply(encodeRetain("none", { records: 1 }, false)),
    apply(encodeRetain("a", { records: 1 }, true)),
    apply(encodeRetain("a", { records: 1 }, true)),
    apply(encodeRetain("a", { records: 2 }, true)),
    apply(encodeRetain("a", { records: 1 }, false).subarray(0, -1)),
  ].map(({ kind }) => kind)).toEqual(["absent", "retained", "retained", "kept", "bad-request"]);
  expect(catalog.retention("a")).toEqual({ records: 1 });
  expect(catalog.digest()).not.toBe(before);
  apply(encodeRetain("a", { ageMs: 5, bytes: 2 ** 50 }, false));
  expect(catalog.retention("a")).toEqual({ ageMs: 5, bytes: 2 ** 50 });
  apply(encodeRetain("a", null, false));
  expect([catalog.retention("a"), catalog.digest()]).toEqual([null, before]);
});

test("a catalog in the format of d04397d is migrated", () => {
  const old = new Writer(9).u8(1).binary("a").u16(2).u8(1).binary("b").u16(1).u8(0).out;
  const catalog = new Catalog();
  const intake = catalog.restoreOld();
  feed(new Assembler(intake), old, () => 1);
  intake.finish();
  expect(catalog.all()).toEqual([{ name: "a", home: 2 }, { name: "b", home: 1 }]);
});

test("a log is created with a retention, and again with the same one only", async () => {
  const { services: [a, b] } = servicesCluster({ topology: twoGroups });
  const retention = { records: 2 };
  expect(await a!.log("l").create({ group: "us", retention })).toMatchObject({ created: true, retention });
  expect(await b!.log("l").create({ retention })).toMatchObject({ created: false, retention });
  expect(await b!.log("l").create()).toMatchObject({ created: false, retention });
  expect(await failure(b!.log("l").create({ retention: { ageMs: 1_000 } }))).toMatchObject({
    code: "exists-differently",
    message:
      'Cannot create log "l" that keeps 1s: it exists and keeps 2 records. To change that, run: carillon log retain l',
    facts: { log: "l", group: "us", retention },
  });
  // The creator of this log may have been cut off before it had its retention.
  await a!.log("cut-off").create();
  expect(await b!.log("cut-off").create({ retention })).toMatchObject({ created: false, retention });
  // This one has records that a new policy must not delete.
  await a!.log("full").create();
  await a!.log("full").append("x");
  expect(await failure(b!.log("full").create({ retention }))).toMatchObject({ code: "exists-differently" });

  expect(await b!.log("l").retain({ bytes: 9 })).toMatchObject({ retention: { bytes: 9 } });
  expect((await a!.log("l").info()).retention).toEqual({ bytes: 9 });
  expect("retention" in await b!.log("l").retain(null)).toBe(false);
  expect(await failure(a!.log("none").retain(null))).toMatchObject({ code: "not-found" });
});

test.each<[unknown, string]>([
  [{}, "Cannot use a retention without a limit: specify at least one of ageMs, bytes, records"],
  [{ records: -1 }, "Cannot use retention.records -1: it must be a whole number from 1"],
  [{ bytes: 1.5 }, "Cannot use retention.bytes 1.5: it must be a whole number from 1"],
  [{ maxAge: 1 }, 'Cannot use "maxAge" as a retention limit: expected one of ageMs, bytes, records'],
])("the retention %j is refused", async (retention, message) => {
  const { services: [a] } = servicesCluster();
  const refused = { code: "bad-request", message };
  expect(await failure(a!.log("l").create({ retention: retention as Retention }))).toMatchObject(refused);
  expect(await a!.logs()).toEqual([]);
});

test("a maximum age needs positions with timestamps", async () => {
  const { services: [a] } = servicesCluster({ topology: { merge: "rr" } });
  expect(await failure(a!.log("l").create({ retention: { ageMs: 1 } }))).toMatchObject({
    code: "bad-request",
    message: "Cannot retain records by age: this cluster uses merge rr, whose positions have no timestamps",
  });
});

test("the coordinator of a log's group trims it, and no other node does", async () => {
  const { services: [a, b] } = servicesCluster({ topology: twoGroups });
  await a!.log("l").create({ group: "us", retention: { records: 2 } });
  await a!.log("l").appendAll(["0", "1", "2", "3"]);
  const coordinatorOf = (group: number) => group === 2 ? 1 : 2;
  await b!.applyRetention(0, coordinatorOf);
  await a!.applyRetention(0, () => 0);
  expect((await a!.log("l").info()).first).toBe(0);
  await a!.applyRetention(0, coordinatorOf);
  expect((await b!.log("l").info()).first).toBe(2);
});

test("a log that cannot be trimmed does not keep the others from it", async () => {
  const { services: [a], orderers: [orderer] } = servicesCluster({ topology: twoGroups });
  for (const [name, group] of [["a", "eu"], ["b", "us"]] as const) {
    await a!.log(name).create({ group, retention: { records: 1 } });
    await a!.log(name).appendAll(["0", "1"]);
  }
  const propose = orderer!.propose.bind(orderer!);
  orderer!.propose = (group, payload, refused) =>
    group === 1 ? refused(new CarillonError("no-quorum", "Cannot")) : propose(group, payload, refused);
  expect(await failure(a!.applyRetention(0, () => 1))).toMatchObject({ code: "no-quorum" });
  expect((await a!.logs()).map(({ first }) => first)).toEqual([0, 1]);
});

test("a coordinator without the catalog leaves its logs to the nodes that have it", async () => {
  const { services: [, b] } = servicesCluster({
    topology: {
      groups: [
        { name: "eu", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "" }] },
        { name: "us", acceptors: ["n1"], learners: ["n1", "n2"] },
      ],
    },
  });
  await b!.log("l").create({ group: "us", retention: { records: 1 } });
  await b!.log("l").appendAll(["0", "1"]);
  await b!.applyRetention(0, () => 1);
  expect((await b!.log("l").info()).first).toBe(1);
});

test("records are trimmed individually from a run that spans a long time", async () => {
  const { services: [a] } = servicesCluster({ nodes: 1 });
  await a!.log("l").create({ retention: { ageMs: 1 } });
  for (let n = 0; n < 500; n++) await a!.log("l").append(new Uint8Array(300));
  const { records } = await a!.log("l").read();
  const timeOf = (offset: number): number => parseInt(records[offset]!.position.slice(0, 14), 16);
  // The first run has more than 200 records. They are a microsecond or two apart.
  await a!.applyRetention(timeOf(20) + 1_000, () => 1);
  expect((await a!.log("l").info()).first).toBe(0);
  await a!.applyRetention(timeOf(150) + 1_000, () => 1);
  expect((await a!.log("l").info()).first).toBe(150);
  await a!.applyRetention(timeOf(160) + 1_000, () => 1);
  expect((await a!.log("l").info()).first).toBe(150);
  // The last records are not in a run yet.
  await a!.applyRetention(timeOf(499) + 1_000, () => 1);
  expect(await a!.log("l").info()).toMatchObject({ first: 499, next: 500 });
  await a!.applyRetention(timeOf(499) + 1_001, () => 1);
  expect(await a!.log("l").info()).toMatchObject({ first: 500, next: 500, bytes: 0 });
});

test.each([{ records: 1 }, { bytes: 1 }, { ageMs: 1 }])(
  "one trim frees a bounded number of runs: %j",
  (retention) => {
    const next = 2 * piecesPerTrim;
    const pieces = Array.from({ length: next }, (_, first) => ({ first, count: 1, payload: 1, major: 0 }));
    expect(firstKept({ pieces, bytes: next, next }, retention, 1e6)).toBe(piecesPerTrim);
  },
);
