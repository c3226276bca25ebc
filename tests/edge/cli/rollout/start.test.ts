/** Files that a node refuses, or with which it cannot start, against machines in memory. */
import { expect, test } from "bun:test";
import { vacate } from "../../../../edge/cli/rollout/replace.ts";
import { up } from "../../../../edge/cli/rollout/up.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { Fleet, nodesOf, noSsh } from "./fleet.ts";

onVirtualTime();

async function outdated(changes: Partial<Fleet> = {}): Promise<Fleet> {
  const fleet = new Fleet(["fra"]);
  await fleet.run(up);
  fleet.actions.length = 0;
  return Object.assign(fleet, { release: 2 }, changes);
}

const failureOf = (run: Promise<void>): Promise<string> =>
  run.then(() => "none", (error: Error) => error.message);
const installed = ({ boxes }: Fleet): number[] => [...boxes.values()].map((box) => box.installed);

test("no machine changes if the last one refuses the files", async () => {
  const fleet = await outdated({ refusing: "fra-3" });
  expect(await failureOf(fleet.run(up))).toBe("Cannot use the files");
  fleet.box("fra-3").state = "stopped";
  expect(await failureOf(fleet.run((rollout) => vacate(rollout, fleet.node("fra-3"), null)))).toBe(
    "Cannot use the files",
  );
  expect([fleet.actions, installed(fleet)]).toEqual([[], [1, 1, 1]]);
});

test("an added node is not retired for files that no node accepts", async () => {
  const fleet = new Fleet(["fra"]);
  fleet.nodes.push(...nodesOf("sin", { isInvited: true }));
  await fleet.run(up);
  [fleet.actions.length, fleet.refusing] = [0, "fra-1"];
  const node = fleet.node("sin-1");
  expect(await failureOf(fleet.run((rollout) => vacate(rollout, node, node)))).toBe("Cannot use the files");
  expect(fleet.actions).toEqual([]);
});

test("a node that the cluster cannot spare gets no files", async () => {
  const fleet = await outdated();
  fleet.box("fra-3").state = "stopped";
  expect(await failureOf(fleet.run((rollout) => up(rollout, { nodes: [fleet.node("fra-1")] })))).toContain(
    "would lose its quorum",
  );
  expect(installed(fleet)).toEqual([1, 1, 1]);
});

test.each([["running", "is ready"], ["stopped", "responds"]] as const)(
  "a %s node that exits with its new files is put back within seconds",
  async (state, outcome) => {
    const fleet = await outdated({ crashingRelease: 2 });
    fleet.box("fra-1").state = state;
    const start = performance.now();
    expect(await failureOf(fleet.run(up))).toStartWith(
      `Cannot start fra-1: the port is in use. Its log: log fra-1. fra-1 is back on its previous files, and ${outcome}.`,
    );
    expect(performance.now() - start).toBeLessThan(15_000);
    expect([installed(fleet), fleet.box("fra-1").state, fleet.outages]).toEqual([[1, 1, 1], "running", []]);
    if (state === "running") expect(fleet.isReady("fra-1")).toBe(true);
  },
);

test("a node that responds between its exits is put back too", async () => {
  const fleet = await outdated({ crashingRelease: 2 });
  let exits = 0;
  fleet.crashOf = ({ name }) => {
    // It opens its HTTP port before the one that fails.
    if (++exits === 3) Object.assign(fleet.box(name), { state: "running", notReady: "it is stopping" });
    return Promise.resolve("the etcd port is in use");
  };
  expect(await failureOf(fleet.run(up))).toContain("fra-1 is back on its previous files");
  expect(installed(fleet)).toEqual([1, 1, 1]);
});

test("a node that never responds with its new files is put back at the limit", async () => {
  const fleet = await outdated();
  const restart = fleet.restart.bind(fleet);
  fleet.restart = async (node) => {
    await restart(node);
    if (fleet.release === 2) fleet.box(node.name).startedAt = Infinity;
  };
  expect(await failureOf(fleet.run(up))).toMatch(
    /does not respond.*is back on its previous files, and is ready.*--wait/,
  );
  expect(installed(fleet)).toEqual([1, 1, 1]);
});

test("the restore is named for an unreachable region, but not for one machine", async () => {
  const fleet = new Fleet(["fra", "sin"]);
  await fleet.run(up);
  for (const name of ["sin-1", "sin-2", "sin-3"]) {
    Object.assign(fleet.box(name), { state: "stopped", failure: noSsh });
    const failures = [
      await failureOf(fleet.run(up)),
      await failureOf(fleet.run((rollout) => vacate(rollout, fleet.node(name), null))),
    ];
    for (const text of failures) expect(text.includes("rollout restore --region sin")).toBe(name !== "sin-1");
  }
});

test("a return that does not make the node ready is reported as a failure", async () => {
  const fleet = await outdated({ crashingRelease: 2 });
  fleet.crashOf = () => {
    fleet.brokenRelease = 1;
    return Promise.resolve("the port is in use");
  };
  expect(await failureOf(fleet.run(up))).toMatch(/the port is in use.*has failed too.*it is broken/);
});

test("a new cluster that cannot start shows the error", async () => {
  const fleet = Object.assign(new Fleet(["fra"]), { crashingRelease: 1 });
  expect(await failureOf(fleet.run(up))).toBe("Cannot start fra-1: the port is in use. Its log: log fra-1");
});
