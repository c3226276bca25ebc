/** Several copies of a deployment directory, in and outside git, against nodes whose files are in memory. */
import { afterAll, expect, test } from "bun:test";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { DeployNode, Plan } from "../../../../edge/cli/deploy/platform.ts";
import { fetchFiles } from "../../../../edge/cli/rollout/fetch.ts";
import { DirectoryLedger } from "../../../../edge/cli/rollout/ledger.ts";
import type { Rollout } from "../../../../edge/cli/rollout/rollout.ts";
import type { Survey } from "../../../../edge/cli/rollout/survey.ts";
import { bytesOf, textOf } from "../../../../edge/cli/rollout/versions.ts";
import { Workspace } from "../../../../edge/cli/rollout/workspace.ts";
import { slow } from "../../../harness/slow.ts";
import { filesIn, newFolder, runHere } from "../deploy/kit.ts";
import { nodesOf } from "./fleet.ts";

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));
const nodes = nodesOf("fra");
const [config, token, s3] = ["carillon.toml", "secrets/token", "secrets/node/s3"];
const setting = (cacheMb: number): Record<string, string> => ({ [config]: `[node]\ncacheMb = ${cacheMb}\n` });
const unseen = (path: string): string => `a version of ${path} that this directory has not seen`;
const workspaceOf = (directory: string): Workspace => new Workspace(directory, { nodes } as unknown as Plan);
const folder = (): string => mkdtempSync(join(root, "copy-"));

function edit(directory: string, files: Readonly<Record<string, string>>): string {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), text);
  }
  return directory;
}

function copyOf(directory: string): string {
  const copy = folder();
  cpSync(directory, copy, { recursive: true });
  return copy;
}

function commit(cwd: string): string {
  runHere([
    "sh",
    "-ec",
    "git init -q; git add -A; git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm change",
  ], { cwd });
  return cwd;
}

function cloneOf(directory: string, ...flags: string[]): string {
  const cwd = folder();
  runHere(["git", "clone", "-q", ...flags, `file://${directory}`, "."], { cwd });
  cpSync(join(directory, "secrets"), join(cwd, "secrets"), { recursive: true });
  return cwd;
}

class Team {
  readonly mine = edit(folder(), {
    ...setting(1),
    [token]: "leaked",
    [s3]: "first",
    ".gitignore": "/secrets/\n",
  });
  readonly files = new Map(nodes.map((node) => [node, new Map<string, Uint8Array>()]));
  readonly said: string[] = [];
  /** The command level of the nodes' data. */
  level = 3;
  readonly #found = {
    config: null,
    seen: new Map(nodes.map(({ name }) => [name, { kind: "responds", status: {} }])),
  } as unknown as Survey;
  readonly #rollout = {
    records: { nodes },
    say: (line: string) => this.said.push(line),
    begins: () => true,
    lookAlone: () => Promise.resolve(this.#found),
    look: () => Promise.resolve(this.#found),
    driver: {
      exec: (_: DeployNode, script: string) =>
        Promise.resolve({
          code: 0,
          stdout: script.includes("superblock") ? `format ${this.level + 2}\n`.repeat(4) : btoa("commands/3"),
        }),
      filesOf: (node: DeployNode) => Promise.resolve(new Map(this.files.get(node))),
      saveReceipt: (node: DeployNode, text: string) => this.files.get(node)!.set("receipt", bytesOf(text)),
    },
  } as unknown as Rollout;

  /** A new cluster, whose nodes have no history. */
  async restore(directory: string): Promise<void> {
    for (const node of nodes) this.files.set(node, new Map([[`secrets/${node.name}.key`, bytesOf("new")]]));
    await this.up(edit(directory, { [config]: 'cluster.restoredFrom = "monday"\n' }));
    Object.assign(this.#found, {
      config: { restoredFrom: "monday", nodes: nodes.map(({ name }) => ({ name, keys: ["new"] })) },
    });
  }

  /** Without a receipt. */
  install(directory: string, chosen = nodes): void {
    for (const node of chosen) {
      for (const path of [config, token, s3]) {
        this.files.get(node)!.set(path, readFileSync(join(directory, path)));
      }
    }
  }

  async up(
    directory: string,
    { overwrites = false, isDisposable = false, chosen = nodes, isKilled = false } = {},
  ): Promise<void> {
    const ledger = new DirectoryLedger(workspaceOf(directory), {
      overwrites,
      isDisposable,
      driverIn: () => Promise.reject(),
    });
    this.said.length = 0;
    this.#rollout.records.keysOf = async (name) =>
      [await workspaceOf(directory).read(`secrets/${name}.key`) ?? []].flat();
    await ledger.review(this.#rollout, this.#found);
    this.install(directory, chosen);
    if (!isKilled) await ledger.record(this.#rollout, chosen);
  }

  /** The files that the node would get back. */
  async previousOf(directory: string, node: DeployNode): Promise<Record<string, string>> {
    let files = {};
    const driverIn = (copy: string): Promise<Rollout["driver"]> => {
      files = filesIn(copy);
      return Promise.resolve(this.#rollout.driver);
    };
    const ledger = new DirectoryLedger(workspaceOf(directory), {
      overwrites: false,
      isDisposable: false,
      driverIn,
    });
    await ledger.review(this.#rollout, this.#found);
    await (await ledger.previousOf(this.#rollout, node))!(() => Promise.resolve());
    return files;
  }

  fetch(directory: string): Promise<readonly string[]> {
    return fetchFiles(this.#rollout, workspaceOf(directory), false);
  }
}

async function started(): Promise<{ team: Team; mine: string; theirs: string }> {
  const team = new Team();
  await team.up(team.mine);
  return { team, mine: team.mine, theirs: copyOf(team.mine) };
}

test("an older copy cannot revive a rotated token, and a fetch keeps its own edit", async () => {
  const { team, mine, theirs } = await started();
  await team.up(edit(mine, { [token]: "rotated" }));
  await expect(team.up(edit(theirs, setting(2)))).rejects.toThrow(unseen(token));
  expect(team.said).toEqual([
    "changes for fra-1, fra-2, fra-3:",
    "  carillon.toml: node.cacheMb 1 → 2",
    "  secrets/token: changed",
  ]);
  expect(await team.fetch(theirs)).toEqual([token]);
  expect(filesIn(theirs)).toMatchObject({ ...setting(2), [token]: "rotated" });
  await team.up(theirs);
  await expect(team.up(mine)).rejects.toThrow(unseen(config));
  await team.up(mine, { overwrites: true });
});

test("if both have edited a file, a fetch sets the directory's aside", async () => {
  const { team, mine, theirs } = await started();
  await team.up(edit(mine, setting(2)));
  await team.fetch(edit(theirs, setting(3)));
  expect(filesIn(theirs)).toMatchObject(setting(2));
  expect(Object.values(filesIn(join(theirs, ".rollout")))).toContain(setting(3)[config]!);
});

test("a directory may return to earlier files, and a colleague does not undo that", async () => {
  const { team, mine } = await started();
  await team.up(edit(mine, setting(2)));
  const theirs = copyOf(mine);
  await team.up(edit(mine, setting(1)));
  await expect(team.up(theirs)).rejects.toThrow(unseen(config));
});

test.each([true, false])(
  "a rollout that has reached one node (killed: %p) stops only other copies",
  async (isKilled) => {
    const { team, mine, theirs } = await started();
    await team.up(edit(mine, { [s3]: "second" }), { chosen: [nodes[1]!], isKilled });
    await expect(team.up(theirs)).rejects.toThrow(unseen(s3));
    await team.fetch(theirs);
    expect(filesIn(theirs)[s3]).toBe("second");
    await team.up(edit(mine, { [s3]: "third" }));
  },
);

test("nodes without a receipt accept changed settings, but another secret only on request", async () => {
  const team = new Team();
  team.install(team.mine);
  await expect(team.up(edit(copyOf(team.mine), { [token]: "older" }))).rejects.toThrow(unseen(token));
  await team.up(edit(team.mine, setting(2)));
});

test("a node that has missed a rotation is put back without the revoked token", async () => {
  const { team, mine } = await started();
  await team.up(edit(mine, { [token]: "rotated" }), { chosen: nodes.slice(1) });
  expect(await team.previousOf(edit(mine, { ...setting(2), [s3]: "second" }), nodes[0]!)).toMatchObject({
    ...setting(1),
    [s3]: "first",
    [token]: "rotated",
  });
});

test("a node is put back without a new override, unless its receipt is too old to show that it had none", async () => {
  const { team, mine } = await started();
  const override = "compose.override.yaml";
  expect(await team.previousOf(edit(mine, { [override]: "faulty" }), nodes[0]!)).not.toHaveProperty([
    override,
  ]);
  const files = team.files.get(nodes[0]!)!;
  files.set("receipt", bytesOf(textOf(files.get("receipt")).replace('"hasOverrides":true,', "")));
  expect(await team.previousOf(edit(mine, setting(2)), nodes[0]!)).toMatchObject({ [override]: "faulty" });
});

test("a node is not put back on an executable that its data has outgrown", async () => {
  const team = new Team();
  await team.up(edit(team.mine, { carillon: "commands/3", "carillon@.service": "" }));
  edit(team.mine, { ...setting(2), carillon: "commands/4" });
  for (team.level of [3, 4]) {
    expect(await team.previousOf(team.mine, nodes[0]!)).toMatchObject({
      ...setting(1),
      carillon: `commands/${team.level}`,
    });
  }
});

test("no copy brings the files or node keys of a lost cluster to the restored one", async () => {
  const team = new Team();
  const theirs = copyOf(team.mine);
  await team.restore(team.mine);
  await expect(team.up(theirs)).rejects.toThrow(unseen(config));
  edit(theirs, { [config]: filesIn(team.mine)[config]!, "secrets/fra-2.key": "old" });
  await expect(team.up(theirs)).rejects.toThrow(unseen("secrets/fra-2.key"));
  await team.fetch(theirs);
  await team.up(theirs);
});

test("a fresh copy for install.sh may bring new settings, but no replaced ones", async () => {
  const team = new Team();
  const install = (cacheMb: number): Promise<void> =>
    team.up(edit(copyOf(team.mine), setting(cacheMb)), { isDisposable: true });
  for (const cacheMb of [1, 2, 3]) await install(cacheMb);
  await expect(install(2)).rejects.toThrow(unseen(config));
  await expect(team.up(edit(team.mine, setting(4)))).rejects.toThrow(unseen(config));
});

slow.test.each(["--no-tags", "--depth=1"])(
  "each commit is rolled out from a fresh clone (%s), but no earlier one",
  async (flag) => {
    const team = new Team();
    const first = cloneOf(commit(team.mine), flag);
    for (const cacheMb of [1, 2, 3]) {
      await team.up(cloneOf(commit(edit(team.mine, { ...setting(cacheMb), notes: `${cacheMb}` })), flag));
    }
    await expect(team.up(first)).rejects.toThrow(unseen(config));
  },
);

slow.test("git shows a revert, and says nothing about secrets", async () => {
  const { team, mine } = await started();
  await team.up(commit(edit(commit(mine), { ...setting(2), [token]: "rotated" })));
  await expect(team.up(edit(cloneOf(mine), { [token]: "leaked" }))).rejects.toThrow(unseen(token));
  const outdated = cloneOf(mine);
  await team.up(cloneOf(commit(edit(mine, setting(1)))));
  await expect(team.up(outdated)).rejects.toThrow(unseen(config));
});

test("added nodes are no change for the others", async () => {
  const { team, mine, theirs } = await started();
  await team.up(edit(mine, { "added.toml": "[regions.sin]" }));
  expect(team.said).toEqual([]);
  await expect(team.up(theirs)).rejects.toThrow(unseen("added.toml"));
});

test("a secret in the configuration is not shown", async () => {
  const { team, mine } = await started();
  await team.up(
    edit(mine, {
      [config]:
        'node.cacheMb = 1\nlisten.token = [\n"hidden"]\ntls.key = "-----BEGIN"\nbackup.to = "s3://a:b@c"',
    }),
  );
  expect(team.said.slice(1)).toEqual(
    ["listen.token", "tls.key", "backup.to"].map((key) => `  carillon.toml: ${key} unset → ***`),
  );
});

test("a receipt can name no other file, and a damaged one stops nothing", async () => {
  const { team, mine } = await started();
  const [first, second] = team.files.values();
  const receipt = JSON.parse(textOf(first!.get("receipt")));
  for (const path of ["../outside", "up.sh", "secrets/node/../../../outside"]) {
    receipt.files[path] = { digest: "0", text: "" };
  }
  first!.set("receipt", bytesOf(JSON.stringify(receipt)));
  second!.set("receipt", bytesOf('{"serial":'));
  expect([await team.fetch(mine), existsSync(join(root, "outside"))]).toEqual([[], false]);
  await team.up(mine);
});

test("a receipt of 0.3.0 is read", async () => {
  const team = new Team();
  team.files.get(nodes[0]!)!.set(
    "receipt",
    readFileSync(join(import.meta.dir, "../../../data/rollout_receipt.ndjson")),
  );
  await expect(team.up(team.mine)).rejects.toThrow(
    `${unseen(config)}. Their last recorded rollout was from laptop`,
  );
});

test("a root token in UTF-16 is refused before a node gets it", async () => {
  const team = new Team();
  await team.up(team.mine);
  for (const text of ["\ufeffnew\r\n", "unmarked"]) {
    writeFileSync(join(team.mine, token), Buffer.from(text, "utf16le"));
    await expect(team.up(team.mine)).rejects.toThrow(
      /token: it is (UTF-16|not UTF-8 text); save it as UTF-8. No node was changed/,
    );
  }
  expect(textOf(team.files.get(nodes[0]!)!.get(token))).toBe("leaked");
  await team.up(edit(team.mine, { [token]: "new\r\n" }));
});

test.each(["compose.override.yaml", "docker-run.options", "carillon@.service.d/20-mine.conf"])(
  "%s must be UTF-8, so that a colleague fetches it unchanged",
  async (path) => {
    const team = new Team();
    await team.up(team.mine);
    const [theirs, text] = [copyOf(team.mine), "\ufeff# größer\r\n"];
    edit(team.mine, { [path]: "" });
    for (const saved of [Buffer.from(text, "utf16le"), Buffer.from(text.slice(1), "latin1")]) {
      writeFileSync(join(team.mine, path), saved);
      await expect(team.up(team.mine)).rejects.toThrow("save it as UTF-8. No node was changed");
    }
    await team.up(edit(team.mine, { [path]: text }));
    await team.fetch(theirs);
    expect(readFileSync(join(theirs, path), "utf8")).toBe(text);
  },
);
