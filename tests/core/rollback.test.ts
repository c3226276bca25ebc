/** The report of a rollback covers every lost entry, also if the log no longer shows where the histories parted. */
import { expect } from "bun:test";
import type { Limits } from "../../core/limits.ts";
import { comparePositions } from "../../core/position.ts";
import type { CoreEnv } from "../harness/core_env.ts";
import { slow } from "../harness/slow.ts";
import { JournalState } from "../sim/journal_state.ts";
import { order, startCores, tickUntil } from "./kit.ts";

const lost = Array.from({ length: 12 }, (_, index) => `lost ${index}`);
const small = { suffixEntries: 2, sparseIndexEvery: 2, retainEntries: 1, retainBytes: 1 };

function restart(env: CoreEnv, nodes: readonly number[]): void {
  for (const id of nodes) env.crash(id);
  for (const id of nodes) env.start(id);
  env.tick(2_000);
}

slow.test.each<[string, Partial<Limits>, number]>([
  ["its log is trimmed", small, 0],
  ["the quorum has forgotten its first election", {}, 9],
])("a node reports all that it has lost if %s", (_, limits, elections) => {
  const env = startCores(3, {}, limits);
  order(env, 1, 1, ["kept"]);
  env.tick(1_500);
  const shared = env.view(3, 1)!.decided;
  const parting = env.subscriptions(3)[0]!.delivered;
  const journals = [1, 2].map((id) => [...env.nodes.get(id)!.journal]);
  order(env, 1, 1, lost);
  env.tick(1_500);
  if (limits === small) { for (const id of [1, 2, 3]) env.checkpoint(id); }
  env.tick(1_500);
  const { decided, trimmed } = env.view(3, 1)!;
  expect(trimmed > shared).toBe(limits === small);

  for (const id of [1, 2, 3]) env.crash(id);
  journals.forEach((journal, index) => {
    const state = new JournalState();
    for (const record of journal) state.apply(record);
    Object.assign(env.nodes.get(index + 1)!, { journal, state, checkpoint: null });
    env.start(index + 1);
  });
  env.tick(2_000);
  order(env, 1, 1, ["after", "the", "loss"]);
  for (let count = 0; count < elections; count++) restart(env, [1, 2]);
  env.start(3);
  tickUntil(env, () => env.view(3, 1)!.isDiverged);
  env.checkpoint(1);
  env.takeOver(3, 1);
  const { behind, entries, commands } = env.view(3, 1)!.abandoned!;
  expect(entries).toBeGreaterThanOrEqual(decided - shared);
  expect(commands).toBeGreaterThanOrEqual(lost.length);
  expect(comparePositions(behind, parting)).toBeLessThanOrEqual(0);
});
