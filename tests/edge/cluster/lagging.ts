/** A cluster in which a group is recovered from a copy that has missed its latest commands. */
import { expect, spyOn } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { ForceSteps } from "../../../edge/cluster/controllers/force_steps.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { type ClusterDocument, documentKey, withMeta } from "../../../edge/cluster/document/document.ts";
import { headerBytes } from "../../../services/machines/command.ts";
import { catalogGroup } from "../../../services/log/catalog_calls.ts";
import { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

export const [fra, sin, syd] = [1, 2, 3];

/** Node `sin` orders the groups `sin` and `syd`, of which node `iad` has copies. Their keys begin with their names. */
export async function startLagging(): Promise<Cluster> {
  const copied = { acceptors: ["sin"], learners: ["sin", "iad"] };
  const topology = withMeta(parseTopology({
    nodes: ["fra", "iad", "sin"].map((name) => ({ name, region: name })),
    groups: [
      { name: "fra", acceptors: ["fra"], learners: ["fra"], keys: [{ to: "sin" }] },
      { name: "sin", ...copied, keys: [{ from: "sin", to: "syd" }] },
      { name: "syd", ...copied, keys: [{ from: "syd", to: "z" }] },
      { name: "iad", acceptors: ["iad"], learners: ["iad"], keys: [{ from: "z" }] },
    ],
  }));
  const cluster = await Cluster.start(topology, { delayMs: () => 1, durability: "sync", hasPageCache: true });
  await cluster.settled();
  await until(
    "the catalog has left the first group",
    () => catalogGroup(cluster.at("iad").context) === undefined,
  );
  await move(cluster, "syd", "first-change/");
  return cluster;
}

/** Moves the keys and logs with a prefix, and waits for the clean-up. */
export async function move(cluster: Cluster, group: string, prefix: string): Promise<void> {
  await cluster.node("fra").admin.moveKeys(group, { prefix });
  await movesEnded(cluster);
}

export async function movesEnded(cluster: Cluster, node = "fra"): Promise<void> {
  await until("the moves have ended", () => {
    const { moves = [], logMoves = [] } = cluster.control(node).config();
    return moves.length + logMoves.length === 0;
  });
}

/** From now on, the copies miss everything. */
export async function stopCopies(cluster: Cluster): Promise<void> {
  await cluster.sleep(200);
  await cluster.stop("iad");
}

export async function loseSin(cluster: Cluster): Promise<void> {
  cluster.kill("sin");
  await cluster.open("iad");
  await until("the loss is detected", async () => {
    const all = await Promise.all(["fra", "iad"].map((node) => cluster.node(node).admin.recoveryStatus()));
    return all.every(({ losses, silent }) =>
      `${losses.map(({ group }) => group)} ${silent}` === "sin,syd sin"
    );
  });
}

/** Returns what the recovery reports. */
export async function recover(cluster: Cluster): Promise<readonly string[]> {
  await loseSin(cluster);
  await cluster.node("iad").admin.forceRecovery(["sin"]);
  const { repaired, unchecked } = await cluster.node("fra").admin.finishRecovery(["sin"]);
  expect(unchecked).toEqual([]);
  await movesEnded(cluster);
  await expectFine(cluster);
  return repaired!;
}

/** The record of the forced epoch has only the announcement of the loss. */
export async function forceWithoutHandOvers(cluster: Cluster): Promise<void> {
  const node = cluster.running(2);
  const force = node.force.bind(node);
  node.force = (group, commands) => force(group, commands?.slice(0, 1));
  await cluster.node("iad").admin.forceRecovery(["sin"]);
}

/** Neither settles transactions nor repeats a hand-over, like a survivor of an earlier release. */
export async function unprepared<T>(recover: () => Promise<T>): Promise<T> {
  const prepare = spyOn(ForceSteps.prototype, "prepare").mockResolvedValue(new Map());
  try {
    return await recover();
  } finally {
    prepare.mockRestore();
  }
}

export async function forceUnprepared(cluster: Cluster): Promise<void> {
  await unprepared(() => cluster.node("iad").admin.forceRecovery(["sin"]));
}

/** As 0.2.0 did. */
export async function recoverWithoutRepair(cluster: Cluster): Promise<void> {
  await loseSin(cluster);
  await cluster.control("iad").recovery.recover(["sin"]);
  await cluster.sleep(500);
  await cluster.control("fra").recovery.removeLost(["sin"]);
  await rewrite(cluster, (document) => ({
    ...document,
    groups: document.groups.map(({ forcedEpoch: _, ...group }) => group),
  }));
  await cluster.sleep(300);
}

async function rewrite(cluster: Cluster, change: Change): Promise<void> {
  const document = await storedDocument(cluster);
  await cluster.at("fra").cluster!.put(documentKey, {
    json: { ...change(document), version: document.version + 1 },
  });
  await cluster.sleep(200);
}

async function storedDocument(cluster: Cluster): Promise<ClusterDocument> {
  return (await cluster.at("fra").cluster!.get(documentKey))!.json() as ClusterDocument;
}

export async function expectFine(cluster: Cluster): Promise<void> {
  expect(await cluster.node("iad").admin.check()).toEqual({ findings: [], unchecked: [] });
}

/** The keys that a group stores, whether or not it owns them. */
export function stored(cluster: Cluster, group: number): readonly string[] {
  return cluster.at(group === fra ? "fra" : "iad").context.replicas.kv(group).machine.keys({
    from: "",
    to: null,
  });
}

/** Holds back the commands with this op. Resolves at the first, to a function that lets them proceed, or loses them. */
export function before(cluster: Cluster, service: number, op: number): Promise<(fate?: "lost") => void> {
  const { promise, resolve } = Promise.withResolvers<(fate?: "lost") => void>();
  let held: (() => void)[] | null = [];
  for (const node of cluster.ids) {
    const { orderer } = cluster.at(node).context;
    const propose = orderer.propose.bind(orderer);
    orderer.propose = (group, payload, ...rest) => {
      if (held === null || payload[0] !== service || payload[headerBytes] !== op) {
        return propose(group, payload, ...rest);
      }
      held.push(() => propose(group, payload, ...rest));
      resolve((fate) => {
        if (fate !== "lost") held!.forEach((proceed) => proceed());
        held = null;
      });
    };
  }
  return promise;
}

/** Moves a prefix, of which the copies miss this step and all later ones. */
export async function moveMissing(
  cluster: Cluster,
  group: string,
  prefix: string,
  service: number,
  op: number,
): Promise<void> {
  const held = before(cluster, service, op);
  await cluster.node("fra").admin.moveKeys(group, { prefix });
  const proceed = await held;
  await stopCopies(cluster);
  proceed();
  await movesEnded(cluster);
}

/** Returns a function after which the configuration is as it is now, as if its group had lost the changes since. */
export async function rememberConfiguration(cluster: Cluster, only?: "keys"): Promise<() => Promise<void>> {
  const earlier = await storedDocument(cluster);
  const withKeys: Change = (now) => ({
    ...now,
    groups: now.groups.map((group, at) => ({ ...group, keys: earlier.groups[at]!.keys })),
  });
  return () => rewrite(cluster, only === "keys" ? withKeys : () => earlier);
}

/** Returns the kinds and groups of the findings before, and the sentences of the repair. */
export async function repair(cluster: Cluster): Promise<{ found: string[]; repaired: readonly string[] }> {
  const { admin } = cluster.node("fra");
  const found = (await admin.check()).findings.map(({ kind, group }) => `${kind} ${group}`);
  const { repaired, findings } = await admin.repair();
  expect(findings).toEqual([]);
  await movesEnded(cluster);
  await expectFine(cluster);
  return { found, repaired };
}
