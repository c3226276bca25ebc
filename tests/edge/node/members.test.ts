/** A directory records its members, and a start with different ones is rejected with the difference. */
import { expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import { parseTopology, type Topology, type TopologyInput } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { checkMembers } from "../../../edge/storage/journal/members.ts";
import { freePorts } from "../../harness/ports.ts";
import { type RunningNode, startNode } from "../../../edge/node/start_node.ts";
import { testIdentity } from "../../harness/identity.ts";
import { checkedText, readCheckedText } from "../../../edge/formats/checked_text.ts";
import { FaultyDisk } from "../../harness/faulty_disk.ts";
import { Running, runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { untilVotingIsRecorded } from "../../harness/voting.ts";

onVirtualTime();

const named = (...names: readonly string[]): { readonly name: string }[] => names.map((name) => ({ name }));
const main = { name: "main", keys: [{ from: "" }] };
const undo = 'restore the previous file, start the node, and then run "carillon config apply FILE"';
const three: TopologyInput = { nodes: named("a", "b", "c") };

async function used(
  disk: FaultyDisk,
  input: TopologyInput,
  self = 1,
  said: string[] = [],
): Promise<Awaited<ReturnType<typeof checkMembers>>> {
  const tools = { disk, crc32: runtime.crc32, log: (sentence: string) => void said.push(sentence) };
  const membership = await checkMembers(tools, withMeta(parseTopology(input)), self);
  await membership.save();
  return membership;
}

async function refusal(before: TopologyInput, after: TopologyInput, self = 1): Promise<string | null> {
  const disk = new FaultyDisk();
  await used(disk, before, self);
  return await used(disk, after, self).then(
    () => null,
    (error) => error.message.replace('Cannot use "/test": ', ""),
  );
}

test("an edit of the file may not change the acceptors of the configuration group", async () => {
  const names = [..."abcdefghi"];
  const cluster = (regions: string): TopologyInput => ({
    nodes: names.map((name, index) => ({ name, region: regions[index]! })),
    groups: [
      { name: "one", acceptors: names.slice(0, 5), keys: [{ to: "m" }] },
      { name: "two", acceptors: names.slice(4), keys: [{ from: "m" }] },
    ],
  });
  expect(await refusal(cluster("xxxxxxxxx"), cluster("xxxxxvwyz"))).toBe(
    "the acceptors of the configuration group are derived from the file: they are a, b, c, d and e, and would become " +
      `a, f, g, h and i; ${undo}`,
  );
});

test("a configuration that conflicts with the directory is rejected with the difference and a remedy", async () => {
  const five: TopologyInput = { nodes: named("a", "b", "c", "d", "e") };
  expect(await refusal(three, { nodes: named("dev") })).toBe(
    "it belongs to a group of a, b and c, and this configuration has dev alone; start the node with the configuration file of its cluster, or use another directory",
  );
  expect(await refusal(five, { nodes: five.nodes, groups: [{ ...main, acceptors: ["a", "b", "c"] }] })).toBe(
    `the acceptors of group "main" are a, b, c, d and e, and this configuration has a, b and c; ${undo}`,
  );
  expect(await refusal(three, { nodes: named("a", "b", "c", "d") })).toBe(
    `the acceptors of group "main" are a, b and c, and this configuration has a, b, c and d; ${undo}`,
  );
  expect(await refusal(three, { ...three, groups: [{ ...main, q2: 3 }] })).toBe(
    'group "main" decides with 2 of its acceptors, and with 3 in this configuration; that is fixed: set q2 = 2',
  );
  // A larger q1 implies a smaller q2.
  expect(await refusal(three, { ...three, groups: [{ ...main, q1: 3 }] })).toContain(
    "and with 1 in this configuration; that is fixed: set q2 = 2",
  );
  expect(await refusal(three, { ...three, merge: "rr", turn: 2 })).toBe(
    'it was used with cluster.merge = "ts", and this configuration has "rr" and turn = 2; restore that setting',
  );
  const two = [{ ...main, name: "eu" }, { name: "us" }];
  expect(await refusal({ ...three, groups: two }, { ...three, groups: [two[0]!] })).toBe(
    `it holds group "us", and this configuration has this node in no group with id 2; ${undo}`,
  );
  // Without the first group in the list, the others move up.
  expect(await refusal({ ...three, groups: two }, { ...three, groups: [{ ...main, name: "us" }] })).toBe(
    'its group 1 is "eu", and this configuration calls it "us"; restore its name, or its position in the list',
  );
});

test("changes that keep the acceptor sets are accepted", async () => {
  const abc = ["a", "b", "c"];
  const changes: Readonly<Record<string, TopologyInput>> = {
    "addresses, regions": {
      nodes: three.nodes.map(({ name }) => ({ name, link: `${name}.internal:4101`, region: "fra" })),
    },
    "another learner": { nodes: named("a", "b", "c", "d"), groups: [{ ...main, acceptors: abc }] },
    "another group": { ...three, groups: [main, { name: "more" }] },
    "the order of preference": { ...three, groups: [{ ...main, acceptors: ["c", "a", "b"] }] },
    "more acceptors to begin a ballot": { ...three, groups: [{ ...main, q1: 3, q2: 2 }] },
    "another name for this node": { nodes: named("host-7", "b", "c") },
    "another node in place of one": { nodes: named("a", "b", "d") },
  };
  for (const [change, after] of Object.entries(changes)) {
    expect([change, await refusal(three, after)]).toEqual([change, null]);
  }
  // An added group is recorded from then on.
  const disk = new FaultyDisk();
  await used(disk, three);
  await used(disk, { ...three, groups: [main, { name: "more", acceptors: ["a", "b"] }] });
  await expect(used(disk, { ...three, groups: [main, { name: "more" }] })).rejects.toThrow(
    'the acceptors of group "more" are a and b',
  );
});

test("a full disk does not prevent a start", async () => {
  const disk = new FaultyDisk();
  disk.replace = () =>
    Promise.reject(Object.assign(new Error("no space left on device"), { code: "ENOSPC" }));
  const said: string[] = [];
  await used(disk, three, 1, said);
  expect(said).toEqual(['The disk is full: "/test/members" will be written at the next start']);
});

test("a damaged record is rewritten with a notice, and one of a newer format is rejected", async () => {
  const disk = new FaultyDisk();
  await used(disk, three);
  const whole = disk.bytes("members").slice();
  disk.bytes("members")[20]! ^= 1;
  const said: string[] = [];
  await used(disk, three, 1, said);
  expect(said).toEqual([
    'The file "/test/members" is damaged, so the members cannot be checked against it; rewriting it',
  ]);
  expect(disk.bytes("members")).toEqual(whole);
  const text = new TextDecoder().decode(whole).split("\n")[0]!.replace('"format":1', '"format":2');
  const sum = runtime.crc32(new TextEncoder().encode(text)).toString(16).padStart(8, "0");
  await disk.replace("members", new TextEncoder().encode(`${text}\n${sum}\n`));
  await expect(used(disk, three)).rejects.toThrow(
    'its "members" file is of format 2, and this version reads format 1; start the newer version',
  );
});

function start(topology: Topology, self: number, data: string): Promise<RunningNode> {
  const { link } = topology.nodes[self - 1]!;
  return startNode({
    runtime,
    topology,
    self,
    data,
    durability: "sync",
    link: topology.nodes.length === 1 ? null : { host: "127.0.0.1", port: Number(link.split(":")[1]) },
    identity: testIdentity(runtime.cryptography, topology, self),
    log: () => {},
    onFatal: (error) => {
      throw error;
    },
  });
}

test(
  "a cluster node cannot start standalone on its directory; one of three is replaced while the others run",
  async () => {
    const root = await mkdtemp(join(tmpdir(), "carillon-members-"));
    try {
      const ports = await freePorts(3);
      const of = (...names: readonly string[]): Topology =>
        parseTopology({ nodes: names.map((name, index) => ({ name, link: `127.0.0.1:${ports[index]}` })) });
      const [a, b, c] = await Promise.all(
        [1, 2, 3].map((self) => start(of("a", "b", "c"), self, join(root, `${self}`))),
      );
      await until(
        "the cluster is up",
        () => [a, b, c].every((node) => node!.view().groups[0]!.coordinator !== 0),
      );
      await untilVotingIsRecorded(join(root, "1"), join(root, "2"));
      await Promise.all([a, b, c].map((node) => node!.close()));

      const refused = "it belongs to a group of a, b and c, and this configuration has";
      for (const self of ["1", "2"]) {
        const dev = await runProgram(["dev", "--data", join(root, self), "--port", "0"]);
        expect([dev.code, dev.stderr]).toEqual([2, expect.stringContaining(`${refused} dev alone`)]);
      }
      const elsewhere = await runProgram([
        "start",
        "--node.name",
        "a",
        "--node.data",
        join(root, "1"),
        "--listen.http",
        "127.0.0.1:0",
      ], {
        cwd: root,
      });
      expect([elsewhere.code, elsewhere.stderr]).toEqual([2, expect.stringContaining(`${refused} a alone`)]);

      const next = of("a", "b", "d");
      const nodes = await Promise.all([1, 2].map((self) => start(next, self, join(root, `${self}`))));
      const record = async (): Promise<string> => await Bun.file(join(root, "1", "members")).text();
      expect(await record()).toContain('"d"');
      nodes.push(await start(next, 3, join(root, "new")));
      await until("the replacement votes", () => nodes[2]!.view().groups[0]!.voting);
      await Promise.all(nodes.map((node) => node.close()));
    } finally {
      await rm(root, { recursive: true });
    }
  },
  60_000,
);

test("config check reports the same conflict while the node runs, and changes nothing", async () => {
  const root = await mkdtemp(join(tmpdir(), "carillon-members-"));
  try {
    const data = join(root, "data");
    const settings = ["--node.name", "a", "--node.data", data, "--listen.http", "127.0.0.1:0"];
    await using _node = await Running.start(["start", ...settings], { cwd: root });
    const record = await Bun.file(join(data, "members")).text();
    expect(await runProgram(["config", "check", ...settings], { cwd: root })).toMatchObject({
      code: 0,
      stderr: "",
    });
    const config = join(root, "other.toml");
    await Bun.write(config, '[nodes.a]\n[groups.other]\nkeys = { from = "" }\n');
    const other = await runProgram(["config", "check", "--config", config, ...settings]);
    expect([other.code, other.stderr]).toEqual([
      2,
      expect.stringContaining(
        'its group 1 is "main", and this configuration calls it "other"; restore its name, or its position in the list',
      ),
    ]);
    await Bun.write(
      config,
      '[nodes.a]\n[groups.main]\nkeys = { to = "m" }\n[groups.other]\nkeys = { from = "m" }\n',
    );
    const split = await runProgram(["config", "check", "--config", config, ...settings]);
    expect([split.code, split.stderr]).toEqual([
      0,
      expect.stringMatching(
        /group "main" differs in keys; the cluster has no group "other".*carillon config apply FILE/,
      ),
    ]);
    expect(await Bun.file(join(data, "members")).text()).toBe(record);
  } finally {
    await rm(root, { recursive: true });
  }
}, 30_000);

test("a record with the key ranges and dropped replicas of 0.5.0 is read", async () => {
  const disk = new FaultyDisk();
  await disk.replace(
    "members",
    await Bun.file(new URL("../../data/members_layout_1", import.meta.url)).bytes(),
  );
  const groups = [{ name: "main", keys: [{ to: "m" }] }, {
    name: "second",
    learners: ["a", "b"],
    keys: [{ from: "m" }],
  }];
  const { topology, formerRoles } = await used(disk, { ...three, groups });
  expect([topology.groups.map(({ keys }) => keys), formerRoles]).toEqual([
    [[{ from: "", to: "x" }], [{ from: "x", to: null }]],
    { 3: [2] },
  ]);
});

/** A directory of a cluster that has run from this file. */
async function confirmed(input: TopologyInput): Promise<FaultyDisk> {
  const disk = new FaultyDisk();
  await used(disk, input);
  const { isUnconfirmed: _, ...members } = readCheckedText(disk.bytes("members"), runtime.crc32)!;
  await disk.replace("members", checkedText(members, runtime.crc32));
  return disk;
}

const abc = ["a", "b", "c"];
const pair = [{ name: "main", id: 1, acceptors: abc, keys: [{ to: "m" }] }, {
  name: "second",
  id: 2,
  acceptors: abc,
  keys: [{ from: "m" }],
}];

test.each<[string, TopologyInput]>([
  ["other learners", { ...three, groups: pair.map((group) => ({ ...group, learners: ["b"] })) }],
  ["another node", { nodes: named("a", "b", "c", "d"), groups: pair }],
  ["another first group", { ...three, groups: pair.toReversed() }],
  ["a spanning group", { ...three, groups: [...pair, { name: "both", spans: ["main", "second"] }] }],
  ["keys for a new group", {
    ...three,
    groups: [pair[0]!, { ...pair[1]!, keys: [] }, { name: "third", keys: [{ from: "m" }] }],
  }],
])("an edit since the directory's last run is undone: %s", async (_, edited) => {
  const before = { ...three, groups: pair };
  const disk = await confirmed(before);
  const { topology } = await used(disk, edited);
  const sorted = topology.groups.map((group) => ({ ...group, members: group.members.toSorted() }));
  expect<Topology>({ ...topology, groups: sorted }).toEqual(withMeta(parseTopology(before)));
});

test("an edit that cannot be undone is refused", async () => {
  const disk = await confirmed({ nodes: named("a", "b", "c", "d"), groups: pair });
  await expect(used(disk, { ...three, groups: pair })).rejects.toThrow(
    `it was used with other nodes or groups than this configuration has; ${undo}`,
  );
});

test("a file may give a standalone node its first peers", async () => {
  const disk = await confirmed({ nodes: named("a") });
  const grown = { ...three, groups: [{ ...main, acceptors: ["a"] }] };
  expect((await used(disk, grown)).topology).toEqual(withMeta(parseTopology(grown)));
});
