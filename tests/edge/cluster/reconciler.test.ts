/** The background work with which a node carries out changes. */
import { expect, spyOn, test } from "bun:test";
import * as fence from "../../../services/dispatch/logs/fence.ts";
import { parseTopology } from "../../../core/topology.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { Reconciler, type ReconcilerOptions } from "../../../edge/cluster/controllers/reconciler.ts";
import { addGroup } from "../../../edge/cluster/changes/keys.ts";
import { removeGroup } from "../../../edge/cluster/changes/removal.ts";

test("a group is removed only when this node's commands for it are answered, and those of others applied", async () => {
  const founded = initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1" }] })), {});
  const configStore = {
    document: removeGroup("side")(addGroup("side", { acceptors: ["n1"] }, new Map([[1, 1]]))(founded)),
    change: (change: Change) => Promise.resolve(configStore.document = change(configStore.document)),
  };
  const side = { group: 2, pendingCommands: 1 };
  using _ = spyOn(fence, "fenceGroup").mockResolvedValue();
  const applied = Promise.withResolvers<void>();
  const timers: (() => void)[] = [];
  new Reconciler({
    configStore,
    self: 1,
    facts: () => ({}),
    view: () => ({
      groups: [side, { group: founded.meta.id, coordinator: 1, pendingCommands: 0 }],
      peers: [],
      subscriptions: [],
    }),
    services: {
      replicas: [],
      barrier: () => applied.promise,
      callsInFlight: () => () => side.pendingCommands > 0,
    },
    logsIn: () => Promise.resolve([]),
    makeCheckpoints: () => Promise.resolve(),
    after: (_: number, callback: () => void) => timers.push(callback),
  } as unknown as ReconcilerOptions).wake();
  const later = async () => {
    for (let polls = 0; polls < 5; polls++) {
      timers.pop()?.();
      // The task consists of promise callbacks only, which all run before the next tick.
      await new Promise(setImmediate);
    }
    return configStore.document.groups[1];
  };
  expect((await later())?.closed).toEqual([]);
  side.pendingCommands = 0;
  expect((await later())?.closed).toEqual([1]);
  applied.resolve();
  expect(await later()).toBeUndefined();
});
