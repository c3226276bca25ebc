/** The steps of a rollout, against machines in memory. No test may cost a group its quorum. */
import { afterEach, describe, expect, test } from "bun:test";
import { renew } from "../../../../edge/cli/rollout/certificates.ts";
import { announceMove, vacate } from "../../../../edge/cli/rollout/replace.ts";
import type { Rollout } from "../../../../edge/cli/rollout/rollout.ts";
import { up } from "../../../../edge/cli/rollout/up.ts";
import { slow } from "../../../harness/slow.ts";
import { elapse } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { Fleet, nodesOf, noSsh } from "./fleet.ts";

onVirtualTime();

const fleets: Fleet[] = [];
afterEach(() => expect(fleets.splice(0).flatMap(({ outages }) => outages)).toEqual([]));

async function running(regions: readonly string[] = ["fra", "iad"]): Promise<Fleet> {
  const fleet = new Fleet(regions);
  fleets.push(fleet);
  await fleet.run(up);
  return forget(fleet);
}

function forget(fleet: Fleet): Fleet {
  fleet.actions.length = fleet.said.length = fleet.calls = 0;
  return fleet;
}

function listSyd(fleet: Fleet): void {
  fleet.nodes.push(...nodesOf("syd", { isInvited: true }));
  fleet.regions.push({ name: "syd" });
}

async function withSyd(): Promise<Fleet> {
  const fleet = await running(["fra"]);
  listSyd(fleet);
  await fleet.run(up);
  return forget(fleet);
}

const each = (action: string, region: string): string[] =>
  nodesOf(region).map(({ name }) => `${action} ${name}`);
const only = (fleet: Fleet, name: string) => (rollout: Rollout) =>
  up(rollout, { nodes: [fleet.node(name)], mayWait: true });
const replacing = (fleet: Fleet, name: string) => async (rollout: Rollout) => {
  await vacate(rollout, fleet.node(name), null);
  await up(rollout, { nodes: [fleet.node(name)] });
};
/** Stands for a node on its next machine. */
const spare = nodesOf("spare")[0]!;
const failureOf = (run: Promise<void>): Promise<string> =>
  run.then(() => "none", (error: Error) => error.message);
const refusal = (code: number, error: object) => ({ code, stdout: JSON.stringify({ error }), stderr: "" });

describe("up", () => {
  test("starts all nodes of a new cluster before it waits for one, and a repetition does nothing", async () => {
    const fleet = new Fleet(["fra", "iad", "sin"]);
    await fleet.run(up);
    await fleet.run(up);
    expect(fleet.actions).toEqual(["fra", "iad", "sin"].flatMap((region) => each("start", region)));
    expect(fleet.nodes.every(({ name }) => fleet.isReady(name))).toBe(true);
  });

  test("installs a new cluster node by node", async () => {
    const fleet = new Fleet(["fra"]);
    for (const { name } of fleet.nodes) await fleet.run(only(fleet, name));
    expect(fleet.said.filter((line) => /ready/.test(line))).toEqual([
      "started, but not ready yet: fra-2, fra-3 must start too",
      "started, but not ready yet: fra-3 must start too",
      "up to date and ready: fra-3",
    ]);
  });

  test("starts what is down, then restarts a node that is not ready, then the others, also a drained one", async () => {
    const fleet = await running();
    fleet.release++;
    fleet.box("iad-3").state = "stopped";
    fleet.box("fra-3").notReady = "its memory is full";
    fleet.members.get("iad-1")!.state = "drained";
    await fleet.run(up);
    expect(fleet.actions).toEqual([
      "start iad-3",
      ...["fra-3", "fra-1", "fra-2", "iad-1", "iad-2"].map((name) => `restart ${name}`),
    ]);
  });

  test("a dry run shows the steps, and takes none", async () => {
    const fleet = await running(["fra"]);
    fleet.release++;
    fleet.box("fra-2").state = "stopped";
    listSyd(fleet);
    await fleet.run(up, { isDryRun: true });
    expect(fleet.actions).toEqual([]);
    expect(fleet.said).toEqual([
      "would install and start fra-2",
      "would restart fra-1",
      "would restart fra-3",
      "would invite, install and start syd-1, syd-2, syd-3",
      "would add region syd",
      "dry run; nothing was changed",
    ]);
  });

  test("a release that does not become ready costs one node, and the previous one can be put back", async () => {
    const fleet = await running();
    fleet.brokenRelease = ++fleet.release;
    expect(await failureOf(fleet.run(up))).toBe(
      "Cannot wait longer than 60.0 s until fra-1 is ready: it is not ready (it is broken). Its log: log fra-1",
    );
    expect(fleet.said).toContainEqual(
      expect.stringMatching(/^waiting until fra-1 is ready \(.* of 60.0 s\): /),
    );
    await failureOf(fleet.run(up));
    expect(fleet.actions).toEqual(["restart fra-1"]);
    expect(fleet.box("fra-2").installed).not.toBe(fleet.brokenRelease);
    fleet.release--;
    await fleet.run(up);
    expect(fleet.actions).toEqual(["restart fra-1", "restart fra-1"]);
  });

  test("a dead machine is reported at once, and the error says how to leave it out", async () => {
    const fleet = await running(["fra"]);
    fleet.box("fra-2").failure = noSsh;
    expect(await failureOf(fleet.run(up))).toEndWith("the other nodes: fra-1 fra-3");
    expect(fleet.said).toEqual([expect.stringMatching(/^trying again: .*No route to host/)]);
  });

  test("dead machines that cost a quorum name the restore, unless only ssh fails", async () => {
    const fleet = await running(["fra", "sin"]);
    const boxes = [fleet.box("sin-1"), fleet.box("sin-2")];
    for (const box of boxes) box.failure = noSsh;
    expect(await failureOf(fleet.run(up))).not.toContain("restore");
    boxes[0]!.state = "stopped";
    expect(await failureOf(fleet.run(up))).not.toContain("restore");
    boxes[1]!.state = "stopped";
    expect(await failureOf(fleet.run(up))).toEndWith("try: carillon rollout restore --region sin --dir .");
  });

  test("a node without a region is invited to the region local", async () => {
    const fleet = await running(["fra"]);
    fleet.nodes.push({ name: "d", link: "d:4101", http: "https://d:4100", isInvited: true });
    await fleet.run(up);
    expect(fleet.members.get("d")).toMatchObject({ region: "local", state: "member" });
  });

  test("a node stops only if its groups have a quorum without it", async () => {
    const fleet = await running();
    fleet.release++;
    fleet.box("fra-3").state = "stopped";
    expect(await failureOf(fleet.run(only(fleet, "fra-1")))).toEndWith(
      "until the cluster can spare fra-1: group fra would lose its quorum: fra-3 is away",
    );
    await fleet.run(only(fleet, "iad-1"));
    expect(fleet.actions).toEqual(["restart iad-1"]);
  });

  test("if no node is ready, all get the changed files together", async () => {
    const fleet = await running(["fra"]);
    for (const box of fleet.boxes.values()) box.notReady = "no coordinator";
    fleet.release++;
    await fleet.run(up);
    expect(fleet.said).toContain("no node is ready, so there is no quorum to keep");
    expect(fleet.actions).toEqual(each("restart", "fra"));
  });

  test.each([
    ["no ssh", { failure: noSsh }, "No route to host"],
    [
      "no right to exec",
      { statusFailure: { code: 1, stdout: "", stderr: "Forbidden: pods/exec" } },
      "pods/exec",
    ],
    [
      "a wrong token",
      { statusFailure: refusal(7, { message: "the token is unknown" }) },
      "the token is unknown",
    ],
    [
      "a bad certificate",
      { statusFailure: refusal(5, { message: "expired", tls: "expired" }) },
      "rollout renew",
    ],
    [
      "another node",
      { statusFailure: { code: 0, stdout: '{"node":"x","notReady":[]}', stderr: "" } },
      "x responds",
    ],
    ["no response", { statusFailure: refusal(5, { message: "refused" }) }, "refused"],
  ])("%s is not a node that is down, and nothing is restarted", async (what, trouble, reason) => {
    for (const names of [["fra-1", "fra-2", "fra-3"], ...what === "no response" ? [] : [["fra-3"]]]) {
      const fleet = await running(["fra"]);
      fleet.release++;
      for (const name of names) Object.assign(fleet.box(name), trouble);
      expect(await failureOf(fleet.run(up))).toContain(reason);
      expect(fleet.actions).toEqual([]);
    }
  });

  test("a check that fails for a moment is repeated", async () => {
    const fleet = await running(["fra"]);
    fleet.release++;
    fleet.box("fra-2").failure = noSsh;
    void elapse(2_000, "the network is back").then(() => fleet.box("fra-2").failure = undefined);
    await fleet.run(up);
    expect(fleet.actions).toEqual(each("restart", "fra"));
  });

  test("a node that was replaced by hand is skipped, and its successor counts for the quorum", async () => {
    const fleet = await running(["fra"]);
    fleet.remove("fra-2");
    fleet.boxes.set("x", { ...fleet.box("fra-2"), state: "stopped" });
    fleet.box("fra-2").failure = noSsh;
    fleet.members.set("x", { region: "fra", state: "member" });
    fleet.groups.get("fra")!.push("x");
    fleet.release++;
    expect(await failureOf(fleet.run(up))).toContain("group fra would lose its quorum: x is away");
    fleet.box("x").state = "running";
    await forget(fleet).run(up);
    expect(fleet.actions).toEqual(["restart fra-1", "restart fra-3"]);
    expect(fleet.said.slice(0, 2)).toEqual([
      "skipping fra-2: the cluster has removed it",
      expect.stringMatching(/^skipping x: it is a member/),
    ]);
  });

  test("an added node that was removed stays out, but a new cluster from the same files gets its region", async () => {
    const fleet = await withSyd();
    fleet.remove("syd-2");
    await fleet.run(up);
    expect(fleet.actions).toEqual([]);
    expect([...fleet.unscraped]).toEqual(["syd-2"]);
    fleet.found();
    await fleet.run(up);
    expect([...fleet.unscraped]).toEqual([]);
    expect(fleet.actions).toEqual([
      ...each("start", "fra"),
      ...each("nodes invite", "syd"),
      ...each("start", "syd"),
      "regions add syd",
    ]);
  });

  test("a node that runs on another machine is not started or emptied here", async () => {
    const fleet = await running(["fra"]);
    fleet.wipe("fra-1");
    fleet.elsewhere = ["fra-1"];
    for (const steps of [up, replacing(fleet, "fra-1")]) {
      expect(await failureOf(fleet.run(steps))).toContain("but fra-2 is connected to it");
    }
    expect(fleet.actions).toEqual([]);
    void elapse(5_000, "the other process ends").then(() => fleet.elsewhere = []);
    await fleet.run(up);
    expect(fleet.actions).toEqual(["start fra-1"]);
  });

  test("nodes that come back while the files are copied restart one at a time", async () => {
    const fleet = await running(["fra"]);
    fleet.release++;
    const booting = [fleet.box("fra-1"), fleet.box("fra-2")];
    for (const box of booting) box.state = "stopped";
    const install = fleet.install.bind(fleet);
    fleet.install = (node) => {
      for (const box of booting) box.state = "running";
      return install(node);
    };
    await fleet.run(up);
    expect(fleet.actions).toEqual(each("restart", "fra"));
  });

  test("the dead machine of a removed node delays only the first check", async () => {
    const fleet = await running();
    fleet.remove("iad-3");
    fleet.groups.get("iad")!.push("fra-3");
    fleet.box("iad-3").failure = noSsh;
    fleet.failureMs = 20_000;
    fleet.release++;
    const start = performance.now();
    await fleet.run(up);
    expect(fleet.actions.length).toBe(5);
    expect(performance.now() - start).toBeLessThan(3 * fleet.failureMs);
  });

  test("after a power failure, the added nodes start with the others", async () => {
    const fleet = await withSyd();
    for (const box of fleet.boxes.values()) box.state = "stopped";
    await fleet.run(up);
    expect(fleet.actions).toEqual([...each("start", "fra"), ...each("start", "syd")]);
  });
});

test("of two rollouts at once, one stops, whenever the second begins", async () => {
  for (let delayMs = 0; delayMs < 6_000; delayMs += 150) {
    const fleet = await running(["fra"]);
    fleet.release++;
    const first = failureOf(fleet.run(only(fleet, "fra-1"), { owner: "one" }));
    await elapse(delayMs, "the second rollout begins at each step of the first");
    const ends = await Promise.all([first, failureOf(fleet.run(only(fleet, "fra-2"), { owner: "two" }))]);
    expect(ends).toContain("none");
    if (delayMs < 2_000) expect(ends).toContainEqual(expect.stringContaining("another rollout"));
    expect([...fleet.boxes.values()].flatMap(({ mark }) => mark ?? [])).toEqual([]);
  }
});

test("renew restarts nothing, works after the expiry, and leaves a node that is down for later", async () => {
  const fleet = await running(["fra"]);
  for (const box of fleet.boxes.values()) {
    box.statusFailure = refusal(5, { message: "expired", tls: "expired" });
  }
  fleet.box("fra-3").state = "stopped";
  await fleet.run((rollout) => renew(rollout, () => Promise.resolve(void (fleet.serial = "second"))));
  expect(fleet.actions).toEqual(["certificate fra-1", "certificate fra-2"]);
  expect([...fleet.boxes.values()].map(({ serial }) => serial)).toEqual(["second", "second", "first"]);
  expect(fleet.said.at(-1)).toStartWith("fra-3 is not running");
});

describe("replace", () => {
  test("never empties a node that responds, or one whose group has no quorum without it", async () => {
    const fleet = await running(["fra"]);
    await fleet.run(replacing(fleet, "fra-1"));
    fleet.box("fra-1").state = fleet.box("fra-2").state = "stopped";
    expect(await failureOf(fleet.run(replacing(fleet, "fra-1")))).toContain(
      "group fra would lose its quorum",
    );
    fleet.remove("fra-2");
    expect(await failureOf(fleet.run(replacing(fleet, "fra-1")))).toContain(
      "fra cannot continue without its data",
    );
    expect(await failureOf(fleet.run(replacing(fleet, "fra-2")))).toContain("the cluster has removed it");
    expect(fleet.actions).toEqual([]);
  });

  test("keeps the only copy of a rotated key", async () => {
    const fleet = Object.assign(await running(["fra"]), { rotated: ["fra-1"] });
    fleet.box("fra-1").state = "stopped";
    expect(await failureOf(fleet.run(replacing(fleet, "fra-1")))).toContain(
      "not the key that the cluster lists",
    );
    expect(fleet.actions).toEqual([]);
  });

  test("a new address restarts the other nodes only while their files define the cluster", async () => {
    for (const version of [0, 1]) {
      const fleet = Object.assign(await running(["fra"]), { version, release: 2 });
      fleet.wipe("fra-1");
      await fleet.run(replacing(fleet, "fra-1"));
      await forget(fleet).run((rollout) => announceMove(rollout, fleet.node("fra-1"), ["fra-2", "fra-3"]));
      await fleet.run(up);
      expect(fleet.actions).toEqual(each(version === 0 ? "restart" : "amend", "fra").slice(1));
    }
  });

  test("an unreachable machine is given up only if no node is connected to it", async () => {
    const fleet = await running(["fra"]);
    const move = (rollout: Rollout): Promise<void> => vacate(rollout, fleet.node("fra-2"), spare);
    fleet.box("fra-2").failure = noSsh;
    expect(await failureOf(fleet.run(move))).toEndWith("but fra-1 is connected to it");
    fleet.box("fra-2").state = "stopped";
    await fleet.run(move);
    expect(fleet.said.at(-1)).toContain("never start it again");
  });

  test("a machine that can be reached is retired, also if its node cannot be checked", async () => {
    const fleet = await running(["fra"]);
    fleet.box("fra-2").statusFailure = refusal(7, { message: "the token is unknown" });
    await fleet.run((rollout) => vacate(rollout, fleet.node("fra-2"), spare));
    expect(fleet.actions).toEqual(["retire fra-2"]);
  });

  test("a node that returns to an earlier machine does not start from its outdated disk", async () => {
    const fleet = await running(["fra"]);
    fleet.box(spare.name).state = "stopped";
    await fleet.run((rollout) => vacate(rollout, fleet.node("fra-2"), spare));
    expect(fleet.actions).toEqual(["retire fra-2", `retire ${spare.name}`]);
  });

  test("keeps a disk that a group needs, because an acceptor that reports ready has not regained its vote", async () => {
    const fleet = await running(["fra", "iad", "sin"]);
    fleet.groups.set("global", ["fra-1", "iad-1", "sin-1"]);
    fleet.leaderless = ["global"];
    fleet.box("iad-1").state = "stopped";
    expect(await failureOf(fleet.run(replacing(fleet, "iad-1")))).toContain(
      "group global has no coordinator",
    );
    expect(fleet.actions).toEqual([]);
  });
});

/** Each prepares a fleet, and returns the steps. */
const stories: Readonly<
  Record<string, () => Promise<readonly [Fleet, (rollout: Rollout) => Promise<void>]>>
> = {
  "an installation": () => Promise.resolve([new Fleet(["fra"]), up]),
  "an upgrade": async () => [Object.assign(await running(["fra"]), { release: 2 }), up],
  "a renewal": async () => {
    const fleet = await running(["fra"]);
    return [fleet, (rollout) => renew(rollout, () => Promise.resolve(void (fleet.serial += "+")))];
  },
  "the addition of a region": async () => {
    const fleet = await running(["fra"]);
    listSyd(fleet);
    return [fleet, (rollout) => up(rollout, { nodes: fleet.nodes.slice(3), region: "syd" })];
  },
  "the replacement of a listed node": async () => {
    const fleet = await running(["fra"]);
    fleet.wipe("fra-1");
    return [fleet, replacing(fleet, "fra-1")];
  },
  "the replacement of an added node": async () => {
    const fleet = await withSyd();
    fleet.wipe("syd-1");
    return [fleet, replacing(fleet, "syd-1")];
  },
};

slow.test.each(Object.keys(stories))(
  "%s that is killed at any step is completed by a repetition",
  async (story) => {
    for (let [call, isKilled] = [1, true]; isKilled; call++) {
      for (const isAfter of [false, true]) {
        const [fleet, steps] = await stories[story]!();
        fleets.push(fleet);
        fleet.diesAt = { call, isAfter };
        isKilled = await failureOf(fleet.run(steps, { owner: "dead" })) !== "none";
        await elapse(200, "calls that were under way end with the process");
        fleet.diesAt = null;
        await fleet.run(steps, { ended: "dead" });
        const wrong = fleet.nodes.filter(({ name, region }) => {
          const { runs, serial } = fleet.box(name);
          return !fleet.isReady(name) || runs !== fleet.release || serial !== fleet.serial ||
            !fleet.groups.get(region!)?.includes(name);
        });
        expect({ call, wrong }).toEqual({ call, wrong: [] });
      }
    }
  },
);
