/** /v1/order over HTTP, at real nodes in this process: its forms, where it begins, and what it refuses. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { decodeMultiple } from "cbor-x";
import { open } from "../../../../edge/open.ts";
import { catalogMoved } from "../../../harness/catalog.ts";
import { startNodes, type TestCluster } from "./nodes.ts";
import { elapse } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await startNodes({
    nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }],
    groups: [
      { name: "fra", keys: [{ to: "iad/" }] },
      { name: "iad", keys: [{ from: "iad/" }] },
      { name: "world", spans: ["fra", "iad"] },
    ],
  });
  for (const { services } of cluster.nodes) await catalogMoved(services);
});
afterAll(() => cluster[Symbol.asyncDispose]());

const request = (node: number, path: string, init?: RequestInit): Promise<Response> =>
  cluster.nodes[node]!.request(path, init);

async function put(node: number, key: string, body = "hello"): Promise<string> {
  const answer = await request(node, `/v1/kv/${key}`, { method: "PUT", body });
  expect(answer.ok).toBeTrue();
  return answer.headers.get("carillon-position")!;
}

type Item = Readonly<Record<string, unknown>>;

const itemsIn = (text: string): Item[] =>
  text.split("\n").filter((line) => line !== "").map((line) => JSON.parse(line));

async function order(node: number, query: string): Promise<Item[]> {
  return itemsIn(await (await request(node, `/v1/order?${query}`)).text()).filter(({ kind }) =>
    kind !== "caught-up"
  );
}

test("every node reports the same commands in the same order, whichever node proposed them", async () => {
  const before = await put(0, "fra/first");
  await Promise.all(
    Array.from({ length: 40 }, (_, index) => put(index % 3, index % 2 ? "fra/a" : "iad/b", `${index}`)),
  );
  await request(1, "/v1/multicast?groups=fra,iad", { method: "POST", body: "both" });
  const [first, second, third] = await Promise.all(
    [0, 1, 2].map((node) => order(node, `after=${before}&limit=41`)),
  );
  expect(first!.length).toBe(41);
  expect(second).toEqual(first!);
  expect(third).toEqual(first!);
  const sorted = first!.map(({ position }) => position as string);
  expect(sorted).toEqual(sorted.toSorted());
  expect(first!.find(({ kind }) => kind === "message")).toMatchObject({
    group: "world",
    groups: ["fra", "iad"],
    bytes: 4,
  });
  expect(await order(1, `groups=iad&after=${before}&limit=20`)).toEqual(
    first!.filter(({ group }) => group === "iad"),
  );
});

test("in all three forms, and an event stream resumes after its last id", async () => {
  const before = await put(0, "fra/x", "12345");
  const position = await put(1, "fra/ada", "hello");
  const next = await put(1, "fra/eve", "hi");
  const item = { kind: "put", position, group: "fra", key: "fra/ada", bytes: 5 };
  const path = `/v1/order?after=${before}&limit=1`;
  expect(itemsIn(await (await request(2, path)).text())).toEqual([item]);
  const events = await (await request(2, path, { headers: { accept: "text/event-stream" } })).text();
  expect(events).toContain(`event: put\nid: ${position}\ndata: ${JSON.stringify(item)}\n\n`);
  const cbor = await request(2, path, { headers: { accept: "application/cbor-seq" } });
  const items = decodeMultiple(new Uint8Array(await cbor.arrayBuffer())) as unknown[];
  // A null is a heartbeat, sent if the node has to wait for the item.
  expect(items.filter((one) => one !== null)).toEqual([item]);
  const resumed = await request(2, path, {
    headers: { accept: "text/event-stream", "last-event-id": position },
  });
  expect(await resumed.text()).toContain(`id: ${next}\n`);
});

test("without a starting position, it begins now and reports that position", async () => {
  const old = await put(0, "fra/old");
  const answer = await request(0, "/v1/order");
  expect(answer.headers.get("carillon-position")! <= old).toBeTrue();
  const reader = answer.body!.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  const readUntil = async (mark: string): Promise<Item> => {
    while (!text.includes(mark)) text += (await reader.read()).value!;
    return itemsIn(text).at(-1)!;
  };
  await readUntil('"caught-up"');
  const position = await put(2, "iad/new");
  expect(await readUntil('"put","position":"' + position)).toMatchObject({
    kind: "put",
    key: "iad/new",
    position,
  });
  expect(text).not.toContain("fra/ada");
  await reader.cancel();
});

test("with every=, one command a period, the same at every node, and how many were left out", async () => {
  const before = await put(0, "fra/begin");
  for (let index = 0; index < 60; index++) await put(index % 3, "fra/busy");
  // One more period, which tells how many came before it.
  await elapse(25, "the next period of 20 ms has to begin");
  const last = await put(0, "fra/end");
  const all = await order(0, `after=${before}&limit=61`);
  const periodOf = (position: unknown): number =>
    Math.floor(parseInt((position as string).slice(0, 14), 16) / 20_000);
  const firsts = all.filter(({ position }, index) =>
    periodOf(position) !== periodOf(index === 0 ? before : all[index - 1]!["position"])
  );
  const chosen = await Promise.all(
    [0, 1].map((node) => order(node, `after=${before}&every=20ms&limit=${firsts.length}`)),
  );
  expect(chosen[0]!.map(({ position }) => position)).toEqual(firsts.map(({ position }) => position));
  expect(chosen[0]!.at(-1)).toMatchObject({ key: "fra/end", position: last });
  expect(chosen[0]!.reduce((sum, { skipped }) => sum + (skipped as number) + 1, 0)).toBe(61);
  expect(chosen[1]).toEqual(chosen[0]!);
});

test("an invalid request gets an error that explains what to do", async () => {
  const refused = async (query: string): Promise<unknown[]> => {
    const answer = await request(0, `/v1/order?${query}`);
    const { code, detail } = await answer.json();
    return [answer.status, code, detail];
  };
  expect(await refused("every=fast")).toEqual([
    400,
    "bad-request",
    'Cannot use every "fast": it must be a duration such as 250ms or 2s, at most 60s',
  ]);
  expect((await refused("groups=nowhere")).slice(0, 2)).toEqual([404, "not-found"]);
  expect((await refused("after=yesterday")).slice(0, 2)).toEqual([400, "bad-position"]);
  expect((await refused("evry=1s"))[2]).toContain('did you mean "every"?');
});

test("a whole node has it too, although the interface for programs has no method for it", async () => {
  await using node = await open({ durability: "memory" });
  await node.kv.put("ada", "hello");
  const answer = await node.fetch(new Request("http://localhost/v1/order?after=start&limit=1"));
  expect(itemsIn(await answer.text())).toMatchObject([{ kind: "put", group: "main", key: "ada", bytes: 5 }]);
});

test("when a stream has ended, the node has nothing left to do for it", async () => {
  const { services } = cluster.nodes[0]!;
  const { streams } = services.stats();
  const leaving = new AbortController();
  const answer = await request(0, "/v1/order?every=50ms", { signal: leaving.signal });
  const reader = answer.body!.getReader();
  await reader.read();
  expect(services.stats().streams).toBe(streams + 1);
  await reader.cancel();
  expect(services.stats().streams).toBe(streams);
});
