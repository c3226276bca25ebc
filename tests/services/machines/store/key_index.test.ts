/** A key index that is built in bulk and then changed, against a plain map. */
import { expect, test } from "bun:test";
import { binaryBytes, positionBytes, Writer } from "../../../../services/memory/bytes.ts";
import { KeyIndex } from "../../../../services/machines/store/key_index.ts";
import { IndexBuilder, mergedBytesPerStep } from "../../../../services/machines/store/key_index/builder.ts";
import type { Page } from "../../../../services/machines/store/key_index/page.ts";
import { slow } from "../../../harness/slow.ts";

type Below = (end: number) => number;
type Model = Map<string, { readonly number: number; readonly deadline: number | null }>;

function random(): Below {
  let state = 1;
  return (end) => Math.floor((state = state * 48_271 % 2_147_483_647) / 2_147_483_647 * end);
}

const versionOf = (number: number) => ({ major: 2 ** 52 + number, group: 300, minor: 7 });
const addressOf = (number: number): number => 2 ** 47 + number;

function add(builder: IndexBuilder, key: string, number = 0): void {
  const { out } = new Writer(positionBytes + key.length).position(versionOf(number)).binary(key);
  builder.add(out, positionBytes, key.length, addressOf(number));
}

function addDeadline(builder: IndexBuilder, key: string, deadline = 1, number = 0): void {
  builder.addDeadline(binaryBytes(key), 0, key.length, deadline, addressOf(-number));
}

function compare(index: KeyIndex, model: Model, below: Below): void {
  const keys = [...model.keys()].sort();
  const walked: string[] = [];
  index.walk("", null, false, () => walked.push(index.key) > 0);
  expect(walked).toEqual(keys);
  const wrong = [...model].filter(([key, { number, deadline }]) =>
    !index.find(key) || !index.isAt(versionOf(number)) || index.address !== addressOf(number) ||
    index.deadline !== deadline || deadline !== null && index.deadlineAddress !== addressOf(-number)
  );
  expect(wrong).toEqual([]);
  const expiring = keys.filter((key) => model.get(key)!.deadline !== null);
  expect([index.size, index.expiring]).toEqual([keys.length, expiring.length]);

  const [from = "", to = ""] = [keys[below(keys.length)], keys[below(keys.length)]].sort();
  const [inside, outside]: [string[], string[]] = [[], []];
  index.walkExpiring(from, to, (key) => inside.push(key) > 0);
  expect(inside).toEqual(expiring.filter((key) => key >= from && key < to));
  const order = index.byDeadline();
  for (order.skip(from, to); order.deadline < Infinity;) outside.push(order.take());
  expect(outside).toEqual(
    expiring.filter((key) => key < from || key >= to).sort((a, b) =>
      model.get(a)!.deadline! - model.get(b)!.deadline!
    ),
  );
}

const shapes: readonly [string, number, (below: Below, n: number) => string][] = [
  ["random", 16_000, (below) => `tenant/${below(3)}/a-long-shared-prefix/${below(2 ** 30)}`],
  ["ascending", 3_000, (_, n) => String(n).padStart(9, "0")],
  [
    "nested binary",
    3_000,
    (below) => Array.from({ length: 1 + below(10) }, () => "\0\x80\xff"[below(3)]).join(""),
  ],
  ["very long", 150, (below) => String(below(999)).padStart([3, 4_000, 16_384][below(3)]!, "p")],
  ["few", 1, () => "a"],
];

slow.test.each([...shapes])(
  "an index of %s keys has every entry and deadline, as built and after changes",
  (_, count, keyOf) => {
    const below = random();
    const model: Model = new Map();
    const entry = (number: number) => ({ number, deadline: below(3) === 0 ? null : 2 ** 52 + below(count) });
    for (let n = 0; n < count; n++) model.set(keyOf(below, n), entry(n));
    const [builder, index] = [new IndexBuilder(), new KeyIndex()];
    // A deadline comes long before its entry, just before it, just after it, or long after it.
    for (const phases of [[0], [1, 2], [3]]) {
      for (const [key, { number, deadline }] of model) {
        for (const phase of phases) {
          if (phase === 2) add(builder, key, number);
          if (deadline !== null && number % 4 === phase) addDeadline(builder, key, deadline, number);
        }
      }
    }
    for (const _ of index.load(builder));
    compare(index, model, below);

    const keys = [...model.keys()];
    for (let n = count; n < 3 * count; n++) {
      if (n % 2 === 0) keys.push(keyOf(below, n));
      const [key, next] = [keys.at(n % 2 === 0 ? -1 : below(keys.length))!, entry(n)];
      // The second lookup of a key does not descend the tree.
      for (const one of [key, keys[0]!, key]) index.find(one);
      index.set(versionOf(n), addressOf(n));
      if (next.deadline !== null) index.setDeadline(next.deadline, addressOf(-n));
      else if (index.deadline !== null) index.clearDeadline();
      model.set(key, next);
      if (n % 16 === 0) index.byDeadline();
    }
    compare(index, model, below);
    for (const limit of [0, 1, 100, 1_000, Infinity]) {
      const [from = "", to = ""] = [keys[below(keys.length)], keys[below(keys.length)]].sort();
      const doomed = [...model.keys()].filter((key) => key >= from && key < to).sort().slice(0, limit);
      const visited: string[] = [];
      index.byDeadline();
      expect(index.removeRange(from, to, limit, () => visited.push(index.key))).toBe(doomed.length);
      expect(visited).toEqual(doomed);
      for (const key of doomed) model.delete(key);
    }
    compare(index, model, below);
    for (const kept of [0.2, 0]) {
      for (const key of model.keys()) {
        if (below(100) < 100 * kept) continue;
        index.find(key);
        index.remove();
        model.delete(key);
      }
      compare(index, model, below);
    }
    expect(index.heldBytes).toBe(0);
  },
);

test.each([0, 2_000])("a build rejects duplicates and orphans that are %d records apart", (apart) => {
  const build = (...steps: readonly typeof add[]) => () => {
    const builder = new IndexBuilder();
    steps.forEach((step, at) => {
      step(builder, "key");
      for (let n = 0; n < apart; n++) add(builder, `${at}/${n}`);
    });
    return [...builder.build()];
  };
  expect(build(add, add)).toThrow("two entries for one key");
  expect(build(add, addDeadline, addDeadline)).toThrow("two deadlines for one key");
  expect(build(addDeadline)).toThrow("a deadline without an entry");
});

test("a build takes short steps, and leaves nearly full pages", () => {
  const [builder, count, entryBytes] = [new IndexBuilder(), 30_000, 58];
  for (let n = 0; n < count; n++) add(builder, String(n * 7_919 % count).padEnd(40, "-"));
  const building = builder.build();
  let [next, steps] = [building.next(), 1];
  for (; !next.done; steps++) next = building.next();
  expect(steps).toBe(Math.ceil(count * entryBytes / mergedBytesPerStep));
  const bytesOf = ({ bytes, children }: Page): number =>
    (children ?? []).reduce((sum, child) => sum + bytesOf(child), bytes.length);
  expect(bytesOf(next.value)).toBeWithin(1.05 * count * entryBytes, 1.2 * count * entryBytes);
});
