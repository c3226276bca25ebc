/** The steps of a move when another node, a cancel or a recovery has overtaken it. The groups' responses are scripted. */
import { expect, spyOn, test } from "bun:test";
import { start } from "../../../core/position.ts";
import type { Context } from "../../../services/call/context.ts";
import { IdempotencyCopier } from "../../../services/move/steps/idempotency_copier.ts";
import type { PeerCall } from "../../../services/call/peers/operations.ts";
import { Moves } from "../../../services/machines/kv/moves.ts";
import { hasKeysToMerge, ownKeys } from "../../../services/move/keys/holdings.ts";
import { moveKeys, reclaimKeys } from "../../../services/move/keys/mover.ts";
import { needLeft } from "../../../services/move/keys/need.ts";
import { orderAfter } from "../../../services/move/keys/step_order.ts";
import { checkArrived, KeyVerifier } from "../../../services/move/keys/verify_move.ts";
import { recordCall } from "../../../services/move/logs/holdings.ts";
import { LogMover } from "../../../services/move/logs/mover.ts";
import { LogVerifier } from "../../../services/move/logs/verify_move.ts";
import { plain } from "../../edge/cluster/documents.ts";
import { twoSites } from "../../edge/cluster/two_sites.ts";
import { failure } from "../../harness/failure.ts";
import { fake } from "../../harness/fakes.ts";

const { signal } = new AbortController();
const move = { from: "a", to: "b", number: 1, attempt: 1, source: 1, target: 2 };
const batch = {
  ...move,
  settled: 0,
  epoch: 0,
  selection: { prefix: "" },
  commit: () => Promise.resolve(true),
};

/** Peer calls get these responses in turn, and there must be no further one. The local log has one record. */
function responding(responses: unknown[]): Context {
  const machine = {
    extent: () => ({ first: 0, next: 1 }),
    read: () => [{ position: start, type: "", bytes: new Uint8Array() }],
  };
  return fake({
    upgraded: { isFinished: true },
    orderer: { topology: plain, self: 9, subscriptions: [] },
    replicas: { kvs: new Map(), log: () => ({ machine }) },
    peers: { call: () => responses.length > 0 ? Promise.resolve(responses.shift()) : expect.unreachable() },
  });
}

test.each<[string, unknown, (context: Context) => Promise<unknown>]>([
  ["a key move", { result: { kind: "overtaken" } }, (context) => moveKeys(context, move, signal)],
  ["a repair of keys", { result: { kind: "overtaken" } }, (context) => ownKeys(context, 1, move)],
  ["a log move", { result: { kind: "conflict" } }, (context) => new LogMover(context).discard(batch)],
  ["a cleanup whose target has lost the move", null, (context) => checkArrived(context, 2, move)],
  [
    "a comparison with a copy that is trimmed further",
    { hashes: [null] },
    (context) => new LogVerifier(context, batch, ["l"], signal).compare([{ first: 0, next: 1 }]),
  ],
])("%s stops when it is overtaken", async (_, response, act) => {
  expect((await failure(act(responding([response])))).code).toBe("in-progress");
});

test("no step follows one that finds the move over", async () => {
  const over = () => responding([{ result: { kind: "over" } }]);
  expect([
    await moveKeys(responding([{ result: { kind: "overtaken", isDone: true } }]), move, signal),
    await new LogMover(over()).clear(batch),
    await new LogMover(over()).reclaim(batch),
  ]).toEqual([undefined, undefined, undefined]);
  const verifier = new LogVerifier(responding([null]), batch, ["l"], signal);
  expect(await verifier.compare([{ first: 0, next: 0 }])).toBe(0);
  expect([await verifier.compare([{ first: 0, next: 1 }]), verifier.mismatch]).toEqual([1, null]);
});

test("a group that was given up gets no call", async () => {
  expect(await orderAfter(responding([]), 9, 1)).toBeUndefined();
});

test("the target takes over without a comparison if it has the only copy", async () => {
  const responses = [{ result: { kind: "moving" } }, { result: { kind: "moving" } }];
  await moveKeys(responding(responses), { ...move, isSourceLost: true }, signal);
  expect(responses).toEqual([]);
});

test("a record that a group has trimmed, or never had, has no position", async () => {
  await using cluster = await twoSites();
  const stored = cluster.node(1).log("l");
  await stored.create();
  await stored.appendAll(["0", "1"]);
  await stored.trim(1);
  const positions = [0, 1, 2].map((offset) =>
    recordCall.run(cluster.at(1).context, { group: 1, args: { name: "l", offset } }, {})
  );
  expect(await Promise.all(positions)).toEqual([null, expect.any(String), null]);
});

test("a large range is measured in several calls", async () => {
  const page = Array(4_096).fill(["a", 0]);
  let [pages, calls] = [65, 0];
  const context: Context = fake({
    after: (_: number, callback: () => void) => callback(),
    replicas: {
      kv: (group: number) => ({
        machine: { deadlines: { of: () => null }, sizes: () => group === 1 && pages-- > 0 ? page : [] },
      }),
    },
    peers: {
      call({ run }: PeerCall<unknown, unknown>, [group]: number[], args: unknown) {
        if (group === 1) calls++;
        return run(context, args, {});
      },
    },
  });
  expect([(await needLeft(context, move, signal)).dataBytes, calls]).toEqual([65 * 4_096 * 34, 2]);
});

test("equal copies are not verified if the hand-over was undone, or another attempt has begun", async () => {
  await using cluster = await twoSites();
  const compare = () => new KeyVerifier(cluster.at(1).context, move, signal).compare();
  using hasLeft = spyOn(Moves.prototype, "hasLeft").mockReturnValue(true);
  using check = spyOn(Moves.prototype, "check").mockReturnValue(null);
  expect(await compare()).toBeNull();
  check.mockReturnValueOnce(fake({ kind: "overtaken" }));
  expect((await failure(compare())).code).toBe("in-progress");
  hasLeft.mockReturnValue(false);
  expect((await failure(compare())).code).toBe("in-progress");
});

test("a key that is deleted between its listing and its copy does not fail the attempt", async () => {
  await using cluster = await twoSites();
  const [{ kv }, { context }] = [cluster.node(1), cluster.at(1)];
  for (const key of ["a1", "a2"]) await kv.put(key, "");
  using _ = spyOn(context.movePacer, "admit").mockImplementationOnce(async () => void await kv.delete("a1"));
  await moveKeys(context, { ...move, concurrent: batch }, signal);
  expect(cluster.at(2).context.replicas.kv(2).machine.sizes(move, 9).map(([key]) => key)).toEqual(["a2"]);
});

test.each(["keys", "logs"])(
  "a move of %s that is cancelled just before its hand-over ends without a commit",
  async (kind) => {
    await using cluster = await twoSites();
    const { context, logMover } = cluster.at(1);
    await cluster.node(1).log("l").create();
    const task = { ...batch, commit: () => expect.unreachable() };
    const keys = { ...move, concurrent: task };
    using _ = spyOn(IdempotencyCopier.prototype, "copy")
      .mockImplementationOnce(() => kind === "keys" ? reclaimKeys(context, keys) : logMover.reclaim(task));
    if (kind === "keys") expect(await moveKeys(context, keys, signal)).toBeUndefined();
    else expect(await logMover.move(task, signal)).toBe("over");
  },
);

test.each([true, false])(
  "the search for keys to merge ends with the page that decides it: %p",
  async (found) => {
    expect(await hasKeysToMerge(responding(["a1", found]), { group: 1, after: start }, move)).toBe(found);
  },
);
