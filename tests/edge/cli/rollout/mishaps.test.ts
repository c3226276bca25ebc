/** A rollout that is interrupted, or meets a dead machine. */
import { expect, test } from "bun:test";
import { renew } from "../../../../edge/cli/rollout/certificates.ts";
import { up } from "../../../../edge/cli/rollout/up.ts";
import { elapse } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { Fleet, noSsh } from "./fleet.ts";

onVirtualTime();

test("an interrupted rollout releases its lock, and then leaves the machines alone", async () => {
  for (let atMs = 50; atMs < 8_000; atMs += 200) {
    const fleet = new Fleet(["fra"]);
    await fleet.run(up);
    fleet.release++;
    const code = await fleet.run((rollout) =>
      Promise.race([up(rollout), elapse(atMs, "Ctrl-C").then(() => rollout.interrupt())])
    )
      .catch(({ code }) => code);
    const { calls } = fleet;
    await elapse(90_000, "the steps could have continued");
    expect([code, fleet.calls, [...fleet.boxes.values()].filter(({ mark }) => mark)]).toEqual([
      "cancelled",
      calls,
      [],
    ]);
  }
});

test("renew continues past a dead machine, and reports it", async () => {
  const fleet = new Fleet(["fra"]);
  await fleet.run(up);
  fleet.box("fra-1").failure = noSsh;
  const failure = await fleet.run((rollout) =>
    renew(rollout, () => Promise.resolve(void (fleet.serial = "second")))
  ).catch(({ message }) => message);
  expect(failure).toMatch(/^Cannot give fra-1 a new certificate.*No route to host/);
  expect([...fleet.boxes.values()].map(({ serial }) => serial)).toEqual(["first", "second", "second"]);
});

test("up names the restore of the cluster only if no machine can be reached", async () => {
  const fleet = new Fleet(["fra"]);
  await fleet.run(up);
  for (const [name, box] of fleet.boxes) {
    box.failure = noSsh;
    const failure = await fleet.run((rollout) => up(rollout, { nodes: [fleet.node("fra-1")] })).catch((
      { message },
    ) => message);
    expect(failure).toContain("No route to host");
    expect(failure.includes("carillon rollout restore --dir .")).toBe(name === "fra-3");
  }
});
