/** Commands that a release can parse have its level. All others have the current level, without being listed. */
import { expect, test } from "bun:test";
import { currentLevel, levelOf } from "../../../services/call/levels/command_levels.ts";
import * as service from "../../../services/machines/command.ts";

const u16 = (n: number) => [n & 255, n >> 8];
const zeros = (n: number) => Array(n).fill(0);
const name = [1, 97];
const key = [...u16(1), 97];
const content = [1, 0, 0, 0, 0, 120];
const dated = [1, 0, 0, 0, 254, ...zeros(7), 0, 120];
const range = [...key, 1, ...key];
const moving = [...u16(1), ...name, ...zeros(4)];
const log = [1, ...u16(1), ...name];
const step = (kind: number, ...rest: number[]) => [kind, ...u16(0), ...u16(1), ...key, ...rest];
const verdict = (kind: number, ...rest: number[]) => [...zeros(14), kind, ...rest];
const command = (body: readonly number[]) => Uint8Array.from([...zeros(service.headerBytes), ...body]);

/** Written out by hand, since the encoders move on with the releases. True: the command ends with a variable-length field. */
const released = [
  ["put", service.kvService, [1, 0, ...key, 0, 120], true],
  ["delete", service.kvService, [2, 3, ...zeros(10), ...key]],
  ["put with a TTL", service.kvService, [8, 0, ...key, 0, 120, ...zeros(7)], true],
  ["renew", service.kvService, [10, 3, ...zeros(10), ...key, ...zeros(7)]],
  ["append", service.logService, [1, ...log, 1, ...zeros(7), ...u16(2), ...content, ...content]],
  ["trim", service.logService, [2, ...log, ...zeros(7)]],
  ["begin at an offset", service.logService, [3, ...log, ...zeros(7)]],
  ["delete a log", service.logService, [4, ...log]],
  ["message", service.multicastService, [1, ...u16(1), 0, 120], true],
  ["create a log", service.catalogService, [1, 0, ...u16(1), ...name]],
  ["set a retention", service.catalogService, [2, 0, ...zeros(21), ...name]],
  ["remove from the catalog", service.catalogService, [3, ...zeros(7), ...name]],
  ["look up in the catalog", service.catalogService, [4, ...name]],
  ["transaction", service.txnService, [
    ...u16(7),
    ...step(1, 1, ...zeros(10)),
    ...step(2, ...zeros(7), ...content),
    ...step(3),
    ...step(4, 2, ...zeros(8), 1, ...zeros(18)),
    ...step(5, ...content),
    ...step(6),
    ...step(7, 1, ...key, ...u16(5)),
  ]],
  ["take", service.queueService, [1, ...name, ...name, ...zeros(11)]],
  ["settle", service.queueService, [
    ...[2, ...name, ...name, ...name, ...u16(5)],
    ...[verdict(0), verdict(1, ...zeros(7)), verdict(2, ...zeros(7)), verdict(3), verdict(4, ...content)]
      .flat(),
  ]],
  ["delete a consumer", service.queueService, [3, ...name, ...name]],
  ["seek", service.queueService, [4, ...name, ...name, 0, ...zeros(7), ...u16(1), ...zeros(7)]],
  ["delete ranges", service.kvService, [11, 0, ...u16(1), ...range]],
  ["expire", service.kvService, [12, 0, ...zeros(7)]],
  ["own moved keys", service.kvService, [7, 0, ...range, ...zeros(8)]],
  ["open a key move", service.kvService, [14, 0, ...range, ...zeros(12)]],
  ["cancel a key move", service.kvService, [18, 0, ...range, ...zeros(12)]],
  ["dated append", service.logService, [5, ...log, 0, ...u16(2), ...dated, ...content]],
  ["create a log with a slash", service.catalogService, [1, 0, ...u16(1), 3, 97, 47, 98]],
  ["seal the catalog", service.catalogService, [5]],
  ["copy the catalog", service.catalogService, [6, 1, 0], true],
  ["rehome logs", service.catalogService, [7, ...u16(1), ...moving]],
  ["transaction with ranges", service.txnService, [
    ...u16(7),
    ...step(8, 0, ...zeros(8), 0, ...zeros(7)),
    ...step(9, ...zeros(4)),
    ...step(10, 0, ...u16(5), ...zeros(4)),
    ...step(11, ...zeros(7), ...content, ...key),
    ...step(12, 1, ...key, ...zeros(17)),
    ...step(13, 0),
    ...step(3),
  ]],
  ["take", service.queueService, [5, ...name, ...name, ...zeros(11)]],
  ["settle", service.queueService, [
    6,
    ...name,
    ...name,
    0,
    ...u16(1),
    ...verdict(5, ...content, ...content),
  ]],
  ["seek", service.queueService, [7, ...name, ...name, 0, ...zeros(7), ...u16(1), ...zeros(14)]],
  ["create a consumer", service.queueService, [8, ...name, ...name]],
  ["trim finished jobs", service.queueService, [9, ...name, ...zeros(7)]],
  ["delayed append", service.queueService, [
    10,
    ...name,
    ...zeros(9),
    1,
    ...log,
    0,
    ...u16(1),
    ...content,
  ]],
  ["delay", service.queueService, [11, ...name, ...u16(1), ...zeros(14)]],
  ["resolve", service.parkingService, [
    ...u16(1),
    ...zeros(17),
    2,
    ...u16(1),
    ...zeros(13),
    1,
    ...zeros(13),
  ]],
  ["set a retention", service.retentionService, [1, 0, ...zeros(21), ...name]],
  ["select logs to move", service.logMoveService, [1, ...zeros(24), ...moving]],
  ["copy logs", service.logMoveService, [3, ...zeros(24), ...moving, 2, ...name, ...zeros(4)]],
] as const;

for (const [what, number, body, isOpen] of released) {
  test(`${what} has level 2`, () => {
    expect(levelOf(number, command(body))).toBe(2);
    if (!isOpen) expect(levelOf(number, command([...body, 0]))).toBe(currentLevel);
  });
}

const head = [1, ...zeros(10), 0, ...name];
const single = (kind: number, ...rest: number[]) => [...u16(2), ...step(kind, ...rest), ...step(3)];

test.each([
  ["read lock", service.kvService, [19, 0, ...u16(1), ...range]],
  ["open a key move from a named source", service.kvService, [14, 0, ...range, ...zeros(14)]],
  ["hand over from a named source", service.kvService, [15, 0, ...range, ...zeros(14)]],
  ["numbered erase", service.txnService, single(14, 1, ...key, ...zeros(4))],
  ["update", service.txnService, single(15, 0, ...zeros(7), ...content, ...head)],
  ["etcd put", service.txnService, single(16, 0, 0, ...name, 1, 0, 0, 0, 120, 1, ...zeros(10), 0, 255)],
  ["etcd delete", service.txnService, single(16, 1, ...head)],
  ["etcd compare", service.txnService, single(16, 2, 3, 5, 1, 48, 0)],
  ["etcd revoke", service.txnService, single(16, 3, ...name, ...zeros(10), ...u16(1), ...key, 0)],
  ["etcd begin", service.txnService, single(16, 4, ...zeros(7), 0)],
  ["etcd revision", service.txnService, single(16, 5, 0)],
  ["bounded take", service.queueService, [12, ...name, ...name, ...zeros(18)]],
  ["postpone", service.queueService, [13, ...name, 0, ...zeros(7), ...u16(1), ...zeros(14)]],
])("%s has level 3", (_, number, body) => {
  expect([levelOf(number, command(body)), levelOf(number, command([...body, 0]))]).toEqual([3, currentLevel]);
});

const copy = (kind: number, ...rest: number[]) => [...zeros(10), kind, ...u16(1), ...rest];
const page = [24, 0, ...range, ...zeros(8)];

test.each([
  ["announce a recovery", service.kvService, [20, 0, 0, 1, ...zeros(30)]],
  ["announce a restore", service.kvService, [20, 0, 2, ...zeros(31)]],
  ["adopt a page", service.kvService, [
    ...page,
    ...copy(0, 1, 0, 0, 0, 97),
    ...copy(2, 3, 0, 0, 0, 97, 0, 120, ...zeros(7)),
    ...copy(1, 3, 0, 0, 0, 97, 0, 120),
  ]],
  ["purge", service.kvService, [30, 0, ...u16(1), ...range]],
  ["remember that a log was absent", service.catalogService, [8, 0]],
  ["remember a log's generation", service.catalogService, [8, 1, ...zeros(9)]],
  ["remember under an idempotency key", service.catalogService + 128, [...zeros(16), ...name, 8, 0]],
  ["replace a lost log", service.catalogService, [9, ...u16(2), 1, ...u16(1), ...name]],
  ["check for renewals", service.txnService, single(17, 1, ...key, ...zeros(24))],
  ["put that keeps the TTL", service.txnService, single(18, ...zeros(7), ...content)],
  ["bounded add", service.txnService, single(24, ...zeros(7), ...content, ...key, ...key, ...key)],
  ["a step of level 4 before one of level 3", service.txnService, [
    ...u16(2),
    ...step(17, 0, ...zeros(24)),
    ...step(14, 0, ...zeros(4)),
  ]],
  ["assign logs", service.logMoveService, [12, ...zeros(24), ...moving]],
])("%s has level 4", (_, number, body) => {
  const bodies = [body, [...body, 0], body.slice(0, -1)];
  expect(bodies.map((one) => levelOf(number, command(one)))).toEqual([4, currentLevel, currentLevel]);
});

test.each([
  ["add within bounds", service.kvService, [9, 4, ...key, ...key, ...key, 0, 120, ...zeros(7)]],
  ["remember the scoped records of keys", service.kvService, [22, 0, ...range, ...zeros(40)]],
  ["remember the scoped records of logs", service.logMoveService, [
    11,
    ...zeros(24),
    ...moving,
    ...zeros(32),
  ]],
])("%s, which ends with a variable-length field, has level 4", (_, number, body) => {
  expect(levelOf(number, command(body))).toBe(4);
});

const timing = [...zeros(14), ...name];
const dues = [...u16(1), ...zeros(14)];
const row = (table: number, numbers: number) =>
  [
    [1, 0, 0, 0],
    u16(13 + 7 * numbers),
    service.queueService,
    name,
    name,
    table,
    name,
    numbers,
    zeros(7 * numbers),
    name,
    120,
  ].flat();

test.each([
  ["purge through a position", service.kvService, [31, 0, ...zeros(10), ...u16(1), ...range]],
  ["exempt logs", service.logService, [6, ...log]],
  ["sweep logs", service.logService, [7, ...log, ...zeros(7)]],
  ["fence a group", service.catalogService, [10, ...zeros(9)]],
  ["sweep the catalog", service.catalogService, [11, ...zeros(7), ...name]],
  ["create a log at its key", service.catalogService, [12, 0, ...u16(1), ...name]],
  ["trim the counters", service.txnService, zeros(6)],
  ["finish a job in a transaction", service.txnService, single(25, ...name, ...zeros(14), ...name)],
  ["enqueue in a transaction", service.txnService, single(26, ...timing, ...content)],
  ["cancel in a transaction", service.txnService, single(27, ...name)],
  ["a dead letter before a step of level 4", service.txnService, [
    ...u16(2),
    ...step(28, ...content),
    ...step(17, 0, ...zeros(24)),
  ]],
  ["append jobs", service.queueService, [14, ...name, ...timing, 1, ...log, 0, ...u16(1), ...content]],
  ["cancel a job", service.queueService, [15, ...name, ...name]],
  ["settle with a reason", service.queueService, [
    ...[16, ...name, ...name, ...name, ...u16(3)],
    ...[verdict(1, ...zeros(7)), verdict(2, ...zeros(7), ...key), verdict(5, ...content, ...content)].flat(),
  ]],
  ["delay jobs", service.queueService, [17, ...name, ...dues]],
  ["postpone jobs", service.queueService, [18, ...name, ...name, ...zeros(7), ...dues]],
  ["trim around waiting jobs", service.queueService, [19, ...name, ...zeros(7), ...row(3, 0)]],
  ["restore rows", service.queueService, [
    ...[20, ...name, ...row(1, 2), ...row(2, 16), ...row(3, 0), ...row(4, 1), ...row(5, 0), ...row(6, 5)],
    ...[row(16, 4), row(17, 0), row(18, 4), row(19, 4), row(20, 3)].flat(),
  ]],
  ["seek with waiting jobs", service.queueService, [21, ...name, ...name, 1, ...zeros(7), ...dues]],
  ["drop kept jobs", service.queueService, [22, ...name, ...zeros(7)]],
  ["replay", service.queueService, [
    ...[24, ...name, ...name, ...name, ...zeros(21), ...name],
    ...[...u16(1), ...zeros(7), 1, 0, 0, 0, 120],
  ]],
  ["unschedule", service.queueService, [29, ...name, ...name]],
  ["copy rows", service.logMoveService, [3, ...zeros(24), ...moving, 5, ...name, ...zeros(4)]],
  ["copy a draft of rows", service.logMoveService, [3, ...zeros(24), ...moving, 6, ...name, ...zeros(4)]],
])("%s has level 5", (_, number, body) => {
  const bodies = [body, [...body, 0], body.slice(0, -1)];
  expect(bodies.map((one) => levelOf(number, command(one)))).toEqual([5, currentLevel, currentLevel]);
});

test.each([
  ["schedule", [28, ...name, ...name, ...name, ...zeros(21), 0, 120]],
  ["slot", [30, ...name, ...name, ...zeros(70), 0, 120]],
])("%s, which ends with a value, has level 5", (_, body) => {
  expect(levelOf(service.queueService, command(body))).toBe(5);
});

test("an op, a step, a decision, a condition or a service that no release knows has the current level", () => {
  const unknown: [number, number[]][] = [
    ...[0, 21, 23, 25, 29, 32].map((
      op,
    ): [number, number[]] => [service.kvService, [op, 0, ...range, ...zeros(12)]]),
    [service.kvService, [20, 0, 3, ...zeros(31)]],
    [service.kvService, [20, 0, 1, 1, ...zeros(30)]],
    [service.kvService, [...page, ...copy(3, 1, 0, 0, 0, 97)]],
    [service.kvService, [30, 0, ...u16(2), ...range, ...range]],
    [service.kvService, [9, 5, ...key, 0, 120, ...zeros(7)]],
    [service.kvService, [16, 0, ...range, ...zeros(14)]],
    [service.kvService, [1, 4, ...key, 0, 120]],
    [service.logService, [8, ...log]],
    [service.catalogService, [13, ...name]],
    [service.catalogService, [8, 2]],
    [service.catalogService, [9, ...u16(2), 2, ...u16(1), ...name]],
    [service.txnService, [...u16(2), ...step(3), ...step(19)]],
    [service.txnService, single(29, ...zeros(7), ...content)],
    [service.txnService, single(15, 1, ...zeros(7), ...content, 0)],
    [service.txnService, single(16, 6, 0)],
    [service.txnService, [...u16(1), ...step(4, 3, ...zeros(8), 0)]],
    ...[23, 25, 27, 31].map((op): [number, number[]] => [service.queueService, [op, ...name, ...name]]),
    [service.queueService, [16, ...name, ...name, 0, ...u16(1), ...verdict(6, ...content)]],
    [service.queueService, [20, ...name, ...row(7, 0)]],
    [service.queueService, [20, ...name, ...row(16, 5)]],
    [service.queueService, [2, ...name, ...name, 0, ...u16(1), ...verdict(5)]],
    [service.parkingService, [...u16(1), ...zeros(17), 3, ...u16(0)]],
    [service.retentionService, [2, 0, ...zeros(21), ...name]],
    [service.logMoveService, [13, ...zeros(24), ...moving]],
    [service.logMoveService, [3, ...zeros(24), ...moving, 7, ...name, ...zeros(4)]],
    [9, []],
  ];
  expect(unknown.map(([number, body]) => levelOf(number, command(body)))).toEqual(
    unknown.map(() => currentLevel),
  );
});
