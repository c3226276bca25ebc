/** The example application against the demo: its README, its features, and each region cut off in turn. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { Running } from "../harness/program.ts";
import { until } from "../harness/until.ts";
import { pathWith } from "./commands.ts";
import { examplesOf, Reader, runInShell } from "./console.ts";

const root = join(import.meta.dir, "../..");
const folder = mkdtempSync(join(tmpdir(), "carillon-example-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const regions = ["fra", "iad", "sin"];

test("the example works in two regions while the third is cut off", async () => {
  await using demo = await Running.start(["demo", "--port", "0", "--nodes-per-region", "1"], { cwd: folder });
  const { scripts } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  await using example = Bun.spawn([process.execPath, scripts.example.replace(/^bun /, "")], {
    cwd: root,
    env: { ...process.env, DEMO_URL: demo.url, PORT: "0" },
    stdout: Bun.file(join(folder, "output")),
    stderr: Bun.file(join(folder, "errors")),
  });
  const written = (name: string): string => readFileSync(join(folder, name), "utf8");
  const hosts = await until(() => `the example has started: ${written("errors")}`, () => {
    expect([example.exitCode, written("errors")]).toEqual([null, expect.any(String)]);
    const found = written("output").match(/localhost:\d+/g);
    return found?.length === regions.length ? found : null;
  });

  const examples = examplesOf(readFileSync(join(root, "examples/accounts/README.md"), "utf8"));
  const ports = new Map(hosts.map((host, index) => [`localhost:${3000 + index}/`, `${host}/`]));
  ports.set("localhost:4109", new URL(demo.url).host);
  const printed = await runInShell(examples, ports, { PATH: pathWith(folder) });
  const reader = new Reader();
  expect(examples.flatMap((one, at) => reader.compare(one, printed[at] ?? "not run") ?? [])).toEqual([]);

  const url = (region: string, path: string): string => `http://${hosts[regions.indexOf(region)]}${path}`;
  const post = (region: string, path: string, name: string, password = "correct horse"): Promise<Response> =>
    fetch(url(region, path), { method: "POST", body: JSON.stringify({ name, password }) });
  const logIn = async (region: string, name: string): Promise<RequestInit> => {
    const response = await post(region, "/sessions", name);
    expect([region, response.status]).toEqual([region, 201]);
    return { headers: { authorization: `Bearer ${(await response.json()).token}` } };
  };
  const control = async (path: string): Promise<void> => {
    expect((await fetch(`${demo.url}/v1/demo/${path}`, { method: "POST" })).status).toBe(200);
  };

  // The README has cut off the first region.
  for (const cut of ["iad", "sin"]) {
    const [one, other] = regions.filter((region) => region !== cut) as [string, string];
    await control(`cut?region=${cut}`);
    const name = `without_${cut}`;
    const statuses = await Promise.all(
      [one, other].map(async (at) => (await post(at, "/users", name)).status),
    );
    expect(statuses.toSorted()).toEqual([201, 409]);
    await until("the mail is sent", () => written("output").includes(`mail to ${name}:`));
    const session = await logIn(one, name);
    expect((await (await fetch(url(other, "/me"), session)).json()).name).toBe(name);
    await control("repair");
  }

  const session = await logIn("sin", "ADA");
  await using carillon = await open(demo.url);
  const { entries } = await carillon.kv.scan({ prefix: "sin/sessions/" });
  expect(entries.map((entry) => [entry.text(), entry.expiresAtMs! > Date.now()])).toEqual([["ada", true]]);
  expect((await fetch(url("sin", "/sessions"), { ...session, method: "DELETE" })).status).toBe(204);
  expect((await fetch(url("sin", "/me"), session)).status).toBe(401);
  const { records } = await carillon.log("sin/audit").read({ from: "tail-2" });
  expect(records.map((record) => record.json())).toEqual(
    ["log-in", "log-out"].map((action) => ({ name: "ada", action })),
  );
  expect((await post("sin", "/sessions", "ada", "wrong password")).status).toBe(401);

  // The window may end once during these attempts, so twice the limit must reach it.
  const attempts = await Promise.all(Array.from({ length: 21 }, () => post("fra", "/users", "not a name")));
  expect(new Set(attempts.map(({ status }) => status))).toEqual(new Set([400, 429]));
  expect(Number(attempts.find(({ status }) => status === 429)!.headers.get("retry-after"))).toBeGreaterThan(
    0,
  );
  expect((await post("iad", "/users", "not a name")).status).toBe(400);
  expect(await demo.stop()).toBe(0);
}, 180_000);

test("the bank starts with one command, and keeps its money through a restart", async () => {
  const { scripts } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const { CARILLON_URL: _, ...env } = process.env;
  await using example = Bun.spawn([process.execPath, scripts["example:bank"].replace(/^bun /, "")], {
    cwd: root,
    env,
  });
  const lines = (await new Response(example.stdout).text()).trim().split("\n");
  expect([await example.exited, ...lines.filter((line) => !line.includes(" serves "))]).toEqual([
    0,
    "ada pays bob 300: true",
    "bob pays ada 9000: false",
    "fra-1.db is stopped, and misses 200 transfers",
    'fra-2.db is stopped. Totals: {"fra/bank":500,"sin/bank":500}',
  ]);
});
