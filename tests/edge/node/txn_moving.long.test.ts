/** Delegated transactions while their keys move between groups that share no node. */
import { expect, test } from "bun:test";
import { startRegional } from "../../harness/regional_cluster.ts";

test("each is applied once, and a retry after the move gets the first result", async () => {
  await using cluster = await startRegional();
  const { admin } = await cluster.client("eu1");
  const node = cluster.node("ap1");
  const send = (turn: number) =>
    node.txn().sum("eu/moving/n").sum("eu/staying").sum("us/n")
      .commit({ idempotencyKey: `turn ${turn}`, timeoutMs: 60_000 });
  const results = [await send(0)];
  let isMoving = true;
  const moved = admin.moveKeys("us", { prefix: "eu/moving/" }).finally(() => isMoving = false);
  while (isMoving) results.push(await send(results.length));
  await moved;
  results.push(await send(results.length));
  results.forEach((result, turn) => {
    expect(result).toMatchObject({ ok: true, results: Array(3).fill({ value: turn + 1 }) });
  });
  for (const turn of [0, results.length - 1]) {
    expect(await send(turn)).toEqual({ ...results[turn]!, replayed: true });
  }
  const local = await cluster.node("us1").kv.get("eu/moving/n");
  expect(local!.json()).toBe(results.length);
}, 120_000);
