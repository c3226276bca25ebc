/** Deleting logs as users do, over nodes that share one order and may lag. */
import { afterEach, expect, test } from "bun:test";
import { catalogService } from "../../../services/machines/command.ts";
import { encodeRemove } from "../../../services/machines/log/catalog.ts";
import { stamp } from "../../../services/machines/command.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, twoGroups } from "../../harness/services_cluster.ts";

const cluster = closedAfterEach(afterEach);

const position = expect.stringMatching(/^[0-9a-f]{20}$/);
const absent = { code: "not-found", outcome: "none", facts: { log: "l" } };

test("a deleted log is not found at any node, and a new one in another group begins at 0", async () => {
  const { services: [a, b] } = cluster({ topology: twoGroups });
  await a!.log("l").create({ group: "eu", retention: { records: 5 } });
  await a!.log("l").appendAll(["old 0", "old 1"]);
  expect(await b!.log("l").delete()).toEqual({ existed: true, position });
  for (const services of [a!, b!]) {
    expect(await failure(services.log("l").info())).toMatchObject(absent);
    expect(await failure(services.log("l").read())).toMatchObject(absent);
    expect(await failure(services.log("l").append("x"))).toMatchObject(absent);
    expect(await failure(services.log("l").trim(0))).toMatchObject(absent);
    expect(await services.logs()).toEqual([]);
  }
  expect(await a!.log("l").delete()).toEqual({ existed: false, position });
  expect(await a!.log("l").create({ group: "us" })).toMatchObject({ group: "us", next: 0, created: true });
  expect(await b!.log("l").append("new")).toMatchObject({ first: 0 });
  expect((await a!.log("l").read()).records.map((record) => record.text())).toEqual(["new"]);
  expect(await a!.log("l").info()).toEqual({
    name: "l",
    generation: 1,
    group: "us",
    first: 0,
    next: 1,
    bytes: 3,
    firstAtMs: expect.any(Number),
    position,
  });
  expect(a!.digest()).toEqual(b!.digest());
});

test("a node whose catalog lags finds the log where it is now", async () => {
  // The catalog is in eu, and the second node receives its changes late.
  const { services: [a, b] } = cluster({ topology: twoGroups });
  await a!.log("l").create({ group: "us" });
  await b!.log("l").append("old");
  const catalogs = b!.replicas.find(({ name }) => name === "eu")!;
  await a!.log("l").delete();
  catalogs.close();
  await a!.log("l").create({ group: "us" });
  const late = b!.log("l").append("new");
  await settled();
  catalogs.start();
  expect(await late).toMatchObject({ ok: true, first: 0 });
  expect((await a!.log("l").read()).records.map((record) => record.text())).toEqual(["new"]);
});

test("tails and waiting reads fail when their log is deleted", async () => {
  const { services: [a, b] } = cluster();
  await a!.log("l").create();
  const tail = b!.log("l").tail()[Symbol.asyncIterator]();
  const next = failure(tail.next());
  const read = failure(b!.log("l").read({ waitMs: 1_000 }));
  await settled();
  await a!.log("l").delete();
  const message = 'Cannot continue with log "l": it has been deleted';
  expect(await next).toMatchObject({ ...absent, message });
  expect(await read).toMatchObject({ ...absent, message });
});

test("a deletion that is repeated under its key does not delete the next log of the name", async () => {
  const { services: [a, b] } = cluster();
  await a!.log("l").create();
  await a!.log("l").append("old");
  const options = { idempotencyKey: "once" };
  expect(await a!.log("l").delete(options)).toEqual({ existed: true, position });
  await a!.log("l").create();
  await a!.log("l").append("new");
  expect(await b!.log("l").delete(options)).toEqual({ existed: true, position, replayed: true });
  expect(await b!.log("l").info()).toMatchObject({ next: 1 });
});

test("a deletion that stopped half-way is finished when the log is created again", async () => {
  const { services: [a], sequencer } = cluster({ topology: twoGroups });
  await a!.log("l").create({ group: "us" });
  await a!.log("l").append("old");
  await a!.log("other").create({ group: "us" });
  // The catalog is not updated, as if the node had crashed in between.
  const propose = sequencer.propose.bind(sequencer);
  const eu = sequencer.topology.groups[0]!.id;
  sequencer.propose = (proposal) => {
    if (proposal.group !== eu) propose(proposal);
  };
  const deleting = failure(a!.log("l").delete({ signal: AbortSignal.timeout(50) }));
  expect(await deleting).toMatchObject({ code: "cancelled", outcome: "unknown" });
  sequencer.propose = propose;
  expect(await failure(a!.log("l").info())).toMatchObject(absent);
  expect((await a!.logs({ limit: 1 })).map(({ name }) => name)).toEqual(["other"]);
  expect(await a!.log("l").create({ group: "eu" })).toMatchObject({ group: "eu", next: 0, created: true });
});

test("appends and deletions of one log have one order", async () => {
  const { services } = cluster({ nodes: 3, seed: 5 });
  await services[0]!.log("l").create();
  const appends = Array.from(
    { length: 60 },
    async (_, index) => {
      if (index > 20) await settled();
      return await services[index % 3]!.log("l").append(`${index}`).catch((error) => error.code as string);
    },
  );
  await services[1]!.log("l").delete();
  const results = await Promise.all(appends);
  const offsets = results.flatMap((result) => typeof result !== "string" && result.ok ? [result.first] : []);
  expect(offsets.toSorted((x, y) => x - y)).toEqual(offsets.map((_, index) => index));
  expect(new Set(results.filter((result) => typeof result === "string"))).toEqual(new Set(["not-found"]));
  expect(new Set(services.map((each) => JSON.stringify(each.digest()))).size).toBe(1);
});

test("an append to groups of which one has deleted its log reports what has happened", async () => {
  const { services: [a, b] } = cluster({ topology: twoGroups });
  await a!.log("l").create({ group: "us" });
  await a!.log("m").create({ group: "eu" });
  await b!.append(["l", "m"], ["both"]);
  const catalog = b!.replicas.find(({ name }) => name === "eu")!;
  catalog.close();
  await a!.log("l").delete();
  expect(await failure(b!.append(["l", "m"], ["late"]))).toMatchObject({
    code: "not-found",
    outcome: "applied",
    message:
      'Cannot append to logs l, m: log "l" has been deleted or moved; the logs of other groups have the records',
  });
  catalog.start();
  expect(await a!.log("m").info()).toMatchObject({ next: 2 });
});

test("a backup has the new log and nothing of the deleted one", async () => {
  const { services: [a] } = cluster({ topology: twoGroups });
  for (const name of ["l", "m"]) {
    await a!.log(name).create({ group: "us" });
    await a!.log(name).append("old");
    await a!.log(name).delete();
  }
  await a!.log("l").create({ group: "eu" });
  await a!.log("l").append("new");
  const backup = await a!.backup();
  const found: unknown[] = [];
  for await (const { name, group, records } of backup.logs) {
    for await (const some of records()) found.push([name, group, some.map((record) => record.text())]);
  }
  backup.close();
  expect(await Array.fromAsync(backup.logs)).toHaveLength(1);
  expect(found).toEqual([["l", "eu", ["new"]]]);
});

test("no log can start at the offset that marks deleted logs", async () => {
  const { services: [a] } = cluster();
  const first = Number.MAX_SAFE_INTEGER;
  expect(await failure(a!.log("l").create({ first }))).toMatchObject({
    code: "bad-request",
    outcome: "none",
  });
  expect(await a!.logs()).toEqual([]);
});

test("a late removal does not touch the next log of the name", async () => {
  const { services: [a], sequencer } = cluster();
  await a!.log("l").create();
  await a!.log("l").delete();
  await a!.log("l").create();
  sequencer.inject(1, stamp(encodeRemove("l", 0), catalogService, 0));
  expect(await a!.log("l").info()).toMatchObject({ next: 0 });
});
