/** Streams that a node passes on from another one: they count here too, and their clients have to read. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../../edge/access/admission.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { type AppContext, startNodes, type TestCluster } from "./nodes.ts";

onVirtualTime();

/** Two nodes, of which the first gets these streams when it asks the second. */
async function passing(
  stream: () => ReadableStream<Uint8Array>,
  context: Partial<AppContext>,
): Promise<TestCluster> {
  const headers = { "content-type": "application/x-ndjson" };
  return await startNodes({ nodes: [{ name: "n1" }, { name: "n2", http: "http://n2" }] }, () => ({
    sendToNode: () => Promise.resolve(new Response(stream(), { headers })),
    ...context,
  }));
}

test("forwarded streams count as open streams until they end or their clients disconnect", async () => {
  const admission = new Admission(runtime.clock, { watchesMax: 2 });
  const sources: ReadableStreamDefaultController<Uint8Array>[] = [];
  let cancelled = 0;
  const stream = (): ReadableStream<Uint8Array> =>
    new ReadableStream({
      start: (controller) => void sources.push(controller),
      cancel: () => void cancelled++,
    });
  await using cluster = await passing(stream, { admission });
  const watch = (): Promise<Response> => cluster.nodes[0]!.request("/v1/watch?node=n2");
  const first = await watch();
  const second = await watch();
  expect(admission.stats()).toMatchObject({ requests: 0, streams: 2 });

  const refused = await watch();
  expect([refused.status, (await refused.json()).code, cancelled]).toEqual([429, "overloaded", 1]);

  sources[0]!.enqueue(new TextEncoder().encode("one\n"));
  sources[0]!.close();
  expect([await first.text(), admission.stats().streams]).toEqual(["one\n", 1]);
  await second.body!.cancel();
  expect([cancelled, admission.stats()]).toEqual([2, expect.objectContaining({ requests: 0, streams: 0 })]);
});

test("a client that leaves ends the stream at the other node", async () => {
  const admission = new Admission(runtime.clock);
  let cancelled = false;
  const stream = (): ReadableStream<Uint8Array> =>
    new ReadableStream({ cancel: () => void (cancelled = true) });
  await using cluster = await passing(stream, { admission });
  const client = new AbortController();
  await cluster.nodes[0]!.request("/v1/watch?node=n2", { signal: client.signal });
  client.abort();
  expect([cancelled, admission.stats().streams]).toEqual([true, 0]);
});

test("a client that reads nothing is cut off", async () => {
  const admission = new Admission(runtime.clock);
  const cut: string[] = [];
  let cancelled = false;
  const stream = (): ReadableStream<Uint8Array> =>
    new ReadableStream({
      pull: (controller) => controller.enqueue(new Uint8Array(16 << 10)),
      cancel: () => void (cancelled = true),
    });
  await using cluster = await passing(stream, {
    admission,
    limits: { stallMs: 50 },
    onCut: (path) => cut.push(path),
  });
  const answer = await cluster.nodes[0]!.request("/v1/watch?node=n2");
  await until("the stream is cancelled", () => cancelled);
  expect([cut, admission.stats().streams]).toEqual([["/v1/watch"], 0]);
  await expect(answer.text()).rejects.toThrow("its client has read nothing");
});
