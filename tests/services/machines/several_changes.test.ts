/** A command may change many keys at one position. A reader of the changes gets all of them, or an error. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { comparePositions, type Position, start } from "../../../core/position.ts";
import type { Changed, Cursor, History } from "../../../services/machines/kv/history.ts";
import { KvMachine, type KvRange } from "../../../services/machines/kv/machine.ts";
import type { Stored } from "../../../services/machines/kv/outcome.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const everything: KvRange = {
  from: "",
  to: null,
  reverse: false,
  keysOnly: false,
  limit: Infinity,
  bytes: Infinity,
};

function drain(history: History, cursor: Cursor): Changed[] | "lost" {
  const seen: Changed[] = [];
  for (;;) {
    const found = history.seek(cursor);
    if (found === "lost") return "lost";
    if (found === null) return seen;
    seen.push(history.take(cursor));
  }
}

const key = fc.constantFrom("a", "b", "b/1", "b/2", "c");
const change = fc.oneof(
  fc.record({
    kind: fc.constant("write" as const),
    key,
    value: fc.uint8Array({ maxLength: 40 }),
    endsIn: fc.option(fc.integer({ min: 1, max: 1_000 })),
  }),
  fc.record({ kind: fc.constant("erase" as const), key }),
  fc.record({ kind: fc.constant("range" as const), key, to: fc.option(key) }),
);

test("from every position a reader gets all changes of the commands after it, and never part of a command", async () => {
  const commands = fc.array(fc.array(change, { maxLength: 6 }), { maxLength: 30 });
  await fc.assert(
    fc.property(commands, fc.constantFrom(300, 2_000, 1 << 20), (commands, historyBytes) => {
      const machine = new KvMachine({ historyBytes });
      const { history } = machine;
      const model: Changed[] = [];
      const entries = new Map<string, Stored>();
      const listening = history.open(start, "", null)!;
      const told: Position[][] = [];
      history.listen(listening, () => {
        const changes = drain(history, listening);
        if (changes !== "lost" && changes.length > 0) told.push(changes.map(({ position }) => position));
      });
      commands.forEach((changes, index) => {
        const position = at(index + 1);
        const drop = (key: string): void => {
          if (entries.delete(key)) model.push({ key, position, content: null });
        };
        const before = model.length;
        for (const one of changes) {
          if (one.kind === "write") {
            const { key, value: bytes, endsIn } = one;
            const ending = endsIn === null ? {} : { deadline: position.major + endsIn };
            machine.write(position, key, "t/x", bytes, ending.deadline);
            entries.set(key, { key, version: position, type: "t/x", bytes, ...ending });
            model.push({ key, position, content: { type: "t/x", bytes }, ...ending });
            expect(machine.versionOf(key)).toEqual(position);
          } else if (one.kind === "erase") {
            expect(machine.erase(position, one.key)).toBe(entries.has(one.key));
            drop(one.key);
            expect(machine.versionOf(one.key)).toBe(null);
          } else {
            const keys = [...entries.keys()].sort().filter((key) =>
              key >= one.key && (one.to === null || key < one.to)
            );
            expect(machine.eraseRange(position, one.key, one.to)).toBe(keys.length);
            keys.forEach(drop);
          }
        }
        const heard = told.length;
        machine.publish();
        // All of them in one notification, and at one position.
        if (historyBytes === 1 << 20) {
          expect(told.slice(heard)).toEqual(
            model.length === before ? [] : [model.slice(before).map(() => position)],
          );
        }
      });
      for (let after = 0; after <= commands.length; after++) {
        const cursor = history.open(at(after), "", null);
        expect(cursor === null).toBe(comparePositions(history.oldest, at(after)) > 0);
        if (cursor === null) continue;
        expect(drain(history, cursor)).toEqual(model.filter(({ position }) => position.major > after));
      }
      expect(machine.scan(everything)).toEqual({
        entries: [...entries.values()].sort((a, b) => a.key < b.key ? -1 : 1),
        more: false,
      });
    }),
    { numRuns: 300 },
  );
});
