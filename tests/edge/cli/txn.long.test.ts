/** Commands that make several changes, atomically or in sequence, as a user types them. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Ended, fromSource, Running, runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";

let node: Running;
let directory: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "carillon-cli-"));
  node = await Running.start(["dev", "--port", "0", "--data", join(directory, "data")]);
});

afterAll(async () => {
  await node[Symbol.asyncDispose]();
  await rm(directory, { recursive: true, force: true });
});

function carillon(args: readonly string[], input?: string | Uint8Array): Promise<Ended> {
  return runProgram(args, { env: { CARILLON_URL: node.url }, ...(input === undefined ? {} : { input }) });
}

describe("counters", () => {
  test("increment prints the number, and --ttl lets it expire", async () => {
    expect((await carillon(["kv", "increment", "rate", "--ttl", "1h"])).stdout).toBe("1\n");
    expect((await carillon(["kv", "increment", "rate", "--", "-3"])).stdout).toBe("-2\n");
    expect(JSON.parse((await carillon(["kv", "get", "rate", "--json"])).stdout)).toHaveProperty(
      "expiresAtMs",
    );
    const { stdout } = await carillon(["txn", "--sum", "rate2", "--ttl", "1h", "--json"]);
    expect(JSON.parse(stdout).results).toEqual([{ value: 1, expiresAtMs: expect.any(Number) }]);
  });

  test("an operand is not rounded", async () => {
    for (
      const args of [["kv", "increment", "big", "9007199254740993"], ["txn", "--sum", "big=9007199254740993"]]
    ) {
      expect(await carillon(args)).toMatchObject({
        code: 2,
        stderr: expect.stringContaining("without rounding"),
      });
    }
    expect((await carillon(["kv", "get", "big"])).code).toBe(3);
  });

  test("renew fails if a key has no TTL", async () => {
    await carillon(["kv", "put", "permanent", "v"]);
    expect(await carillon(["kv", "renew", "permanent", "--ttl", "1h"]))
      .toMatchObject({ code: 4, stdout: "", stderr: expect.stringContaining("it has no TTL") });
  });
});

describe("txn", () => {
  test("steps given as flags are applied at one position, and reads see them", async () => {
    await carillon(["log", "create", "transfers"]);
    const typed = [
      "--put",
      'acct/a={"eur=":90}',
      "--sum",
      "hits",
      "--sum",
      "hits/z=2.5",
      "--record",
      "transfers=a=z",
    ];
    const done = await carillon([
      "txn",
      ...typed,
      "--check",
      "acct/a=none",
      "--delete",
      "no",
      "--get",
      "acct/a",
    ]);
    const [position, ...rows] = done.stdout.trimEnd().split("\n");
    expect([done.code, rows]).toEqual([0, [
      "put acct/a\twritten",
      "delete no\tnot there",
      "sum hits\tis now\t1",
      "sum hits/z\tis now\t2.5",
      "record transfers\toffset\t0",
      `get acct/a\t${position}\t{"eur=":90}`,
    ]]);
    expect((await carillon(["log", "read", "transfers"])).stdout).toBe("a=z\n");

    const refused = await carillon(["txn", "--check", "acct/a=none", "--delete", "acct/a", "--json"]);
    expect([refused.code, refused.stderr]).toEqual([
      4,
      expect.stringContaining(`✗ Cannot commit this transaction: check 0 found version ${position}\n`),
    ]);
    expect(JSON.parse(refused.stdout).error.failed).toEqual([{ check: 0, version: position }]);
    expect((await carillon(["kv", "get", "acct/a"])).code).toBe(0);
  });

  test("a file is read however it was saved", async () => {
    const file = join(directory, "txn.json");
    const text = '{\r\n "ops": [{ "put": "é", "json": 1.0 },\r\n { "get": "é" }, { "list": "é" }]\r\n}\r\n';
    const utf16 = new Uint8Array(Uint16Array.from(`\ufeff${text}`, (letter) => letter.charCodeAt(0)).buffer);
    for (const saved of [text, `\ufeff${text}`, utf16]) {
      await writeFile(file, saved);
      const { code, stdout } = await carillon(["txn", file, "--json"]);
      const { position, results } = JSON.parse(stdout);
      const entry = { key: "é", version: position, type: "application/json", text: "1.0" };
      expect([code, results]).toEqual([0, [{}, { entry }, { entries: [entry] }]]);
    }
    const latin1 = await carillon(["txn", "-"], Buffer.from('{"put":"é","text":"a"}\n', "latin1"));
    expect([latin1.code, latin1.stderr]).toEqual([2, expect.stringContaining("it is not UTF-8 text")]);
    expect((await carillon(["txn", "-"], '{"ops":[{"delete":"é"}]}')).stdout).toEndWith("\n0\tdeleted\n");
    const lines = '{"put":"line","json":1.0}\r\n\r\n{"key":"line","version":null}\r\n{"sum":"lines"}\r\n';
    expect(JSON.parse((await carillon(["txn", "-", "--json"], lines)).stdout).results).toEqual([{}, {
      value: 1,
    }]);
    expect((await carillon(["kv", "get", "line"])).stdout).toBe("1.0");
    expect((await carillon(["txn", "-"], lines)).code).toBe(4);
    expect((await carillon(["txn", "-"], `${lines}{"sum"`)).stderr).toContain(
      "Cannot read line 5 of standard input",
    );
  });

  test("invalid input is exit code 2, with the reason", async () => {
    const cases = [
      [[], "FILE is missing, or a flag such as --put"],
      [["-", "--get", "a"], "in FILE or in flags, not in both"],
      [["--put", "a"], '--put must be KEY=VALUE, not "a"'],
      [["--sum", "a=b"], '--sum must be KEY=NUMBER, not "a=b"'],
      [["-"], 'Cannot read operation 0: "sum" must be text'],
      [["/none.json"], 'Cannot read "/none.json"'],
    ] as const;
    for (const [args, reason] of cases) {
      const { code, stderr } = await carillon(["txn", ...args], '{"ops":[{"sum":1}]}');
      expect([code, stderr]).toEqual([2, expect.stringContaining(reason)]);
    }
  });
});

describe("lock", () => {
  test("commands run one after another, each with a greater token, and end with their own exit code", async () => {
    const file = join(directory, "tokens");
    const script = `echo "in $CARILLON_LOCK_TOKEN" >> ${file}; sleep 0.1; echo out >> ${file}; exit $1`;
    const run = (code: number): Promise<Ended> =>
      carillon(["lock", "job", "--", "sh", "-c", script, "sh", String(code)]);
    const ended = await Promise.all([run(0), run(7), run(0)]);
    expect(ended.map(({ code }) => code)).toEqual([0, 7, 0]);
    const lines = (await Bun.file(file).text()).trim().split("\n");
    expect(lines.map((line) => line.split(" ")[0])).toEqual(["in", "out", "in", "out", "in", "out"]);
    const tokens = lines.flatMap((line) => line.split(" ")[1] ?? []);
    expect(tokens).toEqual([...new Set(tokens)].sort());
  });

  test("a command that cannot run, or has lost its lock, is reported", async () => {
    const missing = await carillon(["lock", "job", "--", "no-such-program"]);
    expect([missing.code, missing.stderr.includes("no-such-program")]).toEqual([127, true]);
    const waiting = await carillon([
      "lock",
      "job",
      "--",
      ...fromSource,
      "lock",
      "job",
      "--wait",
      "50ms",
      "--",
      "true",
    ]);
    expect([waiting.code, waiting.stderr.includes("another client holds the lock")]).toEqual([5, true]);
    // Delete the lock, but not before the command runs: until then, the client would only queue again.
    const begun = join(directory, "begun");
    const losing = carillon([
      "lock",
      "job",
      "--ttl",
      "3s",
      "--",
      "sh",
      "-c",
      `echo > ${begun}; exec sleep 60`,
    ]);
    await until("the command has started", () => Bun.file(begun).exists());
    expect((await carillon(["kv", "del", "--prefix", "job.lock/"])).stdout).toBe("1\n");
    const lost = await losing;
    expect([lost.code, lost.stderr.includes("could not be renewed in time")]).toEqual([1, true]);
  });
});
