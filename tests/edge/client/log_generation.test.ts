/** A reader that resumes at an offset gets an error if the log was deleted and recreated in between. */
import { expect, test } from "bun:test";
import { EventParser } from "../../../edge/client/sse.ts";
import { open } from "../../../edge/open.ts";
import { serve, type Served } from "../../backup/served.ts";
import { failure } from "../../harness/failure.ts";
import { servicesCluster } from "../../harness/services_cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const deleted = { code: "not-found", message: 'Cannot continue with log "l": it has been deleted' };
const eventSource = { accept: "text/event-stream", "cache-control": "no-cache" };

async function fill({ services }: Served, word: string, count: number): Promise<void> {
  const log = services.log("l");
  await log.delete();
  await log.create();
  for (let done = 0; done < count; done += 1_000) {
    await log.appendAll(
      Array.from({ length: Math.min(1_000, count - done) }, (_, n) => `${word}${done + n}`),
    );
  }
}

/** The first stream ends after two records, and the log is replaced before the client is back. */
function replaceAtReconnect(served: Served, count: number): void {
  let streams = 0;
  served.intercept = async (request, pass) => {
    if (!request.url.includes("/records")) return await pass();
    if (++streams === 1) return await pass(new Request(`${request.url}&limit=2`, request));
    if (streams === 2) await fill(served, "new", count);
    return await pass();
  };
}

test.each([[0, 5], ["tail-2", 5], [0, 1]] as const)(
  "a tail from %s that reconnects to a new log of %i records fails",
  async (from, count) => {
    await using served = await serve();
    await fill(served, "old", 2);
    replaceAtReconnect(served, count);
    await using client = await open(served.url);
    const tail = client.log("l").tail({ from })[Symbol.asyncIterator]();
    for (const text of ["old0", "old1"]) expect((await tail.next()).value.text()).toBe(text);
    expect(await failure(tail.next())).toMatchObject(deleted);
  },
);

test("so does log tail", async () => {
  await using served = await serve();
  await fill(served, "old", 2);
  replaceAtReconnect(served, 5);
  const { code, stdout, stderr } = await served.carillon(["log", "tail", "l", "--count", "3"]);
  expect([code, stdout, stderr]).toEqual([3, "old0\nold1\n", expect.stringContaining(deleted.message)]);
}, 30_000);

test("log read does not join pages of two logs", async () => {
  await using served = await serve();
  await fill(served, "old", 1_001);
  served.intercept = async (request, pass) => {
    if (request.url.includes("from=1000")) await fill(served, "new", 1_001);
    return await pass();
  };
  const { code, stdout } = await served.carillon(["log", "read", "l"]);
  expect([code, stdout.includes("new")]).toEqual([3, false]);
}, 30_000);

test("nor does a stream up to the tail", async () => {
  await using served = await serve();
  await fill(served, "old", 501);
  const { services } = served;
  const log = services.log("l");
  const prototype = Object.getPrototypeOf(log) as typeof log;
  const { read } = prototype;
  prototype.read = async function (options) {
    if (options?.from === 500) await fill(served, "new", 501);
    return await read.call(this, options);
  };
  try {
    const response = await fetch(`${served.url}/v1/logs/l/records`, {
      headers: { accept: "application/x-ndjson" },
    });
    expect(JSON.parse((await response.text()).trim().split("\n").at(-1)!)).toMatchObject({
      code: "not-found",
    });
  } finally {
    prototype.read = read;
  }
});

test("an EventSource resumes in its own log only, and ids of events stay offsets", async () => {
  await using served = await serve();
  await fill(served, "old", 3);
  const listen = async (headers: Record<string, string>) => {
    const response = await fetch(`${served.url}/v1/logs/l/records?from=0&limit=1`, { headers });
    const events = new EventParser().push(await response.bytes()).filter((event) => event !== null);
    return {
      status: response.status,
      ids: events.filter(({ data }) => data !== null).map(({ id }) => id),
      places: events.filter(({ data }) => data === null).map(({ id }) => id.replace(/@[0-9a-f]{20}$/, "")),
    };
  };
  expect(await listen(eventSource)).toEqual({ status: 200, ids: ["0"], places: ["start@0", "0@0"] });
  expect(await listen({ ...eventSource, "last-event-id": "0@0" })).toMatchObject({ ids: ["1"] });
  // Clients of earlier versions add 1 to the last id.
  expect(await listen({ accept: "text/event-stream" })).toEqual({ status: 200, ids: ["0"], places: [] });
  await fill(served, "new", 3);
  for (const id of ["start@0", "0@0", "7@0"]) {
    expect(await listen({ ...eventSource, "last-event-id": id })).toMatchObject({ status: 404 });
  }
  expect(await listen({ ...eventSource, "last-event-id": "0" })).toMatchObject({ places: ["0@1", "1@1"] });
  await served.services.log("l").trim(2);
  expect(await listen({ ...eventSource, "last-event-id": "0@1" })).toMatchObject({ ids: ["1@1"] });
});

test("reads, tails, appends and trims check the generation, embedded and over HTTP", async () => {
  await using served = await serve();
  await using client = await open(served.url);
  for (const log of [served.services.log("l"), client.log("l")]) {
    await fill(served, "old", 2);
    const { generation, next } = await log.read();
    expect((await log.info()).generation).toBe(generation!);
    await fill(served, "new", 2);
    for (
      const call of [
        () => log.read({ from: next, generation }),
        () => log.tail({ from: 0, generation })[Symbol.asyncIterator]().next(),
        () => log.append("x", { expect: next, generation }),
        () => log.trim(next, { generation }),
      ]
    ) expect(await failure(call())).toMatchObject({ ...deleted, outcome: "none" });
    expect(await log.read({ generation: generation! + 1 })).toMatchObject({ next: 2, records: [{}, {}] });
    expect(await failure(log.read({ generation: -1 }))).toMatchObject({ code: "bad-request" });
  }
  expect((await fetch(`${served.url}/v1/logs/l/records?from=0&generation=0`)).status).toBe(404);
});

test("a node that lags waits for the generation that it is asked for", async () => {
  const { services: [a, b], orderers } = servicesCluster();
  await b!.log("l").create();
  orderers[1]!.pause();
  await a!.log("l").delete();
  const { generation } = await a!.log("l").create();
  const page = b!.log("l").read({ generation, consistency: "local" });
  orderers[1]!.resume();
  expect(await page).toMatchObject({ generation: 1 });
});
