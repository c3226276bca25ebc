/** `carillon queue jobs`, and the commands for single jobs. The commands that they print are run too. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { run } from "../../../edge/cli/run.ts";
import { ownSystem } from "../../../edge/cli/system.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { JobState } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
// The commands import these on first use. Virtual time would race ahead meanwhile, and end the leases.
import "../../../edge/cli/data/inventory.ts";
import "../../../edge/cli/data/jobs.ts";
import "../../../edge/cli/data/log.ts";

onVirtualTime();

const hourMs = 3_600_000;
const hostile = "a\tb\n\x1b[2J\x9b\u202e";

interface Printed {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

interface Shell extends AsyncDisposable {
  readonly cluster: Cluster;
  readonly keys: Readonly<Record<JobState, string>>;
  typed(line: string, isTerminal?: boolean): Promise<Printed>;
}

/** The log "jobs" has one job in each state, whose id is that state. */
async function start(): Promise<Shell> {
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  const log = cluster.at(1).log("jobs");
  await log.create({ consumers: ["mailer"] });
  for (const id of ["running", "backing-off", "dead"]) await log.append(id, { id });
  const { jobs } = await log.consumer("mailer").take({ limit: 3, leaseMs: hourMs });
  await log.consumer("mailer").settle({ retry: [jobs[1]!.id], afterMs: hourMs, reason: hostile });
  await log.consumer("mailer").settle({ fail: [jobs[2]!.id], reason: "no\n  at send" });
  await log.append("x".repeat(300), { id: "waiting" });
  await log.append("a\tb\n\x9b\u202e", { id: "delayed", delayMs: hourMs });
  const typed = async (line: string, isTerminal: boolean = false): Promise<Printed> => {
    const printed = { stdout: "", stderr: "" };
    const code = await run(line.split(" "), { NO_COLOR: "1", CARILLON_URL: cluster.url(1) }, {
      ...ownSystem,
      write: (stream, data) => Promise.resolve(void (printed[stream] += data)),
      isTerminal: () => isTerminal,
      columns: () => 200,
    });
    return { code, ...printed };
  };
  const rows = rowsOf(await typed("queue jobs jobs"));
  const keys = Object.fromEntries(rows.map(([key, , state]) => [state, key]));
  return { cluster, keys, typed, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

const rowsOf = ({ stdout }: Printed): string[][] =>
  stdout.split("\n").slice(0, -1).map((line) => line.split("\t"));
const nextOf = ({ stderr }: Printed): string => /(?:try|jobs): carillon (.*)\n$/.exec(stderr)![1]!;

test("jobs are listed as columns, as a table and as JSON, and users' text stays text", async () => {
  await using shell = await start();
  const { keys, typed } = shell;
  const time = expect.stringMatching(/^\d{4}-.*Z$/);
  expect(rowsOf(await typed("queue jobs jobs mailer"))).toEqual([
    [keys.running, "mailer", "running", "", "1", "running", "", "running"],
    [
      keys["backing-off"],
      "mailer",
      "backing-off",
      time,
      "1",
      "backing-off",
      "a b⏎ [2J\\u009b\\u202e",
      "backing-off",
    ],
    [keys.delayed, "mailer", "delayed", time, "0", "delayed", "", "a b⏎\\u009b\\u202e"],
    [keys.waiting, "mailer", "waiting", time, "0", "waiting", "", `${"x".repeat(199)}…`],
    [keys.dead, "mailer", "dead", "", "1", "dead", "no⏎  at send", "dead"],
  ]);
  const table = await typed(nextOf(await typed("queue ls jobs", true)), true);
  expect(table.stdout).toMatch(/^KEY +CONSUMER +STATE +DUE +TRIES +ID +LAST ERROR +VALUE\n(.+\n){5}$/);
  expect((await typed("queue jobs jobs --state dead", true)).stdout).toMatch(/^KEY +CONSUMER +STATE +TRIES /);
  const one = await typed(`queue jobs jobs --key ${keys["backing-off"]}`, true);
  expect(one.stdout).toContain("\nlast error  a\tb\n            \\u001b[2J\\u009b\\u202e\n");
  expect((await typed("queue jobs jobs --id waiting")).stdout).toContain("x".repeat(300));
  expect(JSON.parse((await typed("queue jobs jobs --state backing-off --json")).stdout)).toMatchObject([
    { key: keys["backing-off"], consumer: "mailer", lastError: hostile, text: "backing-off" },
  ]);
});

slow.test("the list follows pages, up to its limit", async () => {
  await using shell = await start();
  for (let round = 0; round < 3; round++) {
    await shell.cluster.at(1).log("jobs").appendAll(Array(700).fill("job"));
  }
  const count = async (flags: string): Promise<number> =>
    new Set(rowsOf(await shell.typed(`queue jobs jobs ${flags}`)).map(([line]) => line)).size;
  expect([await count("mailer"), await count("--limit 1001"), await count("--ndjson")]).toEqual([
    2_105,
    1_001,
    2_105,
  ]);
});

test("a job that is not found has the exit code of a missing key, and an empty list is explained", async () => {
  await using shell = await start();
  const { keys, typed, cluster } = shell;
  await cluster.at(1).log("plain").create();
  await cluster.at(1).log("plain").append("record", { id: "a" });
  expect((await typed(`queue cancel jobs --key ${keys.delayed}`)).stdout).toBe(`cancelled ${keys.delayed}\n`);
  for (
    const [line, code, text] of [
      ["jobs jobs --id none", 3, "Finished and cancelled jobs are not listed"],
      [`jobs jobs --key ${keys.delayed}`, 3, "Finished and cancelled jobs are not listed"],
      ["jobs jobs --id dead --state waiting", 3, "has no waiting job with this id"],
      ["jobs plain --id a", 3, "has no consumer"],
      ["jobs jobs other", 3, 'no consumer "other"'],
      ["jobs none", 3, '"none"'],
      ["jobs plain", 0, "has no consumer"],
      ["jobs jobs --state delayed", 0, "no job is delayed"],
      ["run jobs --id none", 3, "Finished"],
      [`run jobs ${keys.delayed}`, 3, "Finished"],
      [`cancel jobs --key ${keys.delayed}`, 3, "Finished"],
      [`replay jobs --key ${keys.delayed} --discard`, 3, "Finished"],
      ["run jobs waiting", 2, "use --id"],
      ["jobs jobs-failed", 0, 'name its queue instead: "jobs"'],
      ["jobs jobs order-7", 3, "id goes after --id"],
      ["jobs jobs --state completed", 2, "only counted"],
      ["jobs jobs --consumer mailer", 2, "after the log"],
      ["replay jobs --id dead", 2, "queue jobs --id"],
      ["run jobs", 2, "either KEY or --id"],
      [`cancel jobs a --key ${keys.waiting}`, 2, "either ID or --key"],
      ["replay jobs", 2, "NAME is missing"],
      ["replay jobs mailer --key= --discard", 2, "--key"],
    ] as const
  ) {
    const printed = await typed(`queue ${line}`);
    expect({ line, ...printed }).toEqual({ line, code, stdout: "", stderr: expect.stringContaining(text) });
    expect([line, (await typed(nextOf(printed))).code]).toEqual([line, 0]);
  }
  const asId = await typed(`queue cancel jobs ${keys.waiting}`);
  expect((await typed(nextOf(asId))).stdout).toBe(`cancelled ${keys.waiting}\n`);
});

test.each(
  [
    ["run jobs KEY", "dead", "replayed"],
    ["run jobs KEY", "waiting", "mailer"],
    ["run jobs --id running", "running", "running"],
    ["cancel jobs --key KEY", "running", "running"],
    ["replay jobs --key KEY", "delayed", "is due now"],
    ["replay jobs mailer --key KEY", "backing-off", "is due now"],
    ["replay jobs --key KEY --discard", "waiting", "cancelled"],
  ] as const,
)("queue %s refuses a job that is %s, and gives a command that works", async (line, state, then) => {
  await using shell = await start();
  const refused = await shell.typed(`queue ${line.replace("KEY", shell.keys[state])}`);
  expect(refused).toEqual({ code: 4, stdout: "", stderr: expect.stringContaining(`it is ${state}`) });
  expect(await shell.typed(nextOf(refused))).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(then),
  });
});

test.each(
  [
    ["jobs jobs --id KEY", 3],
    ["run jobs --id KEY", 3],
    ["jobs jobs KEY", 3],
    ["jobs jobs dead", 3],
    ["jobs jobs mailer --state failed", 2],
    ["jobs jobs --key dead", 2],
    ["replay jobs --key dead", 2],
    ["cancel jobs --key 2", 2],
    ["replay jobs KEY", 3],
  ] as const,
)("the slip queue %s gives a command that reaches the job", async (line, code) => {
  await using shell = await start();
  const refused = await shell.typed(`queue ${line.replace("KEY", shell.keys.dead)}`);
  expect(refused).toEqual({ code, stdout: "", stderr: expect.not.stringContaining("Finished") });
  expect(await shell.typed(nextOf(refused))).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(shell.keys.dead),
  });
});

test("the command that corrects a discard does not replay the job", async () => {
  await using shell = await start();
  const refused = await shell.typed(`queue replay jobs ${shell.keys.dead} --discard`);
  expect((await shell.typed(nextOf(refused))).stdout).toBe(`discarded ${shell.keys.dead}\n`);
});

test("an id runs the job of every consumer, and a key changes that of one", async () => {
  await using shell = await start();
  const { keys, typed } = shell;
  await typed("queue create jobs --as audit");
  expect((await typed("queue run jobs --id delayed")).stdout).toMatch(
    /^\S+ of audit is due now\n\S+ of mailer is due now\n$/,
  );
  expect((await typed(`queue replay jobs audit --key ${keys.dead}`)).code).toBe(3);
  expect((await typed(`queue replay jobs mailer --key ${keys.dead} --discard`)).stdout).toBe(
    `discarded ${keys.dead}\n`,
  );
  expect((await typed(`queue cancel jobs --key ${keys.waiting}`)).code).toBe(0);
  expect(rowsOf(await typed("queue jobs jobs --id waiting")).map(([, consumer]) => consumer)).toEqual([
    "audit",
  ]);
  expect((await typed("queue cancel jobs --id waiting")).stdout).toBe("cancelled waiting\n");
});
