/** Admission control: which requests are admitted, how the others are refused, and which routes are exempt. */
import { describe, expect, test } from "bun:test";
import { Admission, type AdmissionLimits } from "../../../../edge/access/admission.ts";
import { runtime } from "#runtime";
import { slow } from "../../../harness/slow.ts";
import { startNodes, type TestCluster, type TestNode } from "./nodes.ts";
import type { ClusterOptions } from "../../../harness/cluster.ts";
import { elapse, until } from "../../../harness/until.ts";

const utf8 = new TextEncoder();

/**
 * Neither evicts nor times out a body that is arriving (slow_bodies.test.ts covers both). Otherwise an upload would hold
 * its slot for only half a second, which a busy machine exceeds.
 */
class WithoutEviction extends Admission {
  override receive(): void {}
}

async function withAdmission(
  limits: Partial<AdmissionLimits>,
  options: ClusterOptions = {},
): Promise<{ cluster: TestCluster; node: TestNode; admission: Admission }> {
  const admission = new WithoutEviction(runtime.clock, limits);
  const cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ admission, limits: { heartbeatMs: 20 } }),
    options,
  );
  return { cluster, node: cluster.nodes[0]!, admission };
}

/** A PUT whose body is sent on demand. */
class Upload {
  readonly response: Promise<Response>;
  #controller!: ReadableStreamDefaultController<Uint8Array>;
  cancelled = false;

  constructor(node: TestNode, key: string, headers: Record<string, string> = {}) {
    const body = new ReadableStream<Uint8Array>({
      start: (controller) => void (this.#controller = controller),
      cancel: () => void (this.cancelled = true),
    });
    this.response = node.request(
      `/v1/kv/${key}`,
      { method: "PUT", body, headers, duplex: "half" } as RequestInit,
    );
  }

  send(bytes: number): void {
    this.#controller.enqueue(new Uint8Array(bytes).fill(97));
  }

  async end(): Promise<number> {
    this.#controller.close();
    return (await this.response).status;
  }
}

describe("a full house", () => {
  test("refuses the newest request before its body is read, and admits it once a slot is free", async () => {
    const { cluster, node, admission } = await withAdmission({ requestsMax: 2 });
    await using _ = cluster;
    const first = new Upload(node, "first");
    const second = new Upload(node, "second");
    await until("requests = 2", () => admission.stats().requests === 2);
    let asked = false;
    const body = new ReadableStream<Uint8Array>({
      pull(controller) {
        asked = true;
        controller.enqueue(utf8.encode("x"));
        controller.close();
      },
    }, { highWaterMark: 0 });
    const refused = await node.request(
      "/v1/kv/third",
      { method: "PUT", body, duplex: "half" } as RequestInit,
    );
    expect([refused.status, refused.headers.get("retry-after"), asked]).toEqual([429, "1", false]);
    expect(await refused.json()).toMatchObject({
      code: "overloaded",
      detail: "Cannot accept this request now: this node has reached its limit of concurrent requests",
      outcome: "none",
      retryable: true,
      retryAfterMs: 1_000,
    });
    for (const path of ["/v1/kv/first", "/v1/kv?prefix=", "/v1/logs", "/v1/deliveries?groups=main"]) {
      expect([path, (await node.request(path)).status]).toEqual([path, 429]);
    }
    expect([await first.end(), await second.end()]).toEqual([201, 201]);
    expect((await node.request("/v1/kv/third", { method: "PUT", body: "x" })).status).toBe(201);
    expect(admission.stats()).toEqual({ requests: 0, room: 2, bytes: 0, streams: 0, watches: 0, refused: 5 });
  });

  test("responds before the body has been sent, also to many concurrent requests", async () => {
    const { cluster, node, admission } = await withAdmission({ requestsMax: 1 }, { simulation: false });
    await using _ = cluster;
    const server = await runtime.serveHttp({ host: "127.0.0.1", port: 0 }, node.app.fetch);
    const inside = new Upload(node, "inside", { "carillon-timeout": "60s" });
    await until("requests = 1", () => admission.stats().requests === 1);
    const asked = Array.from({ length: 100 }, (_, index) => {
      const answer = Promise.withResolvers<string>();
      let text = "";
      const opened = Bun.connect({
        hostname: server.host,
        port: server.port,
        socket: {
          open: (socket) =>
            void socket.write(
              `PUT /v1/kv/${index} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 1000000\r\n\r\n`,
            ),
          data(_socket, bytes) {
            text += new TextDecoder().decode(bytes);
            if (text.includes('"code"')) answer.resolve(text);
          },
          close: () => answer.reject(new Error(`Closed after ${JSON.stringify(text)}`)),
        },
      });
      return answer.promise.finally(async () => (await opened).end());
    });
    for (const text of await Promise.all(asked)) {
      expect(text.split("\r\n")[0]).toBe("HTTP/1.1 429 Too Many Requests");
      expect(text).toMatch(/^retry-after: 1\r$/im);
    }
    expect(admission.stats()).toMatchObject({ requests: 1, bytes: 0, refused: 100 });
    expect(await inside.end()).toBe(201);
    await server.close();
  });

  test("still serves the monitoring routes", async () => {
    const { cluster, node, admission } = await withAdmission({ requestsMax: 0 });
    await using _ = cluster;
    expect((await node.request("/v1/kv/x")).status).toBe(429);
    for (const path of ["/", "/docs", "/livez", "/readyz", "/metrics", "/version", "/problems/overloaded"]) {
      expect([path, (await node.request(path)).status]).toEqual([path, 200]);
    }
    for (const path of ["/v1/cluster", "/v1/nodes", "/v1/groups", "/v1/links", "/v1/events"]) {
      expect([path, (await node.request(path)).status]).toEqual([path, 200]);
    }
    expect((await node.request("/nothing")).status).toBe(404);
    const head = await node.request("/v1/kv/x", { method: "HEAD" });
    expect([head.status, await head.text(), head.headers.get("carillon-served-by")]).toEqual([429, "", "n1"]);
    expect(head.headers.get("carillon-position")).toMatch(/^[0-9a-f]{20}$/);
    expect(admission.stats().refused).toBe(2);
    expect(await (await node.request("/metrics")).text()).toContain("\ncarillon_admission_refused_total 2\n");
  });

  test("reports a recent position", async () => {
    const { cluster, node, admission } = await withAdmission({ requestsMax: 1 });
    await using _ = cluster;
    const refusedAt = async () => (await node.request("/v1/kv/x")).headers.get("carillon-position")!;
    const first = new Upload(node, "first");
    await until("requests = 1", () => admission.stats().requests === 1);
    const before = await refusedAt();
    expect(await first.end()).toBe(201);
    const written = (await first.response).headers.get("carillon-position")!;
    expect(before < written).toBe(true);
    const second = new Upload(node, "second");
    await until("requests = 1", () => admission.stats().requests === 1);
    await until("a refusal with a newer position", async () => await refusedAt() >= written);
    expect(await second.end()).toBe(201);
  });

  test("is full of bytes too: of those announced, and of those that only come", async () => {
    const { cluster, node, admission } = await withAdmission({ requestBytesMax: 1_000 });
    await using _ = cluster;
    const announced = new Upload(node, "announced", { "content-length": "600" });
    await until("bytes = 600", () => admission.stats().bytes === 600);
    const more = await node.request("/v1/kv/more", {
      method: "PUT",
      body: "x".repeat(401),
      headers: { "content-length": "401" },
    });
    expect([more.status, (await more.json()).detail]).toEqual([
      429,
      "Cannot accept this request now: this node holds 600 bytes of other requests",
    ]);
    const growing = new Upload(node, "growing");
    growing.send(300);
    await until("bytes = 900", () => admission.stats().bytes === 900);
    growing.send(101);
    const refused = await growing.response;
    expect([refused.status, (await refused.json()).outcome]).toEqual([429, "none"]);
    await until("the bytes are counted", () => growing.cancelled);
    expect(admission.stats()).toMatchObject({ requests: 1, bytes: 600 });
    announced.send(600);
    expect(await announced.end()).toBe(201);
    expect((await node.request("/v1/kv/growing")).status).toBe(404);
    expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
  });

  test("what claims more than any body may have is refused for that, whatever else is under way", async () => {
    const { cluster, node } = await withAdmission({ requestBytesMax: 4 << 20 });
    await using _ = cluster;
    const huge = await node.request("/v1/kv/huge", {
      method: "PUT",
      body: "x",
      headers: { "content-length": String(2 ** 40) },
    });
    expect(huge.status).toBe(413);
  });
});

test("a node that is always late keeps room for the requests that it processes in a second", () => {
  let nowMs = 0;
  const admission = new Admission({ ...runtime.clock, mono: () => nowMs });
  const roomAt = (perSecond: number): number => {
    for (let poll = 0; poll < 100; poll++) {
      for (let request = 0; request < perSecond / 10; request++) admission.enter(0).leave();
      nowMs += 100;
      admission.adapt(200);
    }
    return admission.room;
  };
  expect(roomAt(3_000)).toBe(2_048);
  expect(roomAt(1_000)).toBeWithin(700, 1_100);
  expect(roomAt(50)).toBe(128);
});

test("a node whose event loop runs late takes on less at a time, and more again once it keeps up", () => {
  const admission = new Admission(runtime.clock, { requestsMax: 1_000, requestsMin: 100 });
  const room = (): number => admission.stats().room;
  admission.adapt(10);
  expect(room()).toBe(1_000);
  admission.adapt(80);
  expect(room()).toBe(750);
  for (let look = 0; look < 20; look++) admission.adapt(500);
  expect(room()).toBe(100);
  const inside = Array.from({ length: 100 }, () => admission.enter(0));
  expect(admission.full).toBe(true);
  admission.adapt(0);
  expect([room(), admission.full]).toEqual([164, false]);
  for (let look = 0; look < 20; look++) admission.adapt(0);
  expect(room()).toBe(1_000);
  // Admitted requests are never evicted.
  for (let look = 0; look < 20; look++) admission.adapt(500);
  expect(admission.stats()).toMatchObject({ requests: 100, room: 100 });
  for (const admitted of inside) admitted.leave();
  expect(admission.stats().requests).toBe(0);
});

describe("a stream or long poll", () => {
  test("takes no request slot, and has a separate limit", async () => {
    const { cluster, node, admission } = await withAdmission({ requestsMax: 1, streamsMax: 2 });
    await using _ = cluster;
    const leave = new AbortController();
    const watching = await node.request("/v1/deliveries?groups=main", { signal: leave.signal });
    const polling = node.request("/v1/kv/soon?wait=30s");
    await until("streams = 2", () => admission.stats().streams === 2);
    expect(admission.stats().requests).toBe(0);
    const third = await node.request("/v1/deliveries?groups=main");
    expect([third.status, (await third.json()).detail]).toEqual([
      429,
      "Cannot accept this request now: this node has 2 streams and long polls open",
    ]);
    expect((await node.request("/v1/kv/soon", { method: "PUT", body: "x" })).status).toBe(201);
    expect((await polling).status).toBe(200);
    expect(admission.stats().streams).toBe(1);
    leave.abort();
    await watching.text();
    await until("streams = 0", () => admission.stats().streams === 0);
    expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
  });

  test("a stream that ends, or never begins, releases its slot", async () => {
    const { cluster, node, admission } = await withAdmission({});
    await using _ = cluster;
    await node.request("/v1/kv/a", { method: "PUT", body: "x" });
    expect(
      await node.request("/v1/kv?prefix=", { headers: { accept: "application/x-ndjson" } }).then((answer) =>
        answer.text()
      ),
    ).toContain(
      '"a"',
    );
    expect((await node.request("/v1/watch", { method: "HEAD" })).status).toBe(200);
    expect((await node.request("/v1/deliveries?groups=nowhere")).status).toBe(404);
    expect((await node.request("/v1/logs/none/records", { headers: { accept: "text/event-stream" } })).status)
      .toBe(404);
    expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0, streams: 0 });
  });
});

describe("a deadline", () => {
  test("counts from the arrival: a write whose body came too late is not begun", async () => {
    const { cluster, node } = await withAdmission({});
    await using _ = cluster;
    const late = new Upload(node, "late", { "carillon-timeout": "30ms" });
    late.send(10);
    await elapse(60, "the timeout has to expire");
    await late.end();
    const answer = await late.response;
    expect([answer.status, await answer.json()]).toMatchObject([504, {
      code: "timeout",
      outcome: "none",
      retryable: true,
      detail: "Cannot begin this request: its timeout of 30 ms has expired",
    }]);
    expect((await node.request("/v1/kv/late")).status).toBe(404);
  });
});

slow.test("a body that evicts itself releases all its bytes", async () => {
  const admission = new Admission(runtime.clock, { requestBytesMax: 100 });
  const admitted = admission.enter(0);
  const body = admitted.body(new Promise<never>(() => {}));
  admitted.hold(60);
  // From now on it counts as slow: it is the one that is ended for the sake of its own next bytes.
  await elapse(1_100, "a body counts as slow only after a while");
  expect(() => admitted.hold(60)).toThrow("its request has ended");
  await expect(body).rejects.toMatchObject({ code: "overloaded" });
  expect(admission.stats()).toMatchObject({ bytes: 0, requests: 0 });
});
