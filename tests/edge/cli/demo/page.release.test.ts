/** The demo's own server: its routes, forwarding to nodes, and origin checks. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { DemoState, Written } from "../../../../edge/console/api/demo.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { elapse, until } from "../../../harness/until.ts";
import { examplesOf, Reader, runInShell } from "../../../readme/console.ts";
import { Running } from "../../../harness/program.ts";

let demo: Running;
beforeAll(async () => {
  const flags = ["--regions", "fra,iad", "--delay", "fra-iad=30", "--durability", "async", "--port", "0"];
  demo = await Running.start(["demo", "--nodes-per-region", "1", ...flags]);
}, 60_000);
afterAll(() => demo.stop());

const ask = (path: string, init?: RequestInit): Promise<Response> => fetch(`${demo.url}${path}`, init);
const post = (path: string): Promise<Response> => ask(path, { method: "POST" });
const states = ({ regions }: DemoState): unknown[] =>
  regions.flatMap(({ name, cut, nodes }) => [name, cut, ...nodes.map(({ state }) => state)]);

test("lists the regions and nodes with their states", async () => {
  const state = await (await ask("/v1/demo")).json() as DemoState;
  const { nodes } = demo.first as { nodes: { httpPort: number }[] };
  const url = (index: number): string => `http://localhost:${nodes[index]!.httpPort}`;
  expect(state).toEqual({
    regions: [
      { name: "fra", cut: false, nodes: [{ name: "fra-1", state: "running", url: url(0) }] },
      { name: "iad", cut: false, nodes: [{ name: "iad-1", state: "running", url: url(1) }] },
    ],
    roundTrips: { "fra-iad": 30 },
  });
});

test("writes as a user of a region: near, far, and to all", async () => {
  const written = await (await post("/v1/demo/write?region=iad")).json() as Written;
  expect(written).toMatchObject({ region: "iad", far: { region: "fra" } });
  expect(written.far!.ms).toBeGreaterThan(29);
  expect(written.all.ms).toBeGreaterThan(29);
  expect(written.ms).toBeNumber();
  expect(await (await ask(`/v1/kv/${written.key}`)).text()).toBe("hello");
});

test("kills, cuts off and repairs; what has to wait for a missing region is null", async () => {
  expect(states(await (await post("/v1/demo/cut?region=iad")).json())).toEqual([
    "fra",
    false,
    "running",
    "iad",
    true,
    "frozen",
  ]);
  const written = await (await post("/v1/demo/write?region=fra")).json() as Written;
  expect(written).toMatchObject({ region: "fra", far: { region: "iad", ms: null }, all: { ms: null } });
  expect(written.ms).toBeNumber();
  expect(await (await post("/v1/demo/write?region=iad")).json()).toMatchObject({ ms: null });

  expect(states(await (await post("/v1/demo/kill?node=fra-1")).json())[2]).toBe("killed");
  const nobody = await ask("/v1/cluster");
  expect([nobody.status, (await nobody.json()).detail]).toEqual([
    502,
    "Cannot forward this request: no node is running, so nothing was done; POST /v1/demo/repair brings all nodes back",
  ]);
  expect(states(await (await post("/v1/demo/repair")).json())).toEqual([
    "fra",
    false,
    "running",
    "iad",
    false,
    "running",
  ]);
}, 60_000);

test("streams the write latency every second, only while there is a reader", async () => {
  const answer = await ask("/v1/demo/times");
  expect(answer.headers.get("content-type")).toBe("application/x-ndjson");
  const reader = answer.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  while (text.split("\n").filter((line) => line !== "").length < 2) text += (await reader.read()).value!;
  await reader.cancel();
  const [first, second] = text.split("\n").filter((line) => line !== "").map((line) => JSON.parse(line));
  expect(first.ms).toEqual({ fra: expect.any(Number), iad: expect.any(Number) });
  expect(Date.parse(second.at) - Date.parse(first.at)).toBeGreaterThan(900);
  const position = async (): Promise<string> => (await ask("/livez")).headers.get("carillon-position")!;
  // A measurement may still be in flight when the reader leaves.
  await until("the measurements stop", async () => {
    const before = await position();
    await elapse(1_200, "longer than the interval between two measurements");
    return await position() === before;
  });
}, 60_000);

test("forwards all other requests to a node, including streams", async () => {
  const put = await ask("/v1/kv/fra/ada", { method: "PUT", body: "hello", headers: { origin: demo.url } });
  expect([put.status, put.headers.get("carillon-served-by")]).toEqual([201, "fra-1"]);
  expect((await ask("/v1/kv/fra/ada?node=iad-1")).headers.get("carillon-served-by")).toBe("iad-1");
  expect(await (await ask("/metrics")).text()).toContain("carillon_build_info");
  expect((await ask("/v1/kv/nobody")).status).toBe(404);
  expect(await (await ask("/", { headers: { accept: "text/html" } })).text()).toContain("<html");

  const watch = await ask("/v1/watch?key=fra/eve", { headers: { accept: "text/event-stream" } });
  const reader = watch.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  const readUntil = async (mark: string): Promise<void> => {
    while (!text.includes(mark)) text += (await reader.read()).value!;
  };
  await readUntil("caught-up");
  await ask("/v1/kv/fra/eve", { method: "PUT", body: "now" });
  await readUntil('"text":"now"');
  await reader.cancel();
});

test("refuses pages of other origins and foreign host names", async () => {
  const foreign = await ask("/v1/demo/kill?node=fra-1", {
    method: "POST",
    headers: { origin: "https://evil.example" },
  });
  expect([foreign.status, (await foreign.json()).code]).toEqual([403, "forbidden"]);
  for (const path of ["/v1/demo", "/v1/kv/fra/ada", "/"]) {
    expect((await ask(path, { headers: { host: "evil.example" } })).status).toBe(403);
  }
  expect(states(await (await ask("/v1/demo")).json())[2]).toBe("running");
});

test("an invalid request gets an error with a remedy", async () => {
  const refused = async (path: string, method = "POST"): Promise<unknown[]> => {
    const answer = await ask(path, { method });
    expect(answer.headers.get("content-type")).toBe("application/problem+json");
    return [answer.status, (await answer.json()).detail];
  };
  expect(await refused("/v1/demo/kill")).toEqual([400, "Cannot tell which node is meant: add ?node=NAME"]);
  expect(await refused("/v1/demo/kill?node=fra1")).toEqual([
    404,
    'Cannot find node "fra1" in this demo: there are fra-1, iad-1; did you mean "fra-1"?',
  ]);
  expect(await refused("/v1/demo/cut?region=sin")).toEqual([
    404,
    'Cannot find region "sin" in this demo: there are fra, iad',
  ]);
  expect(await refused("/v1/demo/failover?region=fra")).toEqual([
    400,
    "Cannot fail over in fra: that needs 3 running nodes, and it has 1; start the demo with --nodes-per-region 3",
  ]);
  expect(await refused("/v1/demo/repair", "GET")).toEqual([405, "Cannot GET here: this path accepts POST"]);
  expect((await refused("/v1/demo/explode"))[0]).toBe(404);
});

const withCurl = needs("curl", Bun.which("curl") !== null);

withCurl("docs/start/demo.md shows what the routes answer", async () => {
  // The examples need only two of the regions.
  await using six = await Running.start([
    "demo",
    "--regions",
    "fra,iad",
    "--port",
    "0",
    "--durability",
    "async",
  ]);
  const { nodes, url } = six.first as { nodes: { httpPort: number }[]; url: string };
  const examples = examplesOf(readFileSync(join(import.meta.dir, "../../../../docs/start/demo.md"), "utf8"));
  expect(examples.length).toBeGreaterThan(4);
  const addresses = new Map([
    ["localhost:4109", url.replace("http://", "")],
    ["localhost:4100", `localhost:${nodes[0]!.httpPort}`],
  ]);
  // On a terminal, curl shows no progress.
  const home = mkdtempSync(join(tmpdir(), "carillon-curl-"));
  writeFileSync(join(home, ".curlrc"), "silent\nshow-error\n");
  const printed = await runInShell(examples, addresses, { CURL_HOME: home });
  rmSync(home, { recursive: true });
  const reader = new Reader();
  expect(examples.flatMap((example, at) => reader.compare(example, printed[at]!) ?? [])).toEqual([]);
  expect(await six.stop()).toBe(0);
}, 240_000);
