/** The catalog moves from the first group to the cluster's own, and a log in use never needs that group. */
import { afterEach, expect, test } from "bun:test";
import { start } from "../../../core/position.ts";
import { metaId, parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import { infoAfterChange } from "../../../services/dispatch/logs/describe.ts";
import { retainCreated } from "../../../services/log/retain.ts";
import { Catalog, encodeCopy, encodeCreate, encodeSeal } from "../../../services/machines/log/catalog.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { catalogService, headerBytes, stamp } from "../../../services/machines/command.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import { createServices, type Services } from "../../../services/services.ts";
import { Sequencer, settled, Timers } from "../../harness/sequencer.ts";

const groups = [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }];
const opened: Services[] = [];

afterEach(async () => {
  for (const services of opened.splice(0)) await services.close();
});

/** Nothing moves before `move` lets the time pass. */
function cluster(input: Partial<TopologyInput> = {}) {
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }], groups, ...input }));
  const sequencer = new Sequencer(topology);
  const timers = new Timers();
  const orderers = topology.nodes.map(({ id }) => sequencer.node(id));
  const [a, b] = orderers.map((orderer) =>
    createServices(orderer, { after: timers.after, encodeCbor, decodeCbor })
  ) as [Services, Services];
  opened.push(a, b);
  const move = async (): Promise<void> => {
    for (let turn = 0; turn < 4; turn++) await timers.advance(400);
  };
  return { a, b, sequencer, orderers, timers, move };
}

const replicaOf = ({ replicas }: Services, home: number): Replica =>
  replicas.find((one) => one.home === home)!;
const catalogOf = (services: Services, home: number): Catalog =>
  replicaOf(services, home).sections.map(({ state }) => state).find((state) => state instanceof Catalog)!;
const listing = async (services: Services) => (await services.logs()).map(({ position: _, ...rest }) => rest);

/** More logs than one command copies, and all kinds of entries. */
async function fill(services: Services): Promise<void> {
  await Promise.all(
    Array.from(
      { length: 1_100 },
      (_, index) => services.log(`log-${index}`).create({ group: index % 2 ? "eu" : "us" }),
    ),
  );
  await services.log("log-1").retain({ records: 7 });
  await services.log("log-2").delete();
  await services.log("log-3").delete();
  await services.log("log-3").create({ group: "us" });
}

test("names, groups, generations and retentions arrive, and later changes leave the first group alone", async () => {
  const { a, b, move } = cluster();
  await fill(a);
  const before = await listing(a);
  await move();
  expect([catalogOf(b, 1).hasMoved, catalogOf(b, metaId).hasMoved]).toEqual([true, true]);
  expect(await listing(b)).toEqual(before);

  const { commands } = replicaOf(a, 1);
  expect(await a.log("log-2").create({ group: "us" })).toMatchObject({ created: true, generation: 1 });
  await a.log("log-2").retain({ records: 2 });
  expect(await b.log("log-2").info()).toMatchObject({ retention: { records: 2 } });
  expect(await b.log("log-2").delete({ idempotencyKey: "k" })).toMatchObject({ existed: true });
  expect(replicaOf(a, 1).commands).toBe(commands);

  // The catalog still lists the old retention.
  await a.log("log-1").retain(null);
  expect((await b.log("log-1").info()).retention).toBeUndefined();
  const backup = await b.backup();
  backup.close();
  expect([
    backup.logCount,
    backup.missing,
    (await Array.fromAsync(backup.logs)).find(({ name }) => name === "log-1")!.retention,
  ])
    .toEqual([1_099, undefined, undefined]);
  await settled();
  expect(a.digest()).toEqual(b.digest());
});

for (const copied of [0, 500, 1_100]) {
  test(`a caller finishes a move that stopped after ${copied} entries`, async () => {
    const { a, b, sequencer } = cluster();
    await fill(a);
    const before = await listing(a);
    sequencer.inject(1, stamp(encodeSeal(), catalogService, 0));
    sequencer.inject(
      metaId,
      stamp(encodeCopy("", copied ? catalogOf(a, 1).entries("", copied) : [], false), catalogService, 0),
    );
    await settled();
    expect(await listing(b)).toEqual(before);
    const results = await Promise.all([a, b].map((node) => node.log("new").create({ group: "us" })));
    expect(results.filter(({ created }) => created).length).toBe(1);
    await expect(b.log("log-5").create({ group: "us" })).rejects.toMatchObject({
      code: "exists-differently",
    });
    expect((await listing(a)).slice(0, -1)).toEqual(before);
  });
}

test.each([true, false])(
  "a deletion that is repeated after the move spares the log that has the name now (keys copied: %p)",
  async (areCopied) => {
    const { a, b, move } = cluster();
    await a.log("l").create();
    await a.log("l").delete({ idempotencyKey: "once" });
    await a.log("l").create();
    await move();
    // A move before 0.3.0 left the idempotency records behind.
    for (const node of areCopied ? [] : [a, b]) replicaOf(node, metaId).idempotency.find = () => [];
    expect(await b.log("l").delete({ idempotencyKey: "once" })).toMatchObject({
      existed: true,
      replayed: true,
    });
    expect(await a.log("l").info()).toMatchObject({ generation: 1 });
  },
);

test("an existing log is used, created again, changed and trimmed without the cluster's own group", async () => {
  const { a, b, move, sequencer } = cluster();
  await move();
  await a.log("l").create({ group: "us", retention: { ageMs: 1_000 } });
  await settled();
  for (const node of [a, b]) replicaOf(node, metaId).close();
  const log = b.log("l");
  expect(await log.create({ group: "us", retention: { ageMs: 1_000 } })).toMatchObject({ created: false });
  await log.appendAll(["x", "y"]);
  expect((await log.read()).records.length).toBe(2);
  await log.retain({ ageMs: 2_000 });
  await b.applyRetention(sequencer.now + 3_600e6, () => 2);
  expect(await a.log("l").info()).toMatchObject({ first: 2, retention: { ageMs: 2_000 } });
});

for (const merge of ["ts", "rr"] as const) {
  test(`with the merge ${merge}, positions are those of the users' groups, and a session finds its log`, async () => {
    const { a, b, move, orderers } = cluster({ merge });
    await move();
    orderers[1]!.pause();
    const { position: after } = await a.log("l").create({ group: "us" });
    expect(after).toBe(a.position());
    const info = b.log("l").info({ consistency: "session", after });
    await settled();
    orderers[1]!.resume();
    expect(await info).toMatchObject({ name: "l" });
  });
}

test.each([
  ["there is one group", [{ name: "main", keys: [{ from: "" }] }]],
  [
    "it would need both of two nodes",
    groups.map((group, index) => ({ ...group, acceptors: [`n${index + 1}`] })),
  ],
])("the catalog stays if %s", async (_, groups) => {
  const { a, move } = cluster({ groups });
  await a.log("l").create();
  await move();
  expect([catalogOf(a, 1).hasMoved, catalogOf(a, metaId).isBlank]).toEqual([
    false,
    true,
  ]);
});

test("checkpoints have every stage of the move, and the retentions", async () => {
  const { a, b, sequencer, move } = cluster();
  const copy = (home: number): void => {
    const [from, to] = [replicaOf(a, home), replicaOf(b, home)];
    const snapshot = from.snapshot();
    const restore = to.restore(snapshot.position);
    for (let piece; (piece = snapshot.next(7)) !== null;) restore.add(piece);
    for (const _ of restore.takeOwn());
    restore.finish();
  };
  const compare = async (): Promise<void> => {
    await settled();
    for (const home of [1, 2, metaId]) copy(home);
    expect(b.digest()).toEqual(a.digest());
  };
  for (const replica of b.replicas) replica.close();
  await a.log("k").create({ retention: { records: 1 } });
  await a.log("l").create({ group: "us" });
  await compare();
  sequencer.inject(1, stamp(encodeSeal(), catalogService, 0));
  sequencer.inject(metaId, stamp(encodeCopy("", catalogOf(a, 1).entries("", 1), false), catalogService, 0));
  await compare();
  await move();
  await a.log("k").retain(null);
  await a.log("l").retain({ bytes: 5 });
  await compare();
  expect([catalogOf(b, 1).hasMoved, catalogOf(b, metaId).hasMoved]).toEqual([true, true]);
});

test("a copy counts only in its place, and only the catalog in use takes commands", () => {
  const [first, own] = [new Catalog(), new Catalog(true)];
  const apply = (catalog: Catalog, bytes: Uint8Array) =>
    catalog.apply(start, new Reader().reset(bytes, headerBytes)).kind;
  const entry = (name: string) => ({ name, home: 1, retention: null, generations: 0 });
  expect([
    apply(own, encodeCreate("a", 1, false)),
    apply(own, encodeSeal()),
    apply(first, encodeCopy("", [], true)),
    apply(own, encodeCopy("", [entry("b"), entry("a")], true)),
    apply(own, encodeCopy("a", [entry("b")], true)),
    apply(own, encodeCopy("", [entry("a")], true)),
    apply(own, encodeCopy("a", [entry("b")], true)),
    apply(first, encodeSeal()),
    apply(first, encodeCreate("c", 1, false)),
  ]).toEqual([
    "moved",
    "bad-request",
    "bad-request",
    "bad-request",
    "stale",
    "copied",
    "stale",
    "sealed",
    "moved",
  ]);
  expect([first.all(), own.all()]).toEqual([[], [{ name: "a", home: 1 }]]);
});

test("a second creator that has a log's records before its retention waits for the first group", async () => {
  const { a, b, orderers: [, lagging] } = cluster();
  await b.log("jobs").create({ group: "us" });
  await b.log("jobs").append("first");
  lagging!.pause();
  await a.log("jobs").retain({ records: 2 });
  const log = { name: "jobs", home: 2, ...b.context.replicas.log(2) };
  const compared = [2, 3].map((records) =>
    retainCreated(b.context, "jobs", { records }, log, false, {}, () => infoAfterChange(b.context, log, {}))
      .then(() => "same", ({ code }) => code)
  );
  lagging!.resume();
  expect(await Promise.all(compared)).toEqual(["same", "exists-differently"]);
});
