/** Calls whose code a page has yet to download. */
import { expect, test } from "bun:test";
import { AsyncLocalStorage } from "node:async_hooks";
import { adminCalls } from "../../../edge/admin/calls.ts";
import { connectWith } from "../../../edge/client/remote.ts";
import * as jobs from "../../../edge/client/jobs.ts";
import * as management from "../../../edge/client/management.ts";
import { LazyPart } from "../../../edge/client/part.ts";
import * as schedules from "../../../edge/client/schedules.ts";
import * as streams from "../../../edge/client/streams.ts";
import type { JobLog, Queue } from "../../../services/api.ts";
import type { Pass } from "../../../edge/requests/send.ts";
import * as locks from "../../../services/kv/lock.ts";
import * as workers from "../../../edge/client/workers.ts";
import * as passing from "../../../edge/client/passing.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { elapse, until } from "../../harness/until.ts";

const user = new AsyncLocalStorage<string>();

/** The test ends each download. The node refuses every request. */
function page() {
  const downloads: PromiseWithResolvers<void>[] = [];
  const sent: string[] = [];
  const part = <M>(module: M) =>
    new LazyPart("this", () => {
      downloads.push(Promise.withResolvers());
      return downloads.at(-1)!.promise.then(() => module);
    });
  const pass: Pass = (url) => {
    sent.push(`${user.getStore()} ${url.split("/v1/")[1]}`);
    const headers = { "content-type": "application/problem+json", "carillon-position": "0".repeat(20) };
    return Promise.resolve(new Response('{"code":"forbidden","outcome":"none"}', { status: 403, headers }));
  };
  const parts = {
    management: part(management),
    locks: part(locks),
    schedules: part(schedules),
    jobs: part(jobs),
    passing: part(passing),
    streams: part(streams),
    workers: part(workers),
  };
  return { client: connectWith(parts, "http://127.0.0.1", { batch: false }, pass), downloads, sent };
}

const calls: Record<string, (client: ReturnType<typeof connectWith>, options: object) => Promise<unknown>> = {
  removeNode: (client, options) => client.admin.removeNode("n1", options),
  backup: (client, options) => client.admin.backup(options)[Symbol.asyncIterator]().next(),
  place: (client, options) => client.place("a/", "eu", options),
  lock: (client, options) => client.kv.lock("a", options),
  schedules: (client, options) => (client.log("a") as JobLog).schedules(options),
  jobs: (client, options) => (client.log("a") as Queue).jobs(options),
  watch: (client, options) => client.kv.watch({}, options)[Symbol.asyncIterator]().next(),
  tail: (client, options) => client.log("a").tail({ from: 0, ...options })[Symbol.asyncIterator]().next(),
  deliveries: (client, options) => client.deliveries(["a"], options)[Symbol.asyncIterator]().next(),
  consume: (client, options) => client.log("a").consume("b", options).next(),
};

for (const [name, call] of Object.entries(calls)) {
  test(`${name} reports a failed download, and the next call repeats it`, async () => {
    const { client, downloads, sent } = page();
    const first = failure(call(client, {}));
    await until("the download begins", () => downloads[0]);
    downloads[0]!.reject(new TypeError("404"));
    expect(await first).toMatchObject({ code: "unreachable", outcome: "none", retryable: true });
    expect(sent).toEqual([]);
    const second = failure(call(client, {}));
    await until("it begins again", () => downloads[1]);
    downloads[1]!.resolve();
    expect((await second).code).toBe("forbidden");
    expect([(await failure(call(client, {}))).code, downloads.length]).toEqual(["forbidden", 2]);
    await client.close();
  });

  test(`${name} ends during a download, and sends nothing later`, async () => {
    const { client, downloads, sent } = page();
    const other = failure(call(client, {}));
    expect(await failure(call(client, { signal: AbortSignal.timeout(1) }))).toMatchObject({
      code: "cancelled",
      outcome: "none",
    });
    await client.close();
    expect(await other).toMatchObject({ code: "closed", outcome: "none" });
    downloads[0]!.resolve();
    await elapse(1, "a late request would be sent");
    expect(sent).toEqual([]);
  });
}

slow.test("a download that stalls times out", async () => {
  await using client = page().client;
  expect(await failure(client.admin.config({ timeoutMs: 1 }))).toMatchObject({
    code: "timeout",
    outcome: "none",
  });
});

test("calls that wait keep their order, arguments and context", async () => {
  const { client, downloads, sent } = page();
  const options = { local: true };
  const locate = (name: string) => user.run(name, () => failure(client.locate(name, options)));
  const all = [locate("a")];
  options.local = false;
  all.push(locate("b"));
  downloads[0]!.resolve();
  for (const name of "cdefg") {
    await null;
    all.push(locate(name));
  }
  await Promise.all(all);
  expect(sent).toEqual([
    "a placement?prefix=a&local=1",
    ...[..."bcdefg"].map((name) => `${name} placement?prefix=${name}`),
  ]);
  await client.close();
});

test("a worker that is stopped during its download takes no job", async () => {
  const { client, downloads, sent } = page();
  const jobs = client.log("a").consume("b");
  const next = jobs.next();
  await jobs.return!();
  const worker = (client.log("a") as JobLog).work("b", () => {});
  await worker.stop();
  downloads[0]!.resolve();
  await worker.stopped;
  expect([(await next).done, sent]).toEqual([true, []]);
  await client.close();
});

test("all methods exist before a download, and data calls need none", async () => {
  const { client, downloads, sent } = page();
  expect(Object.keys(client.admin).sort()).toEqual(Object.keys(adminCalls).sort());
  let value = "first";
  const returned = client.transact(() => value);
  value = "second";
  expect(await returned).toBe("first");
  await Promise.allSettled([client.kv.put("a", { cbor: 1 }), client.log("a").append("b")]);
  expect([downloads.length, sent.length]).toEqual([0, 2]);
  await client.close();
});
