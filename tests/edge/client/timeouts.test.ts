/** How a client handles nodes that respond late, or never. */
import { expect, test } from "bun:test";
import { type Carillon, open } from "../../../mod.ts";
import { failure } from "../../harness/failure.ts";
import { type Server, silence, startServer } from "../../harness/server.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

/** Responds to health probes, and counts the other requests. */
async function standIn(respond: () => Response | Promise<Response>): Promise<Server & { requests: number }> {
  const server = await startServer(({ url }) => {
    if (/\/(livez|readyz)$/.test(url)) return new Response();
    counting.requests++;
    return respond();
  });
  const counting = { ...server, requests: 0 };
  return counting;
}

function problem(fields: object): Response {
  const headers = { "content-type": "application/problem+json" };
  return new Response(JSON.stringify({ status: 504, outcome: "none", ...fields }), { status: 504, headers });
}

const position = "0".repeat(19) + "1";

test("a request without a response times out: a read has no effect, a write may have", async () => {
  await using silent = await standIn(silence);
  await using client = await open(silent.url);
  // The message names the duration that the timer was set to.
  const timeout = { code: "timeout", message: expect.stringContaining("no response in 50 ms") };
  await expect(client.kv.get("k", { timeoutMs: 50 })).rejects.toMatchObject({ ...timeout, outcome: "none" });
  await expect(client.kv.put("k", "v", { timeoutMs: 50 })).rejects.toMatchObject({
    ...timeout,
    message: expect.stringContaining(
      "no response in 50 ms; the write may have been applied, or may still be",
    ),
    outcome: "unknown",
  });
});

test("a node's own timeout error is reported, even if it arrives slightly late", async () => {
  await using node = await standIn(async () => {
    // A node's time-outs may come a sixteenth of their time late.
    await elapse(5_000 * 17 / 16, "a late timeout of the node");
    return problem({ code: "timeout", detail: "Cannot put: no quorum" });
  });
  await using client = await open(node.url);
  const { code, outcome } = await failure(client.kv.put("k", "v", { timeoutMs: 5_000 }));
  expect([code, outcome]).toEqual(["timeout", "none"]);
});

test("a node that has frozen in the middle of a stream is left for the next one", async () => {
  const freezingAfter = (offset: number) => (): Response => {
    const event =
      `event: record\nid: ${offset}\ndata: {"offset":${offset},"position":"${position}","type":"","text":"r${offset}"}\n\n`;
    const body = new ReadableStream({ start: (stream) => stream.enqueue(new TextEncoder().encode(event)) });
    return new Response(body, { headers: { "content-type": "text/event-stream", "carillon-position": "0" } });
  };
  await using frozen = await standIn(freezingAfter(0));
  await using other = await standIn(freezingAfter(1));
  await using client = await open([frozen.url, other.url], { quietMs: 1_000 });
  const seen: number[] = [];
  for await (const record of client.log("audit").tail({ from: 0 })) {
    seen.push(record.offset);
    if (seen.length === 2) break;
  }
  expect([seen, frozen.requests, other.requests]).toEqual([[0, 1], 1, 1]);
});

test("an unresponsive node is not tried first again", async () => {
  const headers = { etag: `"${position}"`, "carillon-position": position };
  await using silent = await standIn(silence);
  await using other = await standIn(() => new Response(null, { status: 201, headers }));
  await using client = await open([silent.url, other.url]);
  const { code, outcome } = await failure(client.kv.put("k", "v", { timeoutMs: 1_000 }));
  expect([code, outcome]).toEqual(["timeout", "unknown"]);
  expect((await client.kv.put("k", "v")).ok).toBeTrue();
});

test("a node that hangs costs a part of the time, once: the next is asked, and asked first from then on", async () => {
  // Like a stopped process: the kernel accepts the connection and the data, but there is no response.
  let taken = 0;
  await using hangs = await startServer(() => (taken++, silence()));
  await using node = await open({ durability: "memory", http: { host: "127.0.0.1", port: 0 } });
  const calls: readonly ((client: Carillon) => Promise<unknown>)[] = [
    (client) => client.kv.get("k", { timeoutMs: 2_000 }),
    (client) => client.kv.put("k", "v", { timeoutMs: 2_000 }),
    (client) => client.kv.put("k", "v", { timeoutMs: 2_000, idempotencyKey: "once" }),
  ];
  for (const call of calls) {
    taken = 0;
    await using client = await open([hangs.url, node.url!]);
    await call(client);
    // A probe, the request and a ping, or only the probe before a write that cannot fail over.
    const requests = call === calls[1] ? 1 : 3;
    expect(taken).toBe(requests);
    for (const again of calls) await again(client);
    expect(taken).toBe(requests);
  }
});

test("a live node's error is reported, not that the next node is unreachable", async () => {
  await using behind = await standIn(() =>
    problem({ code: "behind", detail: "Cannot get: behind", retryable: true })
  );
  await using client = await open([behind.url, "http://127.0.0.1:9"]);
  for (let call = 0; call < 2; call++) {
    const { code, outcome } = await failure(client.kv.get("k"));
    expect([code, outcome]).toEqual(["behind", "none"]);
  }
});

test.each(["response", "body"])("calls end although the program's own code hangs in a %s", async (where) => {
  const never = (): Promise<never> => new Promise(() => {});
  const chunks = () => ({ [Symbol.asyncIterator]: () => ({ next: never }) });
  const answer = {
    status: 200,
    header: () => position,
    bytes: never,
    chunks,
    discard: () => Promise.resolve(),
  };
  await using node = await standIn(silence);
  await using client = await open(node.url, {
    send: where === "body" ? () => Promise.resolve(answer) : never,
  });
  const stop = new AbortController();
  const { signal } = stop;
  const upload = new Request(`${node.url}/v1/kv/k`, { method: "PUT", body: new ReadableStream(), signal });
  const ends = [
    client.kv.put("k", "v", { timeoutMs: 50 }),
    client.kv.get("k", { signal }),
    Array.fromAsync(client.log("jobs").tail({ from: 0, signal })),
  ].map((call) => failure(call).then(({ code, outcome }) => `${code} ${outcome}`));
  const uploading = Promise.resolve(client.fetch(upload)).then(
    (response) => response.json(),
    (error) => error,
  );
  await elapse(1_000, "the calls hang");
  stop.abort();
  expect(await Promise.all(ends)).toEqual(["timeout unknown", "cancelled none", "cancelled none"]);
  expect(await uploading).toMatchObject({ code: "cancelled", outcome: "none" });
});
