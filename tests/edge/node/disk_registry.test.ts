/** What a node concludes from the stored entries about its journals. The keys are a stored format. */
import { expect, test } from "bun:test";
import { metaId } from "../../../core/topology.ts";
import { DiskRegistry } from "../../../edge/node/membership/disk_registry.ts";

/** Node 2 starts unconfirmed, on journal 7. Without a coordinator, it has only its own replica. */
async function start(entries: Record<string, string>, coordinator: number) {
  const node = {
    recovery: { journal: 7 },
    standing: "unconfirmed",
    orderer: {},
    confirmDisk: () => void (node.standing = "trusted"),
    noteWiped: () => void (node.standing = "wiped"),
    wholeView: () => ({ groups: [{ group: metaId, toReplay: 0, coordinator }] }),
  };
  let wake = () => {};
  const registry = new DiskRegistry({
    kv: {
      get: (key: string) => key in entries ? { text: () => entries[key] } : null,
      put: (key: string, value: string) => entries[key] = value,
    },
    topology: { nodes: [1, 2] },
    self: 2,
    node,
    configStore: { catchUp: () => true },
    knowsCluster: () => true,
    after: (_: number, callback: () => void) => (wake = callback, () => {}),
  } as never);
  registry.start();
  for (let polls = 0; polls < 3; polls++) {
    await new Promise(setImmediate);
    wake();
  }
  registry.close();
  return [node.standing, registry.isFilled, entries];
}

test("the first journal is trusted once it is recorded", async () => {
  expect(await start({}, 0)).toEqual(["unconfirmed", false, {}]);
  expect(await start({}, 1)).toEqual(["trusted", true, { "journals/2": "7" }]);
});

test("a wiped node relies on its replica only once that names the new journal", async () => {
  const [old, current] = ["6", "7"].map((latest) => ({ "journals/2": "5", "journals/2/latest": latest }));
  expect(await start({ ...old }, 0)).toEqual(["wiped", false, old!]);
  expect(await start({ ...old }, 1)).toEqual(["wiped", true, current!]);
  expect(await start({ ...current }, 0)).toEqual(["wiped", true, current!]);
});
