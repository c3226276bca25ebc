/** Which reports of the nodes show that a group is split. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { Pass } from "../../../edge/cluster/check/invariant.ts";
import { oneHistory } from "../../../edge/cluster/check/one_history.ts";

/** `copies`: what n1, n2 and n3 report of the group. */
async function isSplit(configured: object, ...copies: object[]): Promise<boolean> {
  const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });
  const call = (_call: unknown, _groups: unknown, _args: unknown, { node }: { node: number }) =>
    Promise.resolve([{ group: 1, epoch: 0, leads: false, divergent: [], ...copies[node - 1] }]);
  const document = { ...topology, groups: [{ ...topology.groups[0], ...configured }] };
  const pass = { document, context: { peers: { call } }, view: () => ({ peers: [] }) };
  return (await oneHistory.inspect(pass as unknown as Pass)).length > 0;
}

test("coordinators of two epochs are a split only if a forced one separates them", async () => {
  const leaders = [{ leads: true, epoch: 3 }, { leads: true, epoch: 1 }];
  expect(await isSplit({ epoch: { number: 3 } }, ...leaders)).toBe(false);
  expect(await isSplit({ epoch: { number: 3 }, forcedEpoch: 1 }, ...leaders)).toBe(false);
  expect(await isSplit({ epoch: { number: 3 }, forcedEpoch: 2 }, ...leaders)).toBe(true);
  expect(await isSplit({ epoch: { number: 2 } }, ...leaders)).toBe(true);
});

test("a node that has missed another's rollback is overruled by the coordinator that both follow", async () => {
  const [leader, witness] = [{ leads: true, follows: 1 }, { follows: 1, divergent: [3] }];
  expect(await isSplit({}, leader, witness, { follows: 1 })).toBe(false);
  expect(await isSplit({}, leader, witness, { follows: 0 })).toBe(true);
  expect(await isSplit({}, leader, witness, { follows: 1, divergent: [2] })).toBe(true);
  expect(await isSplit({}, { ...leader, divergent: [3] }, witness, { follows: 1 })).toBe(true);
});
