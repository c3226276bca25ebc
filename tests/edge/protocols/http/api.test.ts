/**
 * The description of the API and the routes agree: what the description names is accepted, everything else is
 * refused. `api_responses.test.ts` does the same for responses.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "bun:test";
import { Tokens } from "../../../../edge/access/tokens.ts";
import type { Parameter } from "../../../../edge/protocols/http/api/operation.ts";
import { startNodes, type TestCluster } from "./nodes.ts";
import { until } from "../../../harness/until.ts";
import {
  type Additions,
  called,
  type Described,
  described,
  replaceGone,
  requestFor,
  writes,
} from "./requests.ts";
import { defaultHttpLimits } from "../../../../edge/protocols/http/limits.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

let cluster: TestCluster;
/** Only a node with a root token creates others. */
let guarded: TestCluster;
/** Examples that depend on what is in the node. */
const real: Record<string, string> = { node: "n1" };

beforeAll(async () => {
  cluster = await startNodes({ nodes: [{ name: "n1", link: "n1:4101" }] });
  guarded = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ tokens: new Tokens(["root"]) }));
  const { request, services } = cluster.nodes[0]!;
  for (const key of ["user/ada", "user/bob"]) await services.kv.put(key, "hello");
  await services.log("audit").create();
  await services.log("audit").append("one");
  await services.log("audit").consumer("other").seek(0);
  const consumer = services.log("audit").consumer("mailer");
  await consumer.settle({ done: [(await consumer.take()).jobs[0]!.id] });
  real["cursor"] = (await (await request("/v1/kv?limit=1")).json()).cursor;
  await replaceGone(cluster.nodes[0]!);
  const firstEvent = async () => (await (await request("/v1/events")).json()).events[0];
  real["event"] = (await until("the node has reported an event", firstEvent)).id;
});
// One of the operations deletes this entry, and another purges the history up to its own position.
beforeEach(async () => {
  const { services } = cluster.nodes[0]!;
  await services.kv.put("user/ada", "hello");
  const sent = await services.multicast(["main"], "one");
  await services.multicast(["main"], "two");
  real["after"] = real["at"] = real["carillon-position"] = sent.position;
});
afterAll(async () => {
  await guarded[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

/** "fine", or the status and the parameter or header that the error is about. */
async function told(what: Described, additions?: Additions): Promise<string> {
  if (what.operation.id === "revertEntries") {
    additions = { ...additions, query: { to: real["at"]!, ...additions?.query } };
  }
  const needsToken = what.operation.id === "createToken";
  if (needsToken) {
    const headers = { authorization: "Bearer root", ...additions?.headers };
    additions = { ...additions, headers, query: { "dry-run": "1", ...additions?.query } };
  }
  const response = await (needsToken ? guarded : cluster).nodes[0]!.request(...requestFor(what, additions));
  if (what.operation.id === "beginRestore") {
    await cluster.nodes[0]!.request("/v1/restores", { method: "DELETE" });
  }
  // What a condition refuses has been understood.
  if (response.status < 400 || response.status === 412) {
    await response.body?.cancel();
    return "fine";
  }
  const { parameter, header, detail } = await response.json();
  return `${response.status} ${parameter ?? header ?? detail}`;
}

/** An example of the parameter that works with this node. */
function exampleOf({ operation: { id } }: Described, name: string, { example }: Parameter): string {
  if (id === "listEvents" && (name === "after" || name === "last-event-id")) return real["event"]!;
  if (id === "getBackup" && name === "at") return String(Date.now() + 200);
  if (id === "listLogs" || id === "listJobs" && name === "cursor" || id === "revertEntries") return example;
  // Every write needs a key of its own.
  if (name === "idempotency-key") return id;
  return name === "last-event-id" && id !== "readRecords" ? real["after"]! : real[name] ?? example;
}

/** Values that the schema of the parameter does not allow. */
function* wrongValues({ schema }: Parameter): Generator<string> {
  const { type, minimum, maximum, pattern, contentEncoding } = schema;
  if (type === "integer") {
    yield String(Number(minimum) - 1);
    yield "many";
    if (Number(maximum) < Number.MAX_SAFE_INTEGER) yield String(Number(maximum) + 1);
  }
  if (type === "boolean") yield "perhaps";
  if (pattern !== undefined || schema["enum"] !== undefined || schema["const"] !== undefined) yield "?!";
  if (contentEncoding !== undefined) yield "***";
}

describe.each(described.map((what) => [what.operation.id, what] as const))("%s", (_, what) => {
  const { operation: { query = {}, headers = {}, refuses = {}, body = {} }, path } = what;

  test("takes every parameter and header that is described, with the values that are described", async () => {
    expect(await told(what)).toBe("fine");
    const answers: Record<string, string> = {};
    const expected: Record<string, string> = {};
    const send = async (
      name: string,
      value: string,
      additions: Additions,
      outcome: string,
    ): Promise<void> => {
      answers[`${name}: ${value}`] = await told(what, additions);
      expected[`${name}: ${value}`] = outcome;
    };
    for (const [name, parameter] of Object.entries(query)) {
      const accept = name === "follow" ? { accept: "application/x-ndjson" } : {};
      const entry = name === "wait" && "key64" in query ? { key64: query["key64"]!.example } : {};
      const example = exampleOf(what, name, parameter);
      // A log that exists may have another retention.
      const path = what.operation.id === "createLog" ? { log: name } : {};
      // And a group other learners.
      const group = what.operation.id === "addGroup" ? { name } : {};
      const sent = { ...entry, ...group, [name]: example };
      await send(name, example, { path, query: sent, headers: accept }, "fine");
      for (const value of wrongValues(parameter)) {
        await send(name, value, { query: { [name]: value } }, `400 ${name}`);
      }
    }
    for (const [name, parameter] of Object.entries(headers)) {
      const level = name === "carillon-position" ? { query: { consistency: "session" } } : {};
      const accept = name === "last-event-id" ? { accept: "text/event-stream" } : {};
      const example = exampleOf(what, name, parameter);
      const key = name === "carillon-resend" && "idempotency-key" in headers
        ? { "idempotency-key": `${what.operation.id} again` }
        : {};
      await send(name, example, { ...level, headers: { ...accept, ...key, [name]: example } }, "fine");
      for (const value of wrongValues(parameter)) {
        await send(name, value, { ...level, headers: { [name]: value } }, expect.stringMatching(/^400 /));
      }
    }
    for (const [type, { example }] of Object.entries(body)) {
      if (example === undefined) continue;
      // Only JSON can name the logs itself.
      const logs = "logs" in query && type !== "application/json" ? { query: { logs: "audit" } } : {};
      const headers = { "content-type": type };
      const sent = typeof example === "string" ? example : JSON.stringify(example);
      await send("body", type, { ...logs, headers, body: sent }, "fine");
    }
    expect(answers).toEqual(expected);
  });

  test("refuses every parameter and header that is not described", async () => {
    const names = new Set(described.flatMap(({ operation }) => Object.keys(operation.query ?? {})));
    if (!path.startsWith("/v1") && path !== "/metrics") names.add("node");
    for (const name of names) {
      if (!(name in query)) expect(await told(what, { query: { [name]: "1" } })).toBe(`400 ${name}`);
    }
    for (const name of Object.keys(refuses)) {
      expect(await told(what, { headers: { [name]: "*" } })).toBe(`400 ${name}`);
    }
  });
});

test("no write ignores an unsupported header", async () => {
  for (const what of writes) {
    for (const name of ["carillon-ttl", "producer-id", "content-range"]) {
      const isSupported = name in (what.operation.headers ?? {});
      expect(await told(what, { headers: { [name]: "1" } })).toBe(isSupported ? "fine" : `400 ${name}`);
    }
  }
});

test("`limit` may be larger for a stream than for a page, and the description allows that", async () => {
  for (const what of called("scanEntries", "readRecords")) {
    expect(what.operation.query!["limit"]!.schema["maximum"]).toBe(Number.MAX_SAFE_INTEGER);
    const query = { limit: String(defaultHttpLimits.pageItemsMax + 1) };
    for (const accept of ["application/x-ndjson", "application/cbor-seq"]) {
      expect(await told(what, { query, headers: { accept } })).toBe("fine");
    }
    expect(await told(what, { query })).toBe("400 limit");
  }
});
