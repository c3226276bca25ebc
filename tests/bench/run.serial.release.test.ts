/** Benchmark cases run to completion with their smallest settings, and print the expected rows. */
import { expect, test } from "bun:test";
import { etcdInstalled } from "../../bench/systems/etcd.ts";
import { nats } from "../../bench/systems/nats.ts";
import { needs } from "../harness/prerequisite.ts";

/** Runs a case and returns the cells of its output. The figures of such short runs are not meaningful. */
function run(...args: string[]): Promise<string[][]> {
  return runAllowing([0], ...args);
}

async function runAllowing(codes: readonly number[], ...args: string[]): Promise<string[][]> {
  const bench = Bun.spawn([process.execPath, "bench/run.ts", ...args], {
    cwd: `${import.meta.dir}/../..`,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  const [code, stdout, stderr] = await Promise.all([
    bench.exited,
    new Response(bench.stdout).text(),
    new Response(bench.stderr).text(),
  ]);
  expect(codes, stderr).toContain(code);
  return stdout.split("\n").map((line) => line.split(/ {2,}/).map((cell) => cell.trim()));
}

test("the default case prints a row for every transport and operation, and no request fails", async () => {
  const rows = await run(
    "--quick",
    "--no-etcd",
    "--no-yardsticks",
    "--clients",
    "3",
    "--seconds",
    "0.3",
    "--storage",
    "memory",
  );
  const measured = rows.filter(([storage]) => storage === "memory");
  expect(measured.map((row) => [row[1], row[4], row.at(-1)])).toEqual([
    ["put", "carillon h1", "0"],
    ["put", "carillon h2", "0"],
    ["get", "carillon h1", "0"],
    ["get", "carillon h2", "0"],
    ["append", "carillon h1", "0"],
    ["append", "carillon h2", "0"],
  ]);
  for (const row of measured) expect(Number(row[5]!.replaceAll(" ", ""))).toBeGreaterThan(10);
}, 60_000);

test("the locks case gives each client its lock", async () => {
  const rows = await run("locks", "--clients", "40", "--locks", "1,4");
  const taken = rows.map((row) => row.filter((cell) => cell !== "").slice(0, 3));
  expect(taken.filter(([clients]) => clients === "40")).toEqual([
    ["40", "1", "40"],
    ["40", "4", "40"],
  ]);
});

test(
  "the clients case measures puts and gets through the library on Node, and the nodes' memory",
  async () => {
    const short = ["--rounds", "1", "--seconds", "0.2", "--warm-up", "0.1"];
    const rows = await run("clients", "--systems", "carillon", "--calls", "64", ...short);
    const measured = rows.filter((row) => row[2] === "carillon");
    expect(measured.map(([call]) => call)).toEqual(["put", "get"]);
    for (const row of measured) expect(Number(row[3]!.replaceAll(" ", ""))).toBeGreaterThan(10);
    expect(Number(rows.find(([name]) => name === "carillon")![1]!.replaceAll(" ", ""))).toBeGreaterThan(0);
  },
  120_000,
);

test("the call-path case measures each call at both nodes", async () => {
  const rows = await run("call-path", "--calls", "1000", "--rounds", "1");
  const measured = rows.filter(([, path]) => path === "local" || path === "forwarded");
  expect(measured.length).toBe(8);
  for (const row of measured) expect(parseFloat(row[2]!)).toBeGreaterThan(0);
}, 120_000);

// Its exit code says whether the bar is met, which a cold run cannot tell.
test("the vertical case compares a forwarded put with a local one", async () => {
  const rows = await runAllowing(
    [0, 1],
    "vertical",
    "--only",
    "forwarding",
    "--rounds",
    "1",
    "--warm-up",
    "500",
  );
  const measured = rows.filter(([path]) => path === "local" || path === "forwarded");
  expect(measured.map((row) => parseFloat(row[1]!) > 0)).toEqual([true, true]);
}, 120_000);

test("the phases case compares the measuring steps with a put", async () => {
  const rows = await run("phases", "--calls", "50", "--rounds", "3");
  const steps = rows.find(([name]) => name === "the measuring steps alone")!;
  const put = rows.find(([name]) => name === "a put in this process")!;
  for (const row of [steps, put]) expect(parseFloat(row[1]!)).toBeGreaterThan(0);
}, 120_000);

test("the size case probes, restarts and empties a node", async () => {
  const rows = await run(
    ..."size --only sessions,expiry --keys 2000 --puts 1000 --runs 1 --against none".split(" "),
  );
  const measured = rows.filter((row) => row[2] === "this");
  expect(measured.map(([data]) => data)).toEqual([
    "sessions",
    "fill, sessions",
    "backup, sessions",
    "deleteRange, sessions",
    "expiry",
  ]);
  expect(Number(measured[0]![7])).toBeGreaterThan(0);
}, 120_000);

test("the jobs case has a rate for each layout", async () => {
  const rows = await run("jobs", "--jobs", "100", "--backlog", "2000", "--rounds", "1");
  const rates = rows.filter(([system]) => /^(one|three) node/.test(system!)).map((row) => parseInt(row[1]!));
  expect(rates.map((rate) => rate > 0)).toEqual([true, true, true]);
}, 180_000);

test("the one-caller case measures each load, and counts the packets of a put", async () => {
  const rows = await run(..."one-caller --peers bare --rounds 1 --turns 1 --seconds 0.1".split(" "));
  const measured = rows.filter(([, system]) => system === "this");
  expect(measured.map(([load]) => load)).toEqual(["leader", "follower", "put", "get", "paced", "saturated"]);
  for (const row of measured) expect(parseFloat(row[2]!)).toBeGreaterThan(0);
  // A request, a proposal, a vote and a response.
  expect(Number(measured[0]!.at(-2))).toBeGreaterThanOrEqual(4);
}, 180_000);

needs("NATS and etcd", nats.installed() && etcdInstalled())(
  "the readers case has a ratio for each load",
  async () => {
    const rows = await run("readers", "--quick");
    const measured = rows.filter(([, system]) => system === "this");
    expect(measured.map(([load]) => load)).toEqual([
      "catching up on 500 binary records",
      "catching up on 500 text records",
      "catching up on 10 240 binary records",
      "20 tails, bursts of 10",
      "40 watchers, bursts of 1",
      "20 listeners, bursts of 10",
      "0 tails",
      "80 tails",
    ]);
    for (const row of measured) expect(parseFloat(row[3]!)).toBeGreaterThan(0);
  },
  180_000,
);
