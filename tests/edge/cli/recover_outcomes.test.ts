/** What an operator is told once a give-up has been applied. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { ClusterControl } from "../../../edge/cluster/control.ts";
import { RecoveryControl } from "../../../edge/cluster/recovery_control.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";

/** Each node has the only copy of a group of its name, and `sin` is dead. */
async function start(): Promise<Cluster> {
  const names = ["fra", "iad", "sin"];
  const topology = withMeta(parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: names.map((name, at) => ({
      name,
      acceptors: [name],
      learners: [name],
      keys: at === 0 ? [{}] : [],
    })),
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: () => 2,
    durability: "sync",
    segmentBytes: 1 << 18,
  });
  await cluster.settled();
  await cluster.sleep(1_000);
  cluster.kill("sin");
  await cluster.sleep(4_000);
  return cluster;
}

const giveUp = (cluster: Cluster, name: string, backup: string) =>
  cluster.carillon("fra", ["recover", "--lose", name, "--give-up", name, "--restoring", backup, "--json"]);

slow.test("a second give-up prints the restore of both groups, each with its backup", async () => {
  await using cluster = await start();
  await giveUp(cluster, "sin", "monday.carillon");
  cluster.kill("iad");
  await cluster.sleep(4_000);
  const { stderr } = await giveUp(cluster, "iad", "last night");
  expect(stderr.match(/(?<=carillon backup restore ).*(?= --existing)/g))
    .toEqual(["'last night' --group iad", "monday.carillon --group sin"]);
});

test("a failure after the give-up says that it was applied, and how to restore", async () => {
  await using cluster = await start();
  const { finishRecovery } = RecoveryControl.prototype;
  using config = spyOn(ClusterControl.prototype, "config");
  using _ = spyOn(RecoveryControl.prototype, "finishRecovery").mockImplementation(
    async function (this: RecoveryControl, ...given) {
      const result = await finishRecovery.apply(this, given);
      config.mockImplementation(() => {
        throw new CarillonError("forbidden", "Cannot read the configuration: the token was revoked");
      });
      return result;
    },
  );
  const { stdout, stderr } = await giveUp(cluster, "sin", "monday");
  expect(stdout).toContain('"outcome":"applied"');
  expect(stdout).toContain('"after":"give-up"');
  expect(stderr).toContain("The cluster has given up sin");
  expect(stderr).toContain("carillon backup restore monday --group sin");
});

slow.test("a refusal of the last step says that this step may have been applied", async () => {
  await using cluster = await start();
  const { finishRecovery } = RecoveryControl.prototype;
  using _ = spyOn(RecoveryControl.prototype, "finishRecovery").mockImplementation(
    async function (this: RecoveryControl, ...given) {
      await finishRecovery.apply(this, given);
      throw new CarillonError("bad-request", "Cannot recover: it is Friday");
    },
  );
  const { stdout } = await giveUp(cluster, "sin", "monday");
  expect(JSON.parse(stdout.trim().split("\n").at(-1)!).error)
    .toMatchObject({ code: "bad-request", outcome: "unknown", after: "finish" });
});

slow.test("a repeated finishRecovery does not deny the first, even after a restart", async () => {
  await using cluster = await start();
  wipe(cluster.directory("sin"));
  await cluster.open("sin");
  await cluster.sleep(4_000);
  const finish = () => cluster.node("fra").admin.finishRecovery(["sin"], { giveUp: ["sin"] });
  await finish();
  await cluster.restart(["fra"]);
  await cluster.sleep(2_000);
  const { message } = await finish().catch((error) => error);
  expect(message).toContain("An earlier request has recovered group sin");
  expect(message).not.toContain("Nothing was changed");
});

slow.test("a give-up that waits for a quorum whose loss is reported late names the next command", async () => {
  const topology = withMeta(parseTopology({
    nodes: ["fra", "iad", "sin"].map((name) => ({ name })),
    groups: [
      { name: "fra", acceptors: ["fra"], learners: ["fra"], keys: [{ to: "m" }] },
      { name: "both", acceptors: ["iad"], learners: ["fra", "iad"], keys: [{ from: "m" }] },
      { name: "sin", acceptors: ["sin"], learners: ["sin"], keys: [] },
    ],
  }));
  await using cluster = await Cluster.start(topology, {
    delayMs: () => 2,
    durability: "sync",
    segmentBytes: 1 << 18,
  });
  await cluster.settled();
  await cluster.node("fra").kv.put("x", "1");
  await cluster.sleep(1_000);
  await cluster.restart(["iad", "sin"], wipe);
  await cluster.sleep(4_000);
  const { losses } = RecoveryControl.prototype;
  using _ = spyOn(RecoveryControl.prototype, "losses").mockImplementation(function (this: RecoveryControl) {
    return cluster.control("fra").config().lostGroups === undefined ? [] : losses.call(this);
  });
  expect((await giveUp(cluster, "sin", "monday")).stderr).toMatch(
    /group both is lost too.*run: carillon recover --lose iad\n/,
  );
  expect(await cluster.carillon("fra", ["recover", "--lose", "iad"])).toMatchObject({ code: 0 });
  await cluster.sleep(2_000);
  expect(cluster.control("fra").config().pending).toEqual([]);
});
