/**
 * What a browser's EventSource receives where other clients get a status: any status but 200 would close it
 * permanently.
 */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import { Admission } from "../../../../edge/access/admission.ts";
import { startNodes } from "./nodes.ts";

const curl = { accept: "text/event-stream" };
/** As Chromium and Firefox send it. */
const browser = { accept: "text/event-stream", "cache-control": "no-cache", pragma: "no-cache" };

async function fieldsOf(response: Response): Promise<Record<string, string>> {
  expect([response.status, response.headers.get("content-type")]).toEqual([200, "text/event-stream"]);
  const text = await response.text();
  expect(text.endsWith("\n\n")).toBe(true);
  return Object.fromEntries(
    text.trimEnd().split("\n").map((
      line,
    ) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 2)]),
  );
}

test("overload is an event for a browser, which reconnects, and 429 for other clients", async () => {
  const admission = new Admission(runtime.clock, { watchesMax: 0, requestsMax: 1 });
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ admission }));
  const { request } = cluster.nodes[0]!;
  const ask = (headers: Record<string, string>): Promise<Response> =>
    request("/v1/watch?prefix=", { headers });
  // No room for streams, which the route finds out; then none for any requests, which are turned
  // away before there is a route.
  for (const full of [false, true]) {
    const held = full ? admission.enter(0) : null;
    const { event, retry, data, id } = await fieldsOf(await ask(browser));
    expect([event, retry, id, JSON.parse(data!).code]).toEqual(["problem", "1000", undefined, "overloaded"]);
    expect((await ask(curl)).status).toBe(429);
    expect((await ask({ ...browser, accept: "application/x-ndjson" })).status).toBe(429);
    held?.leave();
  }
  expect(admission.stats()).toMatchObject({ requests: 0, streams: 0 });
});

test("a node that cannot serve now tells a browser when to retry; an invalid request still gets a status", async () => {
  let code: "closed" | "unauthenticated" | "bad-request" = "closed";
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({
    policy: {
      allows() {
        throw new CarillonError(code, "Cannot do this", { retryAfterMs: 250 });
      },
    },
  }));
  const ask = (headers: Record<string, string>): Promise<Response> =>
    cluster.nodes[0]!.request("/v1/deliveries?groups=main", { headers });
  expect(await fieldsOf(await ask(browser))).toMatchObject({ event: "problem", retry: "250" });
  expect((await ask(curl)).status).toBe(503);
  for ([code] of [["unauthenticated"], ["bad-request"]] as const) {
    expect((await ask(browser)).status).toBeGreaterThanOrEqual(400);
  }
});

test("a browser whose offset has been trimmed resumes at the oldest record", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { request, services } = cluster.nodes[0]!;
  await services.log("l").create();
  await services.log("l").appendAll(["a", "b", "c", "d"]);
  await services.log("l").trim(3);
  const follow = (headers: Record<string, string>): Promise<Response> =>
    request("/v1/logs/l/records?limit=1", { headers });
  const { event, id, data } = await fieldsOf(await follow({ ...browser, "last-event-id": "0" }));
  expect([event, id, JSON.parse(data!).code]).toEqual(["problem", "2", "trimmed"]);
  expect(await (await follow({ ...browser, "last-event-id": id! })).text()).toContain('"text":"d"');
  expect((await follow({ ...curl, "last-event-id": "0" })).status).toBe(410);
});

test("a browser that reconnects among the existing entries is told to discard them", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { request, services } = cluster.nodes[0]!;
  await services.txn().put("a", "").put("b", "").commit();
  const first = async (headers: Record<string, string>, query = ""): Promise<Record<string, string>> =>
    await fieldsOf(await request(`/v1/watch?prefix=&limit=1${query}`, { headers }));
  const loading = (await first(browser)).id!;
  await services.kv.delete("a");
  const { event, id, data } = await first({ ...browser, "last-event-id": loading });
  expect([event, id, JSON.parse(data!).code]).toEqual(["problem", "", "compacted"]);
  // A page that opens a new EventSource with its last id begins again, as it does without one.
  expect(JSON.parse((await first(browser, `&after=${loading}`)).data!).key).toBe("b");
  // The client library would take an id for a position to resume from.
  expect((await first(curl)).id).toBeUndefined();
});
