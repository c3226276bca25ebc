/**
 * A client that follows an idle source and loses the connection before the first item resumes
 * where the first stream began.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { startNodes, type TestCluster } from "./nodes.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }, { name: "n2" }] });
});
afterAll(() => cluster[Symbol.asyncDispose]());

const sse = { accept: "text/event-stream" };
const request = (path: string, headers: Record<string, string> = {}): Promise<Response> =>
  cluster.nodes[1]!.request(path, { headers });

async function logOf(name: string, ...records: string[]): Promise<string> {
  const log = cluster.nodes[0]!.services.log(name);
  await log.create();
  if (records.length > 0) await log.appendAll(records);
  return `/v1/logs/${name}/records`;
}

/** What has come when the connection breaks. */
async function broken(response: Response): Promise<string> {
  const reader = response.body!.getReader();
  const { value } = await reader.read();
  await reader.cancel();
  return new TextDecoder().decode(value);
}

test.each([[["a", "b"], "", "id: 1\n\n"], [["a", "b"], "from=tail-0", "id: 1\n\n"], [
  [],
  "",
  "id: start\n\n",
]])(
  "of a log with %j a follower from the tail (%s) gets its offset immediately",
  async (records, from, opening) => {
    const name = `quiet-${records.length}-${from.length}`;
    const path = await logOf(name, ...records);
    expect(await broken(await request(`${path}?${from}`, sse))).toBe(opening);
    await cluster.nodes[0]!.services.log(name).append("while nobody listened");
    const resumed = await request(`${path}?${from}${from && "&"}limit=1`, {
      ...sse,
      "last-event-id": opening.slice(4).trim(),
    });
    expect(await resumed.text()).toContain('"text":"while nobody listened"');
  },
);

test("an offset from the tail is reported as it was when the stream began, before the records", async () => {
  const path = await logOf("last", "a", "b", "c");
  expect(await (await request(`${path}?from=tail-2&limit=2`, sse)).text()).toMatch(
    /^id: 0\n\nevent: record\nid: 1\n.*\n\nevent: record\nid: 2\n/,
  );
});

test("with an offset in the URL, nothing is sent before the records", async () => {
  const path = await logOf("named", "a");
  expect(await (await request(`${path}?from=0&limit=1`, sse)).text()).toStartWith("event: record\nid: 0\n");
});

test("a stream of lines gives its start in a header, and its lines contain only records", async () => {
  const path = await logOf("lines", "a", "b", "c");
  const follow = await request(`${path}?from=tail-0&follow`, { accept: "application/x-ndjson" });
  expect([follow.headers.get("carillon-next"), await broken(follow)]).toEqual(["3", "\n"]);
  const last = await request(`${path}?from=tail-2`, { accept: "application/cbor-seq" });
  expect(last.headers.get("carillon-next")).toBe("1");
});

test("a stream of deliveries from now on reports its starting position, in each format", async () => {
  const multicast = async (text: string): Promise<void> =>
    void await cluster.nodes[0]!.services.multicast(["main"], text);
  await multicast("before");
  // After this read, the second node has applied it too.
  await cluster.nodes[1]!.services.kv.get("anything");
  const events = await request("/v1/deliveries?groups=main", sse);
  const lines = await request("/v1/deliveries?groups=main");
  const id = /^id: ([0-9a-f]{20})\n\n/.exec(await broken(events))![1]!;
  const position = lines.headers.get("carillon-position")!;
  await lines.body!.cancel();
  await multicast("while nobody listened");
  const resumed = await request("/v1/deliveries?groups=main&limit=1", { ...sse, "last-event-id": id });
  expect(await resumed.text()).toContain('"text":"while nobody listened"');
  expect(await (await request(`/v1/deliveries?groups=main&after=${position}&limit=1`)).text()).toContain(
    "while nobody listened",
  );
});

test("a log that has been trimmed is read from its oldest record, as a page and as lines", async () => {
  const path = await logOf("trimmed", "a", "b", "c");
  await cluster.nodes[0]!.services.log("trimmed").trim(2);
  for (const accept of ["application/json", "application/x-ndjson"]) {
    const answer = await request(path, { accept });
    expect([answer.status, (await answer.text()).match(/"offset":\d+/g)]).toEqual([200, ['"offset":2']]);
  }
});
