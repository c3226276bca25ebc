/** How a client behaves towards overloaded nodes, and which of several nodes it prefers. */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../core/errors.ts";
import { connect } from "../../../edge/client.ts";
import { Backlog } from "../../../edge/client/backlog.ts";
import { Closing } from "../../../edge/client/closing.ts";
import { Nearest } from "../../../edge/client/nearest.ts";
import { Nodes } from "../../../edge/client/nodes.ts";
import { Throttle } from "../../../edge/client/throttle.ts";
import { problemReply } from "../../../edge/protocols/http/reply.ts";
import { sendBy } from "../../../edge/requests/send.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";

const position = "0".repeat(20);
const headers = { "carillon-position": position, etag: `"${position}"` };
const written = (): Response => new Response(null, { status: 204, headers });

function overloaded(retryAfterMs: number, facts = {}): Response {
  const reply = problemReply(
    new CarillonError("overloaded", "Cannot accept", { retryable: true, retryAfterMs, facts }),
  );
  return new Response(reply.body as string, reply);
}

test("a refused call is retried after Retry-After, if its timeout allows that and no quota refused it", async () => {
  let responses: Response[] = [];
  const sentAt: number[] = [];
  const pass = (): Promise<Response> => (sentAt.push(performance.now()), Promise.resolve(responses.shift()!));
  await using client = connect("http://a", {}, pass);
  await using plain = connect("http://a", { backOff: false }, pass);
  responses = [overloaded(50), written()];
  expect((await client.kv.put("k", "v")).ok).toBeTrue();
  expect(sentAt[1]! - sentAt[0]!).toBeGreaterThan(45);
  const cases = [[client, overloaded(60_000)], [client, overloaded(1, { credential: "x" })], [
    plain,
    overloaded(1),
  ]] as const;
  for (const [{ kv }, response] of cases) {
    responses = [response, written()];
    await expect(kv.put("k", "v")).rejects.toMatchObject({ code: "overloaded", outcome: "none" });
  }
});

test("a client finds the concurrency that a node accepts, and all calls of a burst succeed", async () => {
  let [inFlight, refused] = [0, 0];
  await using client = connect("http://a", { batch: false }, async () => {
    if (inFlight >= 100) return refused++, overloaded(5);
    inFlight++;
    await elapse(1, "the node's work");
    inFlight--;
    return written();
  });
  await Promise.all(Array.from({ length: 3_000 }, () => client.kv.put("k", "v", { timeoutMs: 60_000 })));
  expect(refused).toBeWithin(1, 1_000);
});

test("retries have a budget, which successes refill", () => {
  const throttle = new Throttle(true);
  const retries = (): number =>
    Array.from({ length: 5_000 }).filter(() => throttle.refused(0, performance.now())).length;
  expect(retries()).toBe(1_024);
  for (let call = 0; call < 42; call++) throttle.succeeded(0, false);
  expect(retries()).toBe(10);
});

test("a call that each node refuses once takes one retry from the budget", async () => {
  const refusals = new Map<string, number>();
  const urls = ["http://a", "http://b", "http://c"];
  await using client = connect(urls, { batch: false, nearest: false }, (url) => {
    const { pathname } = new URL(url);
    refusals.set(pathname, (refusals.get(pathname) ?? 0) + 1);
    return Promise.resolve(pathname === "/livez" || refusals.get(pathname)! > 3 ? written() : overloaded(1));
  });
  const results = await Promise.allSettled(
    Array.from({ length: 600 }, (_, at) => client.kv.put(`${at}`, "")),
  );
  expect(results.filter(({ status }) => status === "rejected")).toEqual([]);
});

test("a backlog accepts a burst, but no more than it can send in half the timeout once its rate is known", () => {
  const backlog = new Backlog<number>();
  for (let call = 0; call < 3_000; call++) backlog.push(call, 0);
  expect(backlog.isTooLong(1_000, 900, 0)).toBeFalse();
  for (let call = 0; call < 1_000; call++) expect(backlog.shift()).toBe(call);
  expect([3_900, 4_100].map((timeoutMs) => backlog.isTooLong(timeoutMs, 1_000, 0))).toEqual([true, false]);
});

test("the nearest healthy node is preferred, and the choice is revised", async () => {
  let now = 1_000;
  using _ = spyOn(performance, "now").mockImplementation(() => now);
  const world: Record<string, { ms: number; status: number }> = {
    far: { ms: 90, status: 200 },
    mid: { ms: 40, status: 200 },
    near: { ms: 4, status: 200 },
    nearer: { ms: 1, status: 200 },
  };
  let busy = 0;
  const arrivals: { at: number; respond: () => void }[] = [];
  const send = sendBy((url) =>
    new Promise((resolve) => {
      const { ms, status } = world[new URL(url).host]!;
      arrivals.push({
        at: now + ms + (url.includes("nearer") && busy-- > 0 ? 200 : 0),
        respond: () => resolve(new Response(null, { status, headers })),
      });
    })
  );
  const nodes = new Nodes(runtime, Object.keys(world).map((host) => `http://${host}`));
  const nearest = new Nearest(nodes, send, new Closing());
  const orderAfter = async (ms: number): Promise<string> => {
    now += ms;
    nearest.poll();
    while (arrivals.length > 0) {
      const next = arrivals.sort((a, b) => a.at - b.at).shift()!;
      now = next.at;
      next.respond();
      await new Promise(setImmediate);
    }
    return nodes.from(nodes.current).map(({ url }) => new URL(url).host).join(" ");
  };
  expect(await orderAfter(0)).toBe("far mid near nearer");
  nodes.responded(nodes.current);
  // Three milliseconds do not override the list.
  expect(await orderAfter(0)).toBe("near nearer mid far");
  world["near"]!.status = world["nearer"]!.status = 503;
  expect(await orderAfter(1_000)).toBe("near nearer mid far");
  expect(await orderAfter(30_000)).toBe("mid far near nearer");
  world["nearer"]!.status = 200;
  expect(await orderAfter(30_000)).toBe("nearer mid far near");
  // A busy moment is no reason to leave.
  busy = 3;
  expect(await orderAfter(30_000)).toBe("nearer mid far near");
  nodes.leave(nodes.current);
  expect(await orderAfter(0)).toBe("mid far near nearer");
});

slow.test("a client starts at its first URL and moves to a nearer one; with one URL it measures nothing", async () => {
  const sent: string[] = [];
  const pass = async (url: string): Promise<Response> => {
    sent.push(url);
    if (url === "http://far/readyz") await elapse(200, "a distant node");
    return new Response(null, { headers });
  };
  await using single = connect("http://far", {}, pass);
  for (const key of "ab") await single.kv.get(key);
  await using client = connect(["http://far", "http://near"], {}, pass);
  await client.kv.get("c");
  expect(sent).toEqual([
    "http://far/v1/kv/a",
    "http://far/v1/kv/b",
    "http://far/livez",
    "http://far/v1/kv/c",
  ]);
  await until("it uses the near node", async () => {
    await client.kv.get("d");
    return sent.includes("http://near/v1/kv/d");
  });
});

test("an error about data moves the client only from a node that keeps failing while others serve", async () => {
  let now = 1_000;
  using _ = spyOn(performance, "now").mockImplementation(() => now);
  for (const code of ["no-quorum", "unreachable", "timeout", "overloaded", "draining"] as const) {
    const sent: string[] = [];
    await using client = connect(["http://a", "http://b"], { nearest: false }, (url) => {
      if (!url.endsWith("/livez")) sent.push(new URL(url).host);
      if (url !== "http://a/v1/kv/sin") return Promise.resolve(written());
      const reply = problemReply(new CarillonError(code, "Cannot", { retryable: true }), {
        "carillon-via": "a",
      });
      return Promise.resolve(new Response(reply.body as string, reply));
    });
    for (const key of ["sin", "fra", "sin", "fra", "sin", "sin", "fra"]) {
      await client.kv.get(key);
      sent.push(" ");
      now += 3_000;
    }
    expect(sent.join("")).toBe("ab a ab a ab ab b ");
  }
});

test("refusals for one prefix leave the limit and the retries of another", async () => {
  let sent = 0;
  await using client = connect(
    "http://a",
    { batch: false },
    (url) => Promise.resolve(url.includes("sin") || ++sent === 1 ? overloaded(1) : written()),
  );
  const burst = (key: string): Promise<unknown>[] =>
    Array.from({ length: 200 }, () => client.kv.put(key, "v"));
  await Promise.allSettled(burst("sin/k"));
  const calls = burst("fra/k");
  expect(sent).toBe(200);
  await Promise.all(calls);
});
