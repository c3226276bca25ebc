/** A restart that begins from bases knows as much as one that reads all records before them. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

const nodes = [{ name: "n1" }, { name: "n2" }];

/** Starts a new journal for n1 from base records, and restarts the node. */
function restart(env: CoreEnv, { keeps }: { readonly keeps: boolean }): void {
  const node = env.nodes.get(1)!;
  const bases = node.core!.bases();
  env.crash(1);
  node.journal = keeps ? [...node.journal, ...bases] : bases;
  env.start(1);
}

test("the journal can be rebased immediately after a restart that has read all records and the bases", () => {
  const topology = parseTopology({
    nodes: nodes.slice(0, 1),
    groups: ["g1", "g2"].map((name) => ({ name, acceptors: ["n1"] })),
  });
  const env = new CoreEnv(topology, "sync");
  env.start(1);
  env.tick(1_000);
  env.propose(1, [1, 2], "to both");
  env.tick(2_000);
  restart(env, { keeps: true });
  restart(env, { keeps: false });
  env.take();
  env.propose(1, [1, 2], "once more");
  env.tick(100);
  expect(env.take().filter((line) => line.includes("delivers"))).toEqual(['n1 delivers g1 "once more"']);
});

test("the outcome of commands is known from bases, though others before them have yet to reach a group", () => {
  const topology = parseTopology({
    nodes,
    groups: ["n1", "n1", "n2"].map((acceptor, index) => ({ name: `g${index + 1}`, acceptors: [acceptor] })),
  });
  const env = new CoreEnv(topology, "sync");
  env.start(1);
  env.start(2);
  env.tick(1_000);
  // Commands for n2's group as well: n1 gets them too late, and does not learn whether n2 has them.
  env.cut(2, 1);
  env.propose(2, [2, 3], "in vain");
  env.tick(5);
  env.mend();
  env.cut(1, 2);
  env.tick(300);
  env.crash(2);
  env.propose(1, [1, 2], "to both");
  env.tick(2_000);
  restart(env, { keeps: false });
  env.input(1, { kind: "subscribe", subscription: 2, groups: [1, 2], after: null, demand: Infinity });
  env.tick(1_000);
  expect(env.take().filter((line) => line.includes("delivers"))).toEqual(['n1 delivers g1 "to both"']);
});

test("a command that only one of its groups has is still open after a restart from bases", () => {
  const groups = nodes.map(({ name }, index) => ({ name: `g${index + 1}`, acceptors: [name] }));
  const env = new CoreEnv(parseTopology({ nodes, groups }), "sync");
  for (const id of [1, 2]) env.start(id);
  env.tick(1_000);
  env.cut(1, 2);
  env.propose(1, [1, 2], "too late for g2");
  env.tick(100);
  expect(env.view(1, 1)!.suffix.at(-1)).toMatchObject({ kind: "batch", instance: env.view(1, 1)!.decided });
  env.propose(2, 2, "overtakes");
  env.tick(100);
  restart(env, { keeps: false });
  env.mend();
  env.tick(3_000);
  expect(env.take().filter((line) => line.startsWith("n1 delivers") && !line.includes("without effect")))
    .toEqual(['n1 delivers g2 "overtakes"']);
});

test("a base that begins in an earlier epoch keeps the later one, and what was voted for in it", () => {
  const founded = parseTopology({ nodes, groups: [{ name: "g1", acceptors: ["n2"] }] });
  const env = new CoreEnv({ ...founded, changes: true }, "sync");
  for (const id of [1, 2]) env.start(id);
  env.tick(1_000);
  const early = env.nodes.get(1)!.core!.bases().find((record) => record.kind === "base")!;
  const quorums = { acceptors: [2, 1], q1: 2, q2: 2 };
  const founders = { acceptors: [2], q1: 1, q2: 1 };
  const groups = [{ ...founded.groups[0]!, ...quorums, founders, epoch: { number: 1, ...quorums } }];
  for (const id of [1, 2]) env.input(id, { kind: "configure", topology: { ...env.topology, groups } });
  env.tick(1_000);
  env.propose(2, 1, "acknowledged");
  env.tick(100);

  const node = env.nodes.get(1)!;
  const { last, logBallot, suffix } = env.view(1, 1)!;
  // As if a multi-group command from before the change were not settled yet.
  const entries = suffix.filter(({ instance }) => instance > early.snapshotMetadata.instance);
  const bases = node.core!.bases().map((record) =>
    record.kind === "base" ? { ...record, snapshotMetadata: early.snapshotMetadata, entries } : record
  );
  env.crash(2);
  for (const hints of [[{ kind: "decided" as const, group: 1, upTo: last - 1 }], []]) {
    env.crash(1);
    node.journal = [...bases, ...hints];
    env.start(1);
    expect(env.view(1, 1)).toMatchObject({ epoch: 1, last, logBallot });
  }
});
