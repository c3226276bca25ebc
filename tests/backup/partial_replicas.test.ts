/** Clusters in which not every node replicates every group. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { Admission } from "../../edge/access/admission.ts";
import { readBackup } from "../../edge/backups/file/content.ts";
import { writeEntries } from "../../edge/backups/restore/write_entries.ts";
import { connect } from "../../edge/client.ts";
import { Cluster } from "../harness/cluster.ts";

interface Served extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly urls: readonly string[];
}

async function serve(groups: NonNullable<TopologyInput["groups"]>): Promise<Served> {
  const names = ["n1", "n2", "n3"];
  const cluster = await Cluster.start(parseTopology({ nodes: names.map((name) => ({ name })), groups }));
  await cluster.settled();
  return {
    cluster,
    urls: names.map((name) => cluster.url(name)),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

const keys = ["a", "b", "y", "z"];
const entries = keys.map((key) => ({
  key: new TextEncoder().encode(key),
  type: "",
  bytes: new TextEncoder().encode(key),
}));

test("a node that lacks a group gathers it for a backup", async () => {
  await using served = await serve([
    { name: "eu", learners: ["n1", "n2"], keys: [{ to: "m" }] },
    { name: "us", learners: ["n1", "n2", "n3"], keys: [{ from: "m" }] },
  ]);
  await using carillon = connect(served.urls[2]!);
  expect(await writeEntries(carillon, entries, { keep: false })).toMatchObject({ written: 4, existing: 0 });
  const answer = await fetch(`${served.urls[2]}/v1/backup`);
  const parts = await Array.fromAsync(readBackup(answer.body!, "it"));
  expect(parts.at(-1)!.content).toMatchObject({ keys: 4 });
});

test("if no node has all groups, keys can be written, and a backup has all of them", async () => {
  await using served = await serve([
    { name: "eu", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
    { name: "us", acceptors: ["n2"], learners: ["n2"], keys: [{ from: "m" }] },
  ]);
  await using carillon = connect(served.urls[2]!);
  expect(await writeEntries(carillon, entries, { keep: false })).toMatchObject({ written: 4, existing: 0 });
  expect(await writeEntries(carillon, entries, { keep: true })).toMatchObject({ written: 0, existing: 4 });
  for (const key of keys) expect((await carillon.kv.get(key))?.text()).toBe(key);
  const answer = await fetch(`${served.urls[0]}/v1/backup`);
  const parts = await Array.fromAsync(readBackup(answer.body!, "it"));
  expect(parts.at(-1)!.content).toMatchObject({ keys: 4 });
});

test("entries are written although a busy replica never has room for all of them", async () => {
  await using served = await serve([{ name: "eu", acceptors: ["n1"], learners: ["n1"], keys: [{}] }]);
  await using carillon = connect(served.urls[2]!);
  const enter = Admission.prototype.enter;
  using _ = spyOn(Admission.prototype, "enter").mockImplementation(function (this: Admission, ...args) {
    if (this.stats().requests >= 128) throw this.refusal();
    return enter.apply(this, args);
  });
  const many = Array.from(
    { length: 499 },
    (_, at) => ({ ...entries[0]!, key: new TextEncoder().encode(`${at}`) }),
  );
  expect(await writeEntries(carillon, many, { keep: false })).toEqual({ written: 499, existing: 0 });
  expect((await carillon.kv.count({ prefix: "" })).count).toBe(499);
});
