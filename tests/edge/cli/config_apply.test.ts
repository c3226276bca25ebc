/** carillon config apply, against clusters on virtual time. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { readGlobal, readGroups, readRegions } from "../../../edge/config/tables.ts";
import { parseToml } from "../../../edge/config/toml.ts";
import { newNodeKey } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { type Ended, Started } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const folder = mkdtempSync(`${tmpdir()}/carillon-apply-`);
const path = `${folder}/carillon.toml`;
afterAll(() => rmSync(folder, { recursive: true }));

const split = (key: string): string =>
  `[groups.a]\nkeys = [{ to = "${key}" }]\n[groups.b]\nkeys = [{ from = "${key}" }]\n`;
const withThird = `[groups.a]\nkeys = [{ to = "m" }]\n[groups.b]\nkeys = [{ from = "m", to = "t" }]
[groups.c]\nacceptors = ["n2"]\nkeys = [{ from = "t" }]\n`;

/** Three nodes, each in a region of its own. */
async function found(tables: string, merge: "ts" | "rr" = "ts") {
  const { groups, regions, global } = parseToml({ path, text: tables });
  const cluster = await Cluster.start(withMeta(parseCluster({
    merge,
    nodes: ["fra", "iad", "sin"].map((region, at) => ({ name: `n${at + 1}`, region })),
    ...groups !== undefined && { groups: readGroups(groups) },
    ...regions !== undefined && { regions: readRegions(regions) },
    ...global !== undefined && { global: readGlobal(global) },
  })));
  await cluster.ready();
  const carillon = (...words: string[]): Promise<Ended> => cluster.carillon("n1", words);
  const done = async (line: string): Promise<string> => {
    const ended = await carillon(...line.split(" "));
    expect(ended).toMatchObject({ code: 0 });
    return ended.stdout;
  };
  const head = (await done("config export")).split(/^\[(?:groups|regions)/m)[0]!;
  const write = (tables: string, start: string = head): void => writeFileSync(path, start + tables);
  return {
    cluster,
    carillon,
    done,
    head,
    write,
    apply(tables: string, ...flags: string[]): Promise<Ended> {
      write(tables);
      return carillon("config", "apply", path, ...flags);
    },
    /** Without what a cluster changes by itself. */
    layout: async (): Promise<string> => await done("keys ls") + await done("groups ls"),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

test("a moved boundary is previewed, needs confirmation, and moves the keys once", async () => {
  await using site = await found(split("m"));
  await site.done("kv put lemon 1");
  const before = await site.layout();
  const preview =
    'change: the home of "k" up to "m" from a to b\n  carillon keys move b --from k --before m\n';
  expect(await site.apply(split("k"), "--dry-run"))
    .toMatchObject({ code: 0, stdout: `${preview}Dry run; nothing was changed.\n` });
  const asked = await site.apply(split("k"));
  expect(asked).toMatchObject({ code: 4, stdout: preview });
  expect(asked.stderr).toContain(
    `not confirmed. Nothing was changed\n  try: carillon config apply ${path} --yes`,
  );
  expect(await site.layout()).toBe(before);

  expect(await site.apply(split("k"), "--yes")).toMatchObject({
    code: 0,
    stdout: `${preview}Applied ${path}\n`,
  });
  expect(await site.done("keys ls")).toBe("\tk\ta\nk\t\tb\n");
  expect(await site.done("kv get lemon")).toBe("1");
  expect(await site.apply(split("k"))).toEqual({
    code: 0,
    stdout: `The cluster matches ${path}\n`,
    stderr: "",
  });
});

slow.test("a new group gets its keys, and the result is one JSON document", async () => {
  await using site = await found(split("m"));
  await site.done("kv put tomato 1");
  const { code, stdout } = await site.apply(withThird, "--yes", "--json");
  expect([code, JSON.parse(stdout)]).toEqual([0, {
    file: path,
    steps: [{
      differences: [{ key: "groups.c", file: "listed", cluster: "none" }],
      commands: ["carillon groups add c --acceptors n2"],
    }, {
      differences: [{ key: 'the home of "t" up to the end', file: "c", cluster: "b" }],
      commands: ["carillon keys move c --from t"],
    }],
    kept: [],
    complete: true,
  }]);
  expect(await site.done("keys ls")).toEndWith("t\t\tc\n");
  expect(await site.done("kv get tomato")).toBe("1");
  expect((await site.apply(withThird)).stdout).toStartWith("The cluster matches");
});

slow.test.each([
  ['acceptors = ["n2", "n3"]\nlearners = ["n2"]', "main\tn2 n3\t2\t2\tstar\tn2 n3\n"],
  ['acceptors = ["n3", "n1"]\nq1 = 2\nq2 = 1\nshape = "ring"', "main\tn3 n1\t2\t1\tring\teverybody\n"],
  ["q1 = 3\nq2 = 2", "main\tn1 n2 n3\t3\t2\tstar\teverybody\n"],
])("roles change: %j", async (fields, row) => {
  await using site = await found("");
  const tables = `[groups.main]\nkeys = [{ from = "" }]\n${fields}`;
  expect(await site.apply(tables, "--yes")).toMatchObject({ code: 0 });
  expect(await site.done("groups ls")).toBe(row);
  expect((await site.apply(tables)).stdout).toStartWith("The cluster matches");
});

slow.test("regions, policies, prefixes and global data are added", async () => {
  await using site = await found("[regions.fra]\n[regions.iad]\n");
  for (const key of ["sin/a", "tenant/7/a", "flags/a"]) await site.done(`kv put ${key} 1`);
  const tables = `[regions.fra]\nsurvive = "region"\n[regions.iad]\nprefixes = ["iad/", "tenant/7/", "-x/"]
[regions.sin]\ngroup = "sin"\nreplicas = ["fra"]\n[global]\nprefixes = ["flags/"]\n`;
  expect(await site.apply(tables, "--yes")).toMatchObject({ code: 0 });
  for (const [key, group] of [["sin/a", "sin"], ["tenant/7/a", "iad"], ["flags/a", "global"]]) {
    expect(await site.done(`keys ls --prefix ${key}`)).toEndWith(`\t${group}\n`);
    expect(await site.done(`kv get ${key}`)).toBe("1");
  }
  expect(await site.done("regions ls")).toMatch(/region, home[^]*node, fra/);
  expect((await site.apply(tables)).stdout).toStartWith("The cluster matches");
});

slow.test("a region takes over a group, and another gets all its prefixes", async () => {
  await using site = await found("");
  const tables = '[regions.fra]\ngroup = "main"\n[regions.iad]\nprefixes = ["iad/", "us/"]\n';
  expect(await site.apply(tables, "--yes")).toMatchObject({ code: 0 });
  expect(await site.done("keys ls --group iad")).toBe("iad/\tiad0\tiad\nus/\tus0\tiad\n");
  expect((await site.apply(tables)).stdout).toStartWith("The cluster matches");
});

slow.test("a new region leaves a placement within its prefix", async () => {
  await using site = await found("[regions.fra]\n[regions.iad]\n");
  await site.done("place sin/tenant/1/ iad");
  expect(await site.apply("[regions.fra]\n[regions.iad]\n[regions.sin]\n", "--yes")).toMatchObject({
    code: 0,
  });
  expect(await site.done("keys ls --prefix sin/"))
    .toBe("sin/\tsin/tenant/1/\tsin\nsin/tenant/1/\tsin/tenant/10\tiad\nsin/tenant/10\tsin0\tsin\n");
});

slow.test("the first file undoes no runtime change, and an export changes nothing", async () => {
  const tables = "[regions.fra]\n[regions.iad]\n";
  await using site = await found(tables);
  for (
    const line of [
      "place fra/tenant/1/ iad",
      "regions set iad --shards auto",
      "regions add sin",
      "global add flags/",
      "groups add extra --acceptors n1",
      "keys move extra --from x",
      "nodes invite n4 --region fra --link 127.0.0.1:1 --http http://127.0.0.1:2",
    ]
  ) await site.done(line);
  const before = await site.layout();
  const { code, stdout } = await site.apply(tables, "--yes");
  expect(code).toBe(0);
  expect(stdout.match(/(?<=To change it: carillon ).*/g)).toEqual([
    "regions remove sin",
    "groups remove extra",
    "place fra/tenant/1/ fra",
    "global remove flags/ --to fra",
    "place sin/ fra",
    "keys move fra --from x",
    "regions set iad --shards off",
    "nodes remove n4",
  ]);
  expect(stdout).toEndWith(`Nothing to apply from ${path}\n`);
  site.write(await site.done("config export"), "");
  expect(await site.done(`config apply ${path}`)).toBe(`The cluster matches ${path}\n`);
  expect(await site.layout()).toBe(before);
});

slow.test("a file that lacks a node takes no role from it, and omitted roles stay", async () => {
  await using site = await found(split("m"));
  await site.done("groups set b --acceptors n2");
  site.write(
    split("m").replace("\n", '\nacceptors = ["n1", "n2"]\n'),
    site.head.replace(/\[\[nodes\]\]\nname = "n3"[^]*/, "").replace('region = "iad"', 'region = "ord"'),
  );
  expect(await site.done(`config apply ${path} --yes`)).toBe(
    `keep: groups.a.acceptors is ["n1","n2","n3"] in the cluster and ["n1","n2"] in the file
  because the file lacks the node n3. To change it: carillon groups set a --acceptors 'n1,n2'
keep: groups.b.acceptors is ["n2"] in the cluster and ["n1","n2"] in the file
  because the file does not set it. To change it: carillon groups set b --acceptors 'n1,n2'
keep: nodes.n3 is listed in the cluster and none in the file
  because nothing is removed for a missing table. To change it: carillon nodes remove n3
keep: nodes.n2.region is "iad" in the cluster and "ord" in the file
  because n2 announces it when it restarts with this file
Nothing to apply from ${path}\n`,
  );
});

slow.test("what cannot be applied is refused before any step", async () => {
  await using site = await found(split("m"));
  const { head } = site;
  const before = await site.layout();
  const stranger = `[[nodes]]\nname = "n4"\nlink = "127.0.0.1:1"\nkey = "${newNodeKey().publicKey}"\n`;
  const others = head.replace(/^id = ".*\n/m, "").replaceAll("127.0.0.1", "127.0.0.2")
    .replace(/^key = .*/gm, () => `key = "${newNodeKey().publicKey}"`);
  const files: readonly (readonly [string, string, string])[] = [
    [head, withThird.replace("acceptors", "aceptors"), 'did you mean "acceptors"'],
    [head, `${withThird}leadMs = 5\n`, "groups.c.leadMs is none in the cluster and 5 in the file"],
    [head.replace('merge = "ts"', 'merge = "rr"'), withThird, 'cluster.merge is "ts" in the cluster'],
    [head.replace('"carillon"', '"staging"'), withThird, 'another cluster: its cluster.name is "staging"'],
    [others, withThird, "another cluster: none of its nodes"],
    [head + stranger, withThird, "try: carillon nodes invite n4 --link 127.0.0.1:1"],
    [head, `${withThird}[groups.all]\nspans = ["a", "b"]\n`, "groups.all.spans"],
  ];
  for (const [start, tables, message] of files) {
    site.write(tables, start);
    const { code, stderr } = await site.carillon("config", "apply", path, "--yes");
    expect(stderr).toContain(message);
    expect(code).not.toBe(0);
  }
  expect((await site.carillon("config", "apply", `${path}.old`)).stderr).toContain("there is no such file");
  expect(await site.layout()).toBe(before);
});

slow.test("with the merge rr, only an empty range gets another owner", async () => {
  await using site = await found(split("m"), "rr");
  await site.carillon("kv", "put", "n", "stored");
  const before = await site.layout();
  expect((await site.apply(split("p"), "--yes")).stderr).toContain(
    'keys cannot move with cluster.merge = "rr"',
  );
  expect(await site.layout()).toBe(before);
  expect(await site.apply(split("k"), "--yes")).toMatchObject({ code: 0 });
  expect(await site.layout()).not.toBe(before);
});

slow.test.each(["utf8", "utf16le"] as const)(
  "the default file may be %s with a byte order mark",
  async (encoding) => {
    await using site = await found(split("m"));
    writeFileSync(path, `\ufeff${site.head}${split("k")}`.replaceAll("\n", "\r\n"), encoding);
    expect(
      await site.cluster.carillon("n1", ["config", "apply", "--yes"], { env: { CARILLON_CONFIG: path } }),
    )
      .toMatchObject({ code: 0 });
    expect(await site.done("keys ls")).toBe("\tk\ta\nk\t\tb\n");
  },
);

slow.test("without a quorum nothing changes, and a repetition succeeds", async () => {
  await using site = await found(split("m"));
  const heal = site.cluster.partition(["n1"]);
  const { code, stderr } = await site.apply(withThird, "--yes");
  expect(stderr).toContain("Nothing was changed");
  expect(code).toBe(5);
  heal();
  await site.cluster.ready();
  expect(await site.apply(withThird, "--yes")).toMatchObject({ code: 0 });
});

slow.test.each([1, 2])("a run that is interrupted in step %d is continued", async (step) => {
  await using site = await found(split("m"));
  await site.done("kv put tomato 1");
  const tables = withThird.replace("\n", '\nacceptors = ["n2", "n3"]\n').replace('to = "m"', 'to = "k"')
    .replace('from = "m"', 'from = "k"');
  site.write(tables);
  using first = new Started(["config", "apply", path, "--yes"], {
    env: { CARILLON_URL: site.cluster.url("n1") },
  });
  const at = [, "groups set", "keys move c"][step];
  await until("it waits", () => new RegExp(`step .*${at}.*\n[^]*…`).test(first.printed.stderr));
  first.child.kill("SIGINT");
  expect(await first.ended).toBe(130);
  expect(first.printed.stderr).toContain(
    'of 4 steps are complete; repeat "carillon config apply" to continue',
  );
  expect(await site.apply(tables, "--yes")).toMatchObject({ code: 0 });
  expect(await site.done("keys ls")).toBe("\tk\ta\nk\tt\tb\nt\t\tc\n");
  expect(await site.done("kv get tomato")).toBe("1");
  expect((await site.apply(tables)).stdout).toStartWith("The cluster matches");
});

test("a new group whose name resembles an omitted one is refused, and so is an empty file", async () => {
  await using site = await found(split("m").replace("groups.b", "groups.orders"));
  const before = await site.layout();
  expect((await site.apply(split("k").replace("groups.b", "groups.ordres"), "--yes")).stderr)
    .toContain('it adds group "ordres", and lacks "orders"');
  site.write("", "\n");
  expect((await site.carillon("config", "apply", path)).stderr).toContain("is empty");
  expect(await site.layout()).toBe(before);
});

test("keys of a group that the file omits are kept, with the command that moves them", async () => {
  await using site = await found(split("m"));
  const { stdout } = await site.apply("[groups.a]\nkeys = [{}]\n", "--yes");
  expect(stdout).toContain('keep: the home of all keys from "m" is b in the cluster and a in the file');
  await site.done(/does not name b\. To change it: carillon (.*)/.exec(stdout)![1]!);
  expect(await site.done("locate zebra --json")).toContain('"a"');
});

test.each(["ts", "rr"] as const)("a range without an owner is assigned (%s)", async (merge) => {
  await using site = await found('[groups.a]\nkeys = [{ to = "m" }]\n', merge);
  expect(await site.apply("[groups.a]\nkeys = [{}]\n", "--yes")).toMatchObject({ code: 0 });
  await site.done("kv put zebra 1");
});

test("other acceptors keep the quorums that the file does not set", async () => {
  await using site = await found('[groups.a]\nacceptors = ["n1", "n2"]\nkeys = [{}]\n');
  await site.done("groups set a --q1 2 --q2 2 --acceptors n1,n2,n3");
  await site.done("groups set a --q1 3 --q2 1");
  expect((await site.apply('[groups.a]\nacceptors = ["n3", "n2", "n1"]\nkeys = [{}]\n', "--dry-run")).stdout)
    .toContain("--q1 3 --q2 1");
});
