/** The rights that every method of `Service` needs. Stored grants depend on them, so a row never changes. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { JobTxn } from "../../../services/api.ts";
import type { Need } from "../../../edge/access/needs.ts";
import type { Service } from "../../../edge/access/service.ts";
import type { Session } from "../../../edge/access/session.ts";
import { Tokens } from "../../../edge/access/tokens.ts";
import { carillonOperations } from "../../../services/operations/carillon.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../../services/operations/log.ts";
import { tenantOperations } from "../../../services/operations/tenants.ts";
import { startNodes, type TestCluster } from "../protocols/http/nodes.ts";

const version = "0".repeat(20);
const log = (service: Service) => service.log("l");
const consumer = (service: Service) => service.log("l").consumer("c");

/** A row's name begins with the label of its operation. Its needs are in the order in which they are checked. */
const rows: [name: string, call: (service: Service) => unknown, ...needs: string[]][] = [
  ["kv.get", ({ kv }) => kv.get("k"), "read k"],
  ["kv.getMany", ({ kv }) => kv.getMany(["j", "k"]), "read j", "read k"],
  ["kv.read", ({ kv }) => kv.read("k", { consistency: "local" }), "read k"],
  ["kv.put", ({ kv }) => kv.put("k", "v"), "write k"],
  ["kv.insert", ({ kv }) => kv.insert("k", "v"), "write k"],
  ["kv.update", ({ kv }) => kv.update("k", "v"), "write k"],
  ["kv.add", ({ kv }) => kv.add("p/", "v"), "write p/..p0"],
  ["kv.increment", ({ kv }) => kv.increment("n"), "write n"],
  ["kv.renew", ({ kv }) => kv.renew("k", version, 1_000), "write k"],
  ["kv.delete", ({ kv }) => kv.delete("k"), "write k"],
  ["kv.deleteRange", ({ kv }) => kv.deleteRange({ start: "a", end: "b" }), "write a..b"],
  ["kv.deleteRange of everything", ({ kv }) => kv.deleteRange({ everything: true }), "write .."],
  ["kv.purge", ({ kv }) => kv.purge({ prefix: "p/" }), "purge p/..p0"],
  ["kv.revert", ({ kv }) => kv.revert({ prefix: "p/" }, version, { dryRun: true }), "write p/..p0"],
  ["kv.revert of a key", ({ kv }) => kv.revert({ key: "k" }, version), "write k"],
  ["kv.lock", async ({ kv }) => await (await kv.lock("m")).release(), "write m.lock/..m.lock0"],
  ["kv.scan", ({ kv }) => kv.scan({ prefix: "p/" }), "read p/..p0"],
  ["kv.scan without bounds", ({ kv }) => kv.scan(), "read .."],
  ["kv.list", ({ kv }) => kv.list({ start: "p" }), "read p.."],
  ["kv.count", ({ kv }) => kv.count({ end: "p", key: "k" } as object), "read ..p"],
  ["kv.watch", ({ kv }) => kv.watch({ key: "k" }), "read k"],

  ["log.create", (s) => log(s).create(), "manage log l"],
  ["log.retain", (s) => log(s).retain(null), "manage log l"],
  ["log.trim", (s) => log(s).trim(0), "manage log l"],
  ["log.cancel", (s) => log(s).cancel("id"), "append log l"],
  ["log.jobs", (s) => log(s).jobs(), "read log l"],
  ["log.runJob", (s) => log(s).runJob(`0-${"0".repeat(24)}`), "consume log l"],
  ["log.replayJob", (s) => log(s).replayJob(`0-${"0".repeat(24)}`), "consume log l"],
  ["log.cancelJob", (s) => log(s).cancelJob(`0-${"0".repeat(24)}`), "consume log l"],
  ["log.restoreJobs", (s) => log(s).restoreJobs(new Uint8Array(0)), "manage log l", "append log l"],
  ["log.delay", (s) => log(s).delay([]), "manage log l"],
  ["log.schedule", (s) => log(s).schedule("s", { everyMs: 86_400_000 }, "v"), "manage log l", "append log l"],
  ["log.schedules", (s) => log(s).schedules(), "read log l"],
  ["log.unschedule", (s) => log(s).unschedule("s"), "manage log l"],
  ["log.append", (s) => log(s).append("v"), "append log l"],
  ["log.appendAll", (s) => log(s).appendAll(["v"]), "append log l"],
  ["log.info", (s) => log(s).info(), "read log l"],
  ["log.read", (s) => log(s).read(), "read log l"],
  ["log.tail", (s) => log(s).tail(), "read log l"],
  ["log.consumers", (s) => log(s).consumers(), "read log l"],
  ["log.consume", (s) => log(s).consume("c"), "consume log l"],
  [
    "log.consume with failures",
    (s) => log(s).consume("c", { failures: "f" }),
    "consume log l",
    "append log f",
  ],
  ["log.delete", (s) => log(s).delete(), "manage log l"],

  ["consumer.take", (s) => consumer(s).take(), "consume log l"],
  [
    "consumer.take with failures",
    (s) => consumer(s).take({ failures: "f" }),
    "consume log l",
    "append log f",
  ],
  ["consumer.settle", (s) => consumer(s).settle({}), "consume log l"],
  [
    "consumer.settle with failures",
    (s) => consumer(s).settle({ failures: "f" }),
    "consume log l",
    "append log f",
  ],
  ["log.replay", (s) => log(s).replay("c"), "consume log l"],
  ["consumer.seek", (s) => consumer(s).seek(0, { failures: "f" } as object), "consume log l"],
  ["consumer.forget", (s) => consumer(s).forget(), "consume log l"],
  ["consumer.info", (s) => consumer(s).info(), "read log l"],

  ["usage", (s) => s.usage("p/"), "read p/..p0"],
  ["usage of everything", (s) => s.usage(""), "read .."],
  ["largest", (s) => s.largest("p/*/q/"), "read p/..p0"],
  ["queues", (s) => s.queues(), "read catalog"],
  ["logs", (s) => s.logs(), "read catalog"],
  ["append", (s) => s.append(["l", "m"], ["v"]), "append log l", "append log m"],
  ["multicast", (s) => s.multicast(["main", "other"], "v"), "send group main", "send group other"],
  ["deliveries", (s) => s.deliveries(["main"]), "listen group main"],
  ["commit check", (s) => s.txn().check("j", null).put("k", "v").commit(), "read j", "write k"],
  ["commit checkValue", (s) => s.txn().checkValue("j", "v").delete("k").commit(), "read j", "write k"],
  [
    "commit checkRange",
    (s) => s.txn().checkRange({ prefix: "p/" }, version).get("k").commit(),
    "read p/..p0",
    "read k",
  ],
  ["commit list", (s) => s.txn().list("p/").add("q/", "v").commit(), "read p/..p0", "write q/0..q/g"],
  ["commit increment", (s) => s.txn().increment("j").sum("k", 1).commit(), "write j", "write k"],
  [
    "commit done",
    (s) => (s.txn() as unknown as JobTxn).done({ log: "l", consumer: "c", id: "0-1-1" }).commit(),
    "consume log l",
  ],
  [
    "commit cancel",
    (s) => (s.txn() as unknown as JobTxn).cancel("l", "i").append("m", "v", { id: "i" }).commit(),
    "append log l",
    "append log m",
  ],
  [
    "commit multicast",
    (s) => s.txn().put("k", "v").multicast(["main", "other"], "v").commit(),
    "write k",
    "send group main",
    "send group other",
  ],
  ["commit min", (s) => s.txn().min("j", 1).max("k", 1).commit(), "write j", "write k"],
  [
    "commit append",
    (s) => s.txn().deleteRange({ prefix: "p/" }).append("l", "v").commit(),
    "write p/..p0",
    "append log l",
  ],

  ["place", (s) => s.place("p/", "main"), "place p/..p0"],
  ["place as a dry run", (s) => s.place("p/", "main", { dryRun: true }), "place p/..p0"],
  ["erase", (s) => s.erase("p/1/"), "erase p/1/..p/10"],
  ["erase as a dry run", (s) => s.erase("p/1/", { dryRun: true }), "erase p/1/..p/10"],
  ["erase with unplace", (s) => s.erase("p/1/", { unplace: true }), "erase p/1/..p/10", "place p/1/..p/10"],
  ["erasure", (s) => s.erasure("e1WyJwcmVmaXgiLCJ0LyIsInQwIiwibWFpbiJd"), "locate t/..t0"],
  ["locate", (s) => s.locate("p/"), "locate p/..p0"],

  ["commands", (s) => s.commands(["main"]), "admin cluster"],
  ["backup", async (s) => (await s.backup()).close(), "admin cluster"],
  ["status", (s) => s.status(), "observe cluster"],
  ["telemetry", (s) => s.telemetry(), "observe cluster"],
];

let allows: (need: string) => boolean = () => true;
let cluster: TestCluster;
let service: Service;
beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({
    tokens: new Tokens(["token"]),
    policy: { allows: (_, need) => allows(describe(need)) },
  }));
  service =
    (cluster.nodes[0]!.access.authenticate({ token: "token", tokenField: "token" }) as Session).service;
});
afterAll(() => cluster[Symbol.asyncDispose]());

test.each(rows)("%s needs its rights and no others", async (_, call, ...needs) => {
  const seen: string[] = [];
  allows = (need) => {
    seen.push(need);
    return need !== needs.at(-1);
  };
  expect(await isForbidden(() => call(service))).toBe(true);
  expect(seen).toEqual(needs);

  allows = (need) => needs.includes(need);
  expect(await isForbidden(() => call(service))).toBe(false);
});

test("every operation has a row", () => {
  const named = new Set(rows.map(([name]) => name.split(" ")[0]));
  const labels = [carillonOperations, kvOperations, logOperations, consumerOperations, tenantOperations]
    .flatMap((operations) => Object.values(operations).map(({ label }) => label));
  expect(labels.filter((label) => !named.has(label))).toEqual([]);
});

test("administration needs the right admin, except for observing and asking who one is", async () => {
  const observing = [
    "config",
    "recoveryStatus",
    "mayStop",
    "unmet",
    "check",
    "links",
    "balance",
    "events",
    "followEvents",
  ];
  const admin = service.admin as unknown as Record<string, () => unknown>;
  const methods = Object.keys(admin).filter((method) => method !== "whoami");
  expect(methods).toEqual(expect.arrayContaining([...observing, "removeNode", "revokeCredential"]));
  for (const method of methods) {
    const seen: string[] = [];
    allows = (need) => {
      seen.push(need);
      return false;
    };
    expect([method, await isForbidden(() => admin[method]!()), seen])
      .toEqual([method, true, [observing.includes(method) ? "observe cluster" : "admin cluster"]]);
  }
  expect(await isForbidden(() => service.admin.whoami())).toBe(false);
});

function describe(need: Need): string {
  if (need.resource !== "keys") {
    return `${need.right} ${need.resource}${"name" in need ? ` ${need.name}` : ""}`;
  }
  return `${need.right} ${need.to === `${need.from}\0` ? need.from : `${need.from}..${need.to ?? ""}`}`;
}

/** Other errors come from the services, so the call has been authorized. */
async function isForbidden(call: () => unknown): Promise<boolean> {
  try {
    const result = await call() as Partial<AsyncIterable<unknown>> | null | undefined;
    await result?.[Symbol.asyncIterator]?.().return?.();
    return false;
  } catch (error) {
    return (error as { readonly code?: string }).code === "forbidden";
  }
}
