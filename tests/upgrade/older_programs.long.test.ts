/**
 * Programs written for an earlier release keep working: its own tests of the library, with the source of today. Tests that
 * look at more than the library offers are left out.
 */
import { expect } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { sample } from "../harness/exhaustive.ts";
import { needsRelease } from "../harness/older_release.ts";

const root = join(import.meta.dir, "../..");

/** Expected failures, and why each breaks no program. */
const differentFrom010: Readonly<Record<string, string>> = {
  "a connection that breaks after a write was sent leaves it unknown, and nobody else is asked":
    "a client probes a node before its first write, so the connection breaks before anything is sent",
  "a node that says nothing is not asked first again": "the same",
  "without a key nobody asks again": "the same",
  "a write that certainly did not happen goes to the next node": "the same: there is one request more",
  "the next node is asked first, and the deadline ends it":
    "after a broken connection, a client probes whether the port expects TLS: one request more",
  "a stream goes on behind the last event when its connection breaks, at the same node":
    "the records are the same, but the reconnect has one more parameter, which detects reused offsets",
  "a directory belongs to one node at a time":
    "a second open in one process was wrongly blamed on another process, and now shares the one node",
  "a server that is no node is told apart from one": "the message differs, but not the error code",
  "what cannot be is refused with a sentence": "the same",
  "a node that cannot get ready in time says what it waits for": "the same",
  "a node with peers needs its key and everybody's, and another one's do not do": "the same",
};

const differentFrom020: Readonly<Record<string, string>> = {
  ...Object.fromEntries(
    ["embedded", "client"].flatMap((flavour) =>
      [9, 10, 11].map((call) => [
        `${flavour} > refuses end in call ${call}`,
        "a prefix closes the range, so an undefined end was wrongly refused",
      ])
    ),
  ),
  "HTTP refuses DELETE /v1/kv?start=&end=u with {}": "a deletion from the empty key was wrongly refused",
  "the command line refuses kv del --start= --end m": "the same",
  "a stream resumes after the last event when its connection breaks, at the same node":
    "the records are the same, but the reconnect has one more parameter",
};

const differentFrom030: Readonly<Record<string, string>> = {
  "a stream resumes after the last event when its connection breaks, at the same node":
    "the records are the same, but a tail that accepts CBOR has the parameter `follow`",
};

const movedModules: Readonly<Record<string, string>> = {
  "edge/cluster/document": "edge/cluster/document/document",
  "edge/node/host": "edge/node/host/host",
  "edge/node/markers": "edge/node/disk/markers",
  "edge/node/partition_goals": "edge/node/goals/partition_goals",
  "edge/node/partitions": "edge/node/goals/partitions",
  "services/call/command_levels": "services/call/levels/command_levels",
  "services/call/duration": "services/call/arguments/duration",
};

const releases = [{
  commit: "d04397d",
  tests: ["edge/client", "edge/client_again", "edge/open", "chaos/once", "chaos/watch"],
  different: differentFrom010,
}, {
  commit: "337f80f8",
  tests: sample(6, [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "library/worker",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
    "edge/mirror/mirror",
    "library/sessions",
    "library/state_machine/calls",
    "library/state_machine/versions",
    "library/transact_writes",
  ]),
  different: differentFrom030,
}, {
  commit: "1c42a026",
  tests: sample(6, [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
    "edge/mirror/mirror",
    "library/sessions",
    "library/state_machine/calls",
    "library/transact_writes",
  ]),
  different: {
    ...differentFrom030,
    "each partition stores only its own command, and exchanged values reach all":
      "the results are the same, but it counts the log's records, which now include notes of the exchanges",
  },
}, {
  commit: "a419f3e2",
  tests: [
    "library/counters",
    "library/destructive",
    "library/reused_arguments",
    "edge/client/client",
    "edge/client/names",
    "edge/client/probe",
  ],
  different: differentFrom020,
}];

for (const release of releases) {
  needsRelease(release.commit)(
    `the library tests of ${release.commit} pass, except for the known differences`,
    () => runTestsOf(release),
    360_000,
  );
}

function runTestsOf({ commit, tests, different }: typeof releases[number]): void {
  const files = tests.map((name) => `tests/${name}.test.ts`);
  const folder = mkdtempSync(join(tmpdir(), "carillon-older-tests-"));
  try {
    const archive = Bun.spawnSync(["git", "archive", commit, "tests", "package.json"], { cwd: root });
    expect(archive.exitCode, archive.stderr.toString()).toBe(0);
    expect(Bun.spawnSync(["tar", "-x", "-C", folder], { stdin: archive.stdout }).exitCode).toBe(0);
    if (tests.includes("chaos/watch")) pinWriter(join(folder, "tests/chaos/watch.test.ts"));
    if (commit === "1c42a026") acceptLaterLevels(join(folder, "tests/harness/cluster.ts"));
    followMovedModules(folder);
    const entryPoints = ["mod.ts", "client.ts", "server.ts", "mirror.ts", "sqlite.ts", "state-machine.ts"];
    for (const name of ["core", "services", "edge", "node_modules", ...entryPoints]) {
      symlinkSync(join(root, name), join(folder, name));
    }
    const { stderr } = Bun.spawnSync([process.execPath, "test", "--timeout", "60000", ...files], {
      cwd: folder,
      env: { ...process.env, TEST_EXHAUSTIVE: "0" },
    });
    const output = stderr.toString();
    const names = (result: string): string[] =>
      [...output.matchAll(new RegExp(`^\\(${result}\\) (.*?)(?: \\[[\\d.]+ms\\])?$`, "gm"))].map(([, name]) =>
        name!
      );
    // A file that cannot be loaded, because a module has moved, reports no failed test.
    expect(output).not.toContain("Unhandled error between tests");
    // Nor does a runner that crashes halfway.
    expect(output).toContain(` tests across ${files.length} files.`);
    expect(names("pass").length, output).toBeGreaterThan(25);
    expect([...new Set(names("fail"))].filter((name) => !(name in different)), output).toEqual([]);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** The tests and their harness import some internal modules. */
function followMovedModules(folder: string): void {
  for (const file of new Bun.Glob("tests/**/*.ts").scanSync({ cwd: folder, absolute: true })) {
    const source = readFileSync(file, "utf8");
    const moved = Object.entries(movedModules).reduce(
      (text, [from, to]) => text.replaceAll(`/${from}.ts"`, `/${to}.ts"`),
      source,
    );
    if (moved !== source) writeFileSync(file, moved);
  }
}

/** That harness waits for exactly the command level of its release. */
function acceptLaterLevels(file: string): void {
  writeFileSync(file, readFileSync(file, "utf8").replace("commandLevel() === 4", "commandLevel() >= 4"));
}

/** That test awaits a write that it never repeats, so its writer must not move to the node that it kills. */
function pinWriter(file: string): void {
  const [source, urls] = [readFileSync(file, "utf8"), "[urls[1]!, urls[2]!, urls[0]!]"];
  expect(source).toContain(`open(${urls})`);
  writeFileSync(file, source.replace(`open(${urls})`, `open(${urls}, { nearest: false })`));
}
