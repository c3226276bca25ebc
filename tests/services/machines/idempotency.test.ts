/** The idempotency table against a model, and the serialization of results. */
import { expect, test } from "bun:test";
import { createHash } from "node:crypto";
import * as fc from "fast-check";
import type { Position } from "../../../core/position.ts";
import { encodePut } from "../../../services/machines/kv/command.ts";
import { kvOutcomes, type KvResult } from "../../../services/machines/kv/outcome.ts";
import { logOutcomes, type LogResult } from "../../../services/machines/log/outcome.ts";
import { blake2s } from "../../../services/memory/blake2s.ts";
import { binaryBytes, Reader } from "../../../services/memory/bytes.ts";
import { Hash } from "../../../services/memory/hash.ts";
import { withKey } from "../../../services/machines/command.ts";
import type { IdempotencyRecord } from "../../../services/machines/idempotency/record.ts";
import { amongKeys, encodeScope } from "../../../services/machines/idempotency/scope.ts";
import { withTenant } from "../../../services/machines/idempotency/tenant.ts";
import { idempotencyLimits, IdempotencyTable } from "../../../services/machines/idempotency/table.ts";
import { slow } from "../../harness/slow.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const limits = { countMax: 5, ageMax: 40 };

/** The model: a list that is scanned from the front. */
class Model {
  list: { readonly key: string; readonly session: IdempotencyRecord }[] = [];

  find(key: string, position: Position): IdempotencyRecord | undefined {
    this.list = this.list.filter(({ session }) => position.major - session.position.major <= limits.ageMax);
    return this.list.find((one) => one.key === key)?.session;
  }

  keep(key: string, session: IdempotencyRecord): void {
    this.list = [...this.list, { key, session }].slice(-limits.countMax);
  }
}

function digest(subject: IdempotencyTable): string {
  const hash = new Hash();
  subject.addTo(hash);
  return hash.digest();
}

test("a table keeps the newest keys within its count and age limits, like the model", async () => {
  const command = fc.record({ key: fc.constantFrom(..."abcdefghij"), step: fc.integer({ min: 1, max: 25 }) });
  await fc.assert(fc.property(fc.array(command, { maxLength: 200 }), (commands) => {
    const [subject, twin, model] = [new IdempotencyTable(limits), new IdempotencyTable(limits), new Model()];
    let major = 0;
    for (const { key, step } of commands) {
      const position = at(major += step);
      const found = subject.find(key, position);
      expect<unknown>(found && { ...found, outcome: found.outcome() }).toEqual(model.find(key, position));
      expect(twin.find(key, position)?.position).toEqual(found?.position);
      if (found === undefined) {
        for (const table of [subject, twin, model]) {
          table.keep(key, { fingerprint: `${step}`.padStart(16, "0"), position, outcome: key });
        }
      }
      expect(subject.size).toBe(model.list.length);
      expect(digest(subject)).toBe(digest(twin));
    }
  }));
});

test("the digest tells tables apart by every part of what they hold", () => {
  const session: IdempotencyRecord = { fingerprint: "f".repeat(16), position: at(1), outcome: "o" };
  const tables = [
    [],
    [["k", session]],
    [["l", session]],
    [["k", { ...session, fingerprint: "e".repeat(16) }]],
    [["k", { ...session, position: at(2) }]],
    [["k", { ...session, outcome: "" }]],
  ] as const;
  const digests = tables.map((entries) => {
    const subject = new IdempotencyTable(limits);
    for (const [key, kept] of entries) subject.keep(key, kept);
    return digest(subject);
  });
  expect(new Set(digests).size).toBe(tables.length);
});

test("keys expire after a day with merge ts, and never with merge rr", () => {
  const day = 24 * 60 * 60 * 1_000_000;
  for (const [order, later] of [[{ merge: "ts" }, undefined], [{ merge: "rr", turn: 4 }, "o"]] as const) {
    const subject = new IdempotencyTable(idempotencyLimits(order, 1));
    subject.keep("k", { fingerprint: "f".repeat(16), position: at(5), outcome: "o" });
    expect(subject.find("k", at(5 + day))?.outcome()).toBe("o");
    expect(subject.find("k", at(6 + day))?.outcome()).toBe(later as string);
  }
});

slow.test("a full table of the longest keys takes less than 70 bytes for each", () => {
  const table = new IdempotencyTable({ countMax: 20_000, ageMax: Infinity });
  table.snapshot().close();
  for (let n = 1; n <= 30_000; n++) {
    table.keep(`${n}`.padStart(255), { fingerprint: "f".repeat(16), position: at(n), outcome: "o" });
  }
  expect(table.heldBytes / table.size).toBeWithin(44, 70);
});

test.each([0, 3, 64, 65, 255])("the digest of a key of %d bytes is BLAKE2s", (length) => {
  const key = "a key ".repeat(50).slice(0, length);
  expect(Buffer.from(blake2s(key).buffer).toString("hex")).toBe(
    createHash("blake2s256").update(key).digest("hex"),
  );
});

test("results round-trip; a failed precondition keeps only the entry's version", () => {
  const version = { major: 2 ** 52 + 7, group: 65_000, minor: 255 };
  const kv: readonly (readonly [KvResult, KvResult?])[] = [
    [{ kind: "bad-request" }],
    [{ kind: "written", created: true }],
    [{ kind: "written", created: false }],
    [{ kind: "deleted", existed: true }],
    [{ kind: "deleted", existed: false }],
    [{ kind: "refused", current: null }, { kind: "lost", version: null }],
    [{ kind: "refused", current: { version, stored: Promise.resolve(null as never) } }, {
      kind: "lost",
      version,
    }],
  ];
  for (const [result, kept] of kv) expect(again(kvOutcomes, result)).toEqual(kept ?? result);
  const log: readonly LogResult[] = [
    { kind: "bad-request" },
    { kind: "appended", parts: [{ first: 0, next: 1_000 }] },
    { kind: "appended", parts: [{ first: 2 ** 52, next: 2 ** 52 + 3 }, { first: 0, next: 3 }] },
    { kind: "unexpected", next: 2 ** 53 - 1 },
    { kind: "trimmed", extent: { first: 1, next: 2 ** 40 } },
    { kind: "past-tail", tail: 0 },
  ];
  for (const result of log) expect(again(logOutcomes, result)).toEqual(result);
});

function again(outcomes: typeof kvOutcomes, result: object): object {
  const reader = new Reader().reset(binaryBytes(outcomes.write(result)!));
  const read = outcomes.read(reader);
  expect(reader.done).toBe(true);
  return read;
}

test("an idempotency key costs 17 bytes plus its length on the wire, and nothing if absent", () => {
  const plain = encodePut("user/ada", "", new Uint8Array(100), "always");
  expect(withKey(plain, 0, "a key").byteLength - plain.byteLength).toBe(17 + 5);
});

slow.test("a move finds the records of its keys and skips most others, through evictions and parked commands", async () => {
  const countMax = 2_000;
  const table = new IdempotencyTable({ countMax, ageMax: Infinity });
  const keep = (major: number, key: string) =>
    table.keep(`${major}`, {
      fingerprint: "f".repeat(16),
      position: at(major),
      outcome: "",
      scope: scopeOf(key),
    });
  const scopeOf = (key: string) => encodeScope([{ from: `k${key}`, to: null }]);
  const only = (key: string) => amongKeys({ from: key, to: `${key}\0` });
  const read = async (key?: string) =>
    (await Array.fromAsync(table.from(at(0), key ? only(key) : undefined))).flat();
  const having = (key: string, records: readonly IdempotencyRecord[]) =>
    records.filter(({ scope }) => scope === scopeOf(key)).map(({ position }) => position.major);
  for (let n = 1; n <= 3 * countMax; n++) {
    keep(2 * n, `busy/${n % 50}`);
    if (n % 301 !== 0) continue;
    expect((await read("empty")).length).toBeLessThan(600);
    if (n < 1_000) continue;
    keep(2 * (n - 900) + 1, `parked/${n}`);
    for (const key of [`parked/${n}`, `parked/${n - 301}`, `parked/${n - 903}`, "busy/7"]) {
      expect(having(key, await read(key))).toEqual(having(key, await read()));
    }
  }
});

test("a record that was stored without its tenant answers that tenant's retry", () => {
  const table = new IdempotencyTable({ countMax: 9, ageMax: Infinity });
  const fingerprint = "f".repeat(16);
  table.keep("k", { fingerprint, position: at(1), outcome: "first" });
  expect(table.find(withTenant("k", "a".repeat(11)), at(2), fingerprint)?.outcome()).toBe("first");
});
