/** The index of a dead-letter log never outlives the records that it describes, and its memory is bounded. */
import { expect, test } from "bun:test";
import type { Found } from "../../../services/log/find.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { LetterIndex, mayHold } from "../../../services/queue/letter_index.ts";
import { slow } from "../../harness/slow.ts";

const at = (major: number) => ({ major, group: 1, minor: 0 });

function start() {
  const [machine, replica] = [new LogMachine(1), { restoredAt: at(0) }];
  const indexOf = (name = "f"): LetterIndex => LetterIndex.of({ name, machine, replica } as Found);
  machine.appendAt(at(1), "f", Array(4).fill({ type: "", bytes: new Uint8Array(0) }));
  indexOf().add(0, 2, 1, new Set([7]));
  return { machine, replica, indexOf };
}

test("small spans are joined, and a repeated one is ignored", () => {
  const index = start().indexOf();
  index.add(2, 4, 1, new Set([3]));
  index.add(3, 4, 1, new Set([5]));
  expect(index.from(3)).toEqual({ from: 0, to: 4, bytes: 2, terms: Uint32Array.of(3, 7) });
  expect([2, 3, 5, 7, 8].filter((term) => mayHold(index.from(0)!, term))).toEqual([3, 7]);
});

test("a trim, a move, a deletion and a checkpoint drop it", () => {
  const changes: readonly ((scene: ReturnType<typeof start>) => void)[] = [
    ({ machine }) => machine.trimTo("f", 2),
    ({ machine }) => machine.drop("f"),
    ({ machine }) => machine.delete("f"),
    ({ replica }) => replica.restoredAt = at(0),
  ];
  for (const change of changes) {
    const scene = start();
    change(scene);
    expect(scene.indexOf().from(0)).toBeUndefined();
  }
});

slow.test("a full index evicts those of other logs, and then says that any letter may be there", () => {
  const { indexOf } = start();
  const [large, terms] = [indexOf("g"), new Set(Array(1 << 16).keys())];
  for (let span = 0; span < 130; span++) large.add(1_000 * span, 1_000 * (span + 1), 1, terms);
  expect([indexOf().from(0), mayHold(large.from(0)!, 1 << 20), mayHold(large.from(129_000)!, 1 << 20)])
    .toEqual([undefined, false, true]);
});
