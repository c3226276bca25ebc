/** Every rule of the table, for every actor and through every entrance. The manual says who is exempt. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { reasonOf } from "../../../core/reasons.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import type { Admin } from "../../../edge/admin/api.ts";
import { announce, setGroup, setMetaVoters } from "../../../edge/cluster/changes/membership.ts";
import { startJob } from "../../../edge/cluster/changes/move_jobs.ts";
import { addGlobal } from "../../../edge/cluster/changes/regions/global.ts";
import type { Change } from "../../../edge/cluster/document/change.ts";
import { withGroupReplaced, withMeta } from "../../../edge/cluster/document/document.ts";
import { prefixRange } from "../../../edge/cluster/document/prefixes.ts";
import { groupNamed } from "../../../edge/cluster/document/refusals.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { blockedJobsMax } from "../../../edge/cluster/rules/move_limits.ts";
import { actors } from "../../../edge/cluster/rules/rule.ts";
import { rules } from "../../../edge/cluster/rules/table.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { movesEnded } from "./lagging.ts";
import { nodesIn } from "./regional.ts";

interface Case {
  readonly options?: ClusterOptions;
  readonly arrange?: (cluster: Cluster, admin: Admin) => unknown;
  readonly change: Change;
  /** Of a rule that only a bug can break, and whose error has no reason. */
  readonly message?: string;
  /** The same change as operators ask for it. */
  readonly request?: {
    readonly command: string;
    readonly http: string;
    readonly call: (admin: Admin) => Promise<unknown>;
  };
  /** Null if no placement can break the rule. */
  readonly place: readonly [prefix: string, region: string] | null;
}

const topology = withMeta(parseCluster({
  nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }),
  regions: [{ name: "fra" }, { name: "iad" }, { name: "sin" }],
}));

function moving(prefix: string, target: string): Case {
  return {
    change: startJob({ ...prefixRange(prefix), target }),
    request: {
      command: `keys move ${target} --prefix ${prefix}`,
      http: `PUT /v1/groups/${target}/keys?prefix=${prefix}`,
      call: (admin) => admin.moveKeys(target, { prefix }),
    },
    place: [prefix, target],
  };
}

function edit(cluster: Cluster, name: string, fields: Partial<GroupSpec>): Promise<unknown> {
  return cluster.control(1).change(
    (now) => withGroupReplaced(now, { ...groupNamed(now, name), ...fields }),
    false,
  );
}

/** Group 4 loses its only acceptor, and node 1 has a copy. */
async function loseQuorum(cluster: Cluster, admin: Admin): Promise<void> {
  await admin.addGroup("side", { acceptors: ["sin-1"], learners: ["sin-1", "fra-1"] });
  await cluster.node(1).place("side/", "side");
  await movesEnded(cluster, "fra-1");
  cluster.kill(3);
  await until("the loss is seen", () => cluster.control(1).recovery.losses().length > 0);
}

const closeSin = (_: Cluster, admin: Admin) => admin.beginRestore("monday", { groups: ["sin"] });

const cases: Readonly<Record<string, Case>> = {
  "unfinished-recovery": {
    async arrange(cluster, admin) {
      await loseQuorum(cluster, admin);
      cluster.running(1).force(4, undefined);
      await cluster.sleep(500);
    },
    change: (same) => same,
    place: null,
  },
  "last-copy": {
    async arrange(cluster, admin) {
      await loseQuorum(cluster, admin);
      await edit(cluster, "side", { learners: [3], next: { learners: [1, 3], ready: [] } });
    },
    change: setGroup("side", { learners: ["sin-1"] }),
    request: {
      command: "groups set side --learners sin-1",
      http: "PUT /v1/groups/side?learners=sin-1",
      call: (admin) => admin.setGroup("side", { learners: ["sin-1"] }),
    },
    place: null,
  },
  "local-reads": {
    arrange: (_, admin) => admin.setRegion("sin", { localReads: "home" }),
    change: setGroup("sin", { shape: "ring" }),
    request: {
      command: "groups set sin --shape ring",
      http: "PUT /v1/groups/sin?shape=ring",
      call: (admin) => admin.setGroup("sin", { shape: "ring" }),
    },
    place: null,
  },
  "closed-source": { arrange: closeSin, ...moving("sin/t/", "iad") },
  "closed-target": { arrange: closeSin, ...moving("t/", "sin") },
  "leaving-target": {
    async arrange(cluster, admin) {
      cluster.kill(3);
      await admin.removeRegion("sin", { to: "iad" });
    },
    ...moving("t/", "sin"),
    // With a prefix, the moves of the region's logs would be in the way first.
    request: {
      command: "keys move sin --from t --before u",
      http: "PUT /v1/groups/sin/keys?from=t&to=u",
      call: (admin) => admin.moveKeys("sin", { from: "t", to: "u" }),
    },
  },
  "etcd-keys": {
    // The requests go to a node without the port.
    options: { options: (name) => name === "iad-1" ? { etcd: { host: "127.0.0.1", port: 2_379 } } : {} },
    arrange: (cluster) =>
      fetch(`${cluster.node(2).etcdUrl}/v3/kv/put`, {
        method: "POST",
        body: JSON.stringify({ key: btoa("k") }),
      }),
    ...moving("etcd/keys/", "iad"),
  },
  "unchecked-loss": {
    async arrange(cluster) {
      cluster.kill(3);
      await edit(cluster, "iad", { forcedEpoch: 0 });
    },
    ...moving("t/", "iad"),
  },
  "quota": {
    async arrange(cluster, admin) {
      await admin.setQuota("t/*/", { ranges: 1 });
      await cluster.node(1).place("t/1/a/", "iad");
    },
    ...moving("t/1/b/", "iad"),
  },
  "too-many-moves": {
    async arrange(cluster, admin) {
      await loseQuorum(cluster, admin);
      const jobs = Array.from(
        { length: blockedJobsMax },
        (_, at) => startJob({ ...prefixRange(`sin/${at}/`), target: "iad" }),
      );
      await cluster.control(1).change((now) => jobs.reduce((next, job) => job(next), now), false);
    },
    ...moving("t/", "sin"),
  },
  "configuration-size": {
    options: { serviceLimits: { valueBytesMax: 4_096 } },
    ...moving(`${"t".repeat(400)}/`, "iad"),
  },
  "absent-acceptor": {
    options: { options: (host) => ({ host }) },
    async arrange(cluster) {
      cluster.kill(3);
      await cluster.sleep(3_000);
      await cluster.control(1).change(announce(3, { region: "iad", domains: {} }), false);
    },
    change: addGlobal(
      "flags/",
      {},
      [],
      Object.assign(new Map([[1, 1], [2, 1]]), { seen: new Map([[3, 1]]) }),
    ),
    request: {
      command: "global add flags/",
      http: "PUT /v1/global?prefix=flags/",
      call: (admin) => admin.addGlobal("flags/"),
    },
    place: null,
  },
  "within-policy": { change: moving("t/", "iad").change, message: "alter the policy of keys", place: null },
  "survival": { change: (now) => setMetaVoters(now, [1]), message: "lower what it survives", place: null },
};

/** The rows of the manual's two tables: the name in the first cell, and those in the last. */
const [documentedActors, documentedRules] = readFileSync("docs/design/placement.md", "utf8")
  .split("### One table of rules")[1]!.split("\n\n").filter((block) => block.startsWith("|")).slice(0, 2).map(
    (table) =>
      new Map(
        table.split("\n").slice(2).map((row) => {
          const cell = row.split("|").at(-2)!;
          return [
            row.split("`")[1]!,
            actors.filter((actor) => cell.includes(`\`${actor}\``) !== cell.includes("all but")),
          ];
        }),
      ),
  );

async function start(options?: ClusterOptions): Promise<Cluster> {
  const cluster = await Cluster.start(topology, { delayMs: () => 1, ...options });
  await cluster.settled();
  return cluster;
}

test("every rule has a case, and the manual has every rule and actor", () => {
  expect(Object.keys(cases)).toEqual(Object.keys(rules));
  expect([...documentedRules!.keys()]).toEqual(Object.keys(rules));
  expect([...documentedActors!.keys()]).toEqual([...actors]);
});

slow.test.each(Object.entries(cases))(
  "the rule %s holds at every entrance",
  async (kind, { options, arrange, change, message, request, place }) => {
    await using cluster = await start(options);
    const handles = [cluster.node(1), await cluster.client(1)];
    await cluster.node(1).place("stranger/", "sin");
    await movesEnded(cluster, "fra-1");
    await arrange?.(cluster, cluster.node(1).admin);

    const exempt: string[] = [];
    for (const actor of actors) {
      const error = await cluster.control(1).change(change, true, actor).then(
        () => null,
        (error: Error) => error,
      );
      if (message ? !error?.message.includes(message) : reasonOf(error)?.kind !== kind) {
        exempt.push(actor);
      }
    }
    expect(exempt).toEqual(documentedRules!.get(kind)!);
    expect(request === undefined).toBe(exempt.includes("operator"));

    const refusals = async (command: string, http: string, calls: readonly Promise<unknown>[]) => {
      const errors = await Promise.all(calls.map((call) => failure(call)));
      for (const error of errors) expect([reasonOf(error)?.kind, error.outcome]).toEqual([kind, "none"]);
      const [method, path] = http.split(" ") as [string, string];
      const body = await (await fetch(cluster.url(1) + path, { method })).text();
      expect(body).toContain(`"kind":"${kind}"`);
      const { code, stderr } = await cluster.carillon(1, command.split(" "));
      expect([code === 0, stderr]).toEqual([false, expect.stringContaining(reasonOf(errors[0])!.text)]);
      return JSON.stringify([errors.map(({ message, facts }) => [message, facts]), body, stderr]);
    };
    if (request) {
      await refusals(
        request.command,
        request.http,
        handles.map(({ admin }) => request.call(admin)),
      );
    }
    if (place === null) return;
    const [prefix, region] = place;
    const calls = handles.flatMap((one) =>
      [true, false].map((dryRun) => one.place(prefix, region, { dryRun }))
    );
    expect(
      await refusals(
        `place ${prefix} ${region}`,
        `PUT /v1/placement?prefix=${prefix}&region=${region}`,
        calls,
      ),
    )
      .not.toContain("stranger");
  },
);

slow.test("no command takes keys or logs into a closed group, or out of it", async () => {
  await using cluster = await start();
  const node = cluster.node(1);
  const { admin } = node;
  await node.log("events").create();
  await node.log("t/events").create({ group: "sin" });
  await admin.addGlobal("flags/");
  await admin.addGroup("empty", { acceptors: ["sin-1"] });
  await until("all is settled", () => cluster.control(1).config().pending.length === 0);
  await movesEnded(cluster, "fra-1");
  await admin.beginRestore("monday", { groups: ["sin", "empty"] });
  const kindsOf = async (...calls: Promise<unknown>[]) =>
    new Set(await Promise.all(calls.map(async (call) => reasonOf(await failure(call))?.kind)));
  expect(
    await kindsOf(
      admin.moveLogs("sin", { name: "events" }),
      admin.splitKeys("x", "sin"),
      admin.mergeKeys("sin0"),
      admin.addRegion("sin", { prefix: "u/" }),
      admin.removeRegion("iad", { to: "sin" }),
      admin.removeGlobal("flags/", { to: "sin" }),
    ),
  ).toEqual(new Set(["closed-target"]));
  expect(
    await kindsOf(
      admin.moveLogs("fra", { name: "t/events" }),
      node.place("t/", "iad"),
      admin.splitKeys("sin/x", "fra"),
      admin.mergeKeys("sin/"),
      admin.addRegion("iad", { prefix: "sin/u/" }),
      admin.removeRegion("sin", { to: "iad" }),
      admin.addGlobal("sin/flags/"),
      admin.removeGroup("empty"),
    ),
  ).toEqual(new Set(["closed-source"]));
  expect((await node.place("sin/t/", "sin")).from).toEqual([]);
});

slow.test("closing a group cancels the moves that are on their way to it", async () => {
  await using cluster = await start();
  const node = cluster.node(1);
  await node.kv.put("t/plan", "pro");
  await node.log("events").create();
  const heal = cluster.partition([3]);
  await node.admin.moveLogs("sin", { name: "events" });
  for (const region of ["sin", "iad", "sin"]) await failure(node.place("t/", region, { timeoutMs: 2_000 }));
  await closeSin(cluster, node.admin);
  heal();
  await until("all jobs have ended", () => cluster.control(1).config().pending.length === 0);
  expect([(await node.locate("t/")).region, (await node.log("events").info()).group]).toEqual(["iad", "fra"]);
  expect((await node.kv.get("t/plan"))?.text()).toBe("pro");
});

slow.test("a restore recreates its layout in a closed group", async () => {
  await using cluster = await start();
  const [node, file] = [cluster.node(1), `${cluster.directory(1)}.carillon`];
  await node.place("t/", "sin");
  await node.kv.put("t/plan", "pro");
  expect(await cluster.carillon(1, ["backup", "save", file])).toMatchObject({ code: 0 });
  await node.place("t/", "iad");
  await closeSin(cluster, node.admin);
  await cluster.carillon(1, ["backup", "restore", file, "--layout", "restore", "--existing", "keep"]);
  expect((await node.locate("t/")).region).toBe("sin");
});

test("without etcd's clients, only an operator may split its prefix", async () => {
  await using cluster = await start();
  await expect(cluster.node(1).place("etcd/a/", "iad")).rejects.toThrow("must stay in one group");
  expect((await cluster.node(1).admin.moveKeys("iad", { prefix: "etcd/a/" })).moves).toHaveLength(1);
});
