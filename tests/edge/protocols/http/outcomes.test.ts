/**
 * An error with the outcome `none` has had no effect. Every writing route and call is made to fail at each of its steps in
 * turn, and the replicated state is compared.
 */
import { afterEach, expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError } from "../../../../core/errors.ts";
import { connect } from "../../../../edge/client.ts";
import { Host } from "../../../../edge/node/host/host.ts";
import { LargeResponses } from "../../../../edge/protocols/http/large_responses.ts";
import { problemReply } from "../../../../edge/protocols/http/reply.ts";
import { sendBy } from "../../../../edge/requests/send.ts";
import type { Carillon } from "../../../../services/api.ts";
import { Requests } from "../../../../services/replica/requests.ts";
import type { Services } from "../../../../services/services.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { unbatched } from "./batches.ts";
import { type AppContext, startNodes, type TestCluster, type TestNode } from "./nodes.ts";
import { type Additions, requestFor, writes } from "./requests.ts";

onVirtualTime();

const refusal = (): CarillonError =>
  new CarillonError("overloaded", "Cannot go on: injected; nothing was written", { retryable: true });

const spies: { mockRestore(): void }[] = [];
afterEach(() => spies.splice(0).forEach((spy) => spy.mockRestore()));

interface Scene extends TestCluster {
  readonly node: TestNode;
  /** Leased to the consumer "mailer" of the log "audit". */
  readonly jobs: readonly string[];
}

async function scene(context: Partial<AppContext> = {}): Promise<Scene> {
  const cluster = await startNodes({
    nodes: [{ name: "n1", link: "n1:4101" }],
    groups: [{ name: "main", keys: [{ to: "m" }] }, { name: "rest", keys: [{ from: "m" }] }],
  }, () => context);
  const node = cluster.nodes[0]!;
  const { services } = node;
  // Without an old value, a purge would change nothing that `stateOf` shows.
  await services.kv.put("user/ada", "old");
  for (const key of ["a", "user/ada"]) await services.kv.put(key, "hello", { ttlMs: 600_000 });
  await services.log("old").create();
  await services.log("audit").create();
  await services.log("audit").appendAll(["one", "two", "three"]);
  const { jobs } = await services.log("audit").consumer("mailer").take({ limit: 2, leaseMs: 600_000 });
  return Object.assign(cluster, { node, jobs: jobs.map(({ id }) => id) });
}

/** All replicated data, with the description of the cluster, and the start of each history, which a purge advances. */
async function stateOf(services: Services): Promise<unknown> {
  const { entries } = await services.cluster!.scan();
  const allKeys = { from: "", to: null };
  const retained = [...services.histories().values()].map((history) => history.retainedAfter(allKeys));
  return [services.digest(), retained, entries.map(({ key, version }) => [key, version])];
}

/**
 * Runs `act` on a new node for each step at which it waits for something, and lets that step fail. `act` resolves to the
 * outcome of its error, or to null if there is none. Returns how often an error came after a change.
 */
async function failEachStep(name: string, act: (scene: Scene) => Promise<string | null>): Promise<number> {
  let late = 0;
  for (let failing = 0;; failing++) {
    await using made = await scene();
    const { services } = made.node;
    const before = await stateOf(services);
    let step = 0;
    const { ask } = Requests.prototype;
    spies.push(
      spyOn(Requests.prototype, "ask").mockImplementation(
        function (this: Requests, ...args: unknown[]) {
          return step++ === failing ? Promise.reject(refusal()) : Reflect.apply(ask, this, args);
        } as typeof ask,
      ),
    );
    // Changes of the cluster look at the core before and after their command.
    const look = Host.prototype.view;
    spies.push(
      spyOn(Host.prototype, "view").mockImplementation(function (this: Host) {
        if (/control\.ts/.test(new Error().stack!) && step++ === failing) throw refusal();
        return look.call(this);
      }),
    );
    const outcome = await act(made);
    spies.splice(0).forEach((spy) => spy.mockRestore());
    const hasChanged = !Bun.deepEquals(await stateOf(services), before);
    if (outcome === "none") expect(`${name}, step ${failing}: ${hasChanged}`).toEndWith("false");
    else if (outcome !== null && hasChanged) late++;
    if (step <= failing) return late;
    // A call that has not begun must report the outcome "none".
    if (failing === 0 && !hasChanged) expect(`${name}: ${outcome}`).toEndWith("none");
  }
}

/** Requests that take several commands. */
const longer: Readonly<Record<string, (scene: Scene) => Additions>> = {
  createLog: () => ({ path: { log: "new" }, query: { "max-records": "5", first: "100" } }),
  deleteEntries: () => ({ query: { everything: "1" } }),
  purgeEntries: () => ({ query: { prefix: "user/" } }),
  putEntries: () => ({ body: '{"key":"b","text":"1"}\n{"key":"z","text":"2"}' }),
  settleRecords: ({ jobs }) => ({ body: JSON.stringify({ done: [jobs[0]], fail: [jobs[1]] }) }),
};

slow.test("no writing route reports the outcome none after it has changed something", async () => {
  const late: string[] = [];
  for (const write of writes) {
    const { id } = write.operation;
    const count = await failEachStep(id, async (scene) => {
      // Past the check that responses are described: any error may come at any step here.
      const [path, init] = requestFor(write, longer[id]?.(scene));
      const response = await unbatched(
        path,
        await scene.node.unchecked(new Request(`http://localhost${path}`, init)),
      );
      return response.ok ? null : (await response.json()).outcome;
    });
    if (count > 0) late.push(id);
  }
  expect(late).toEqual(expect.arrayContaining([...Object.keys(longer), "deleteLog", "inviteNode"]));
});

type Library = Pick<Carillon, "kv" | "log" | "txn" | "append" | "multicast">;

const calls: Readonly<Record<string, (carillon: Library, scene: Scene) => Promise<unknown>>> = {
  put: ({ kv }) => kv.put("a", "new", { ttlMs: 1_000, strict: true }),
  add: ({ kv }) => kv.add("jobs/", "new"),
  increment: ({ kv }) => kv.increment("n", 1, { ttlMs: 60_000, strict: true }),
  delete: ({ kv }) => kv.delete("a"),
  deleteRange: ({ kv }) => kv.deleteRange({ everything: true }),
  txn: (carillon) => carillon.txn().sum("n").append("audit", "x").get("user/ada").commit(),
  append: (carillon) => carillon.append(["audit", "old"], ["x"]),
  multicast: (carillon) => carillon.multicast(["main", "rest"], "x"),
  create: (carillon) => carillon.log("new").create({ first: 100 }),
  retain: (carillon) => carillon.log("audit").retain({ records: 9 }),
  trim: (carillon) => carillon.log("old").trim(0),
  deleteLog: (carillon) => carillon.log("audit").delete({ insist: true }),
  settle: (carillon, { jobs }) =>
    carillon.log("audit").consumer("mailer").settle({ done: [jobs[0]!], fail: [jobs[1]!] }),
};

const outcomeOf = (call: Promise<unknown>): Promise<string | null> =>
  call.then(() => null, (error: CarillonError) => error.outcome);

slow.test("no embedded call reports the outcome none after it has changed something", async () => {
  const late: string[] = [];
  for (const [name, call] of Object.entries(calls)) {
    const count = await failEachStep(name, (scene) => outcomeOf(call(scene.node.services, scene)));
    if (count > 0) late.push(name);
  }
  expect(late).toEqual(expect.arrayContaining(["create", "deleteLog", "deleteRange", "settle"]));
});

test("options that are inherited or frozen still count", async () => {
  await using made = await scene();
  const { kv } = made.node.services;
  const aborted = new AbortController();
  aborted.abort();
  await expect(kv.delete("a", aborted)).rejects.toMatchObject({ code: "cancelled", outcome: "none" });
  expect(await kv.delete("a", Object.freeze({ timeoutMs: 5_000 }))).toMatchObject({ existed: true });
});

/** A client with two URLs, whose requests go to `serve`. */
function clientOf(serve: (request: Request) => Response | Promise<Response>): Carillon {
  const send = sendBy(async (url, { method, headers, body }) =>
    await serve(new Request(url, { method, headers, body: body as BodyInit ?? null }))
  );
  return connect(["http://one.test", "http://two.test"], { send });
}

function problem(error: CarillonError): Response {
  const { status, headers = {}, body } = problemReply(error);
  return new Response(body as string, { status, headers });
}

slow.test("a transaction whose response finds no room is applied once, and its result is sent", async () => {
  const responses = new LargeResponses(runtime.clock, 2 << 20);
  await using made = await scene({ responses });
  const { services, request, unchecked } = made.node;
  for (const key of ["b", "c", "d"]) await services.kv.put(key, "x".repeat(1_000_000));
  await using client = clientOf(unchecked);
  const result = await client.txn().sum("hits").get("b").get("c").get("d").commit();
  expect(result.ok && result.results[0]).toEqual({ kind: "number", value: 1 });

  // While such a response is unread, the next transaction is refused before it is ordered.
  const ops = [{ sum: "hits" }, { get: "b" }, { get: "c" }, { get: "d" }];
  const post = (some: readonly object[]): Promise<Response> =>
    unchecked(
      new Request("http://localhost/v1/txn", {
        method: "POST",
        body: new Blob([JSON.stringify({ ops: some })]),
      }),
    );
  const unread = await post(ops);
  expect(await (await post(ops)).json()).toMatchObject({ status: 429, outcome: "none" });
  await unread.body!.cancel();
  expect(await (await request("/v1/kv/hits")).text()).toBe("2");
  // One that only reads is refused like any read, unless no other response is being sent.
  responses.send(new Uint8Array(1 << 20), new Request("http://localhost/"));
  expect(await (await post(ops.slice(1))).json()).toMatchObject({ status: 429, outcome: "none" });
});

test("a success that the client cannot read is not none", async () => {
  const headers = { "carillon-position": "0".repeat(20) };
  await using client = clientOf(() => new Response("{", { status: 200, headers }));
  for (const [name, call] of Object.entries(calls)) {
    const outcome = await outcomeOf(call(client, { jobs: ["0-1-1", "1-1-1"] } as unknown as Scene));
    expect(`${name}: ${outcome}`).toMatch(/unknown$|^delete: null/);
  }
  expect(await outcomeOf(client.log("audit").info())).toBe("none");
});

test("a connection that loses its route after the request was sent leaves the write unknown", async () => {
  let posts = 0;
  await using client = clientOf(({ method }) => {
    if (method === "GET") return new Response("");
    posts++;
    throw Object.assign(new Error("read EHOSTUNREACH"), { code: "EHOSTUNREACH", syscall: "read" });
  });
  expect([await outcomeOf(client.log("audit").append("x")), posts]).toEqual(["unknown", 1]);
});

test("a refusal at the second URL does not undo the doubt about the first", async () => {
  const serve = ({ url }: { url: string }): Response => {
    if (url.startsWith("http://one.test")) throw new Error("socket hang up");
    return problem(new CarillonError("not-found", "Cannot find log"));
  };
  await using client = clientOf(serve);
  expect(await outcomeOf(client.log("audit").append("x", { idempotencyKey: "k" }))).toBe("unknown");
});
