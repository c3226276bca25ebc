/** /openapi.json is a valid document, and the bodies of responses match its schemas. */
import { registerSchema, type SchemaObject, validate } from "@hyperjump/json-schema/openapi-3-1";
import { expect, test } from "bun:test";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { examples } from "../../../../edge/protocols/http/api/examples.ts";
import { mediaTypeOf } from "../../../../edge/protocols/http/negotiate.ts";
import { slow } from "../../../harness/slow.ts";
import { startNodes, type TestNode, udpLink } from "./nodes.ts";
import { described, replaceGone, requestFor } from "./requests.ts";

const json = (text: string): unknown => JSON.parse(text);

async function textOf({ request }: TestNode, path: string, init?: RequestInit): Promise<string> {
  return await (await request(path, init)).text();
}

slow.test("it is an OpenAPI document", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const document = json(await textOf(cluster.nodes[0]!, "/openapi.json")) as object;
  const output = await validate("https://spec.openapis.org/oas/3.1/schema-base", document as never, "BASIC");
  expect(output).toEqual({ valid: true });
});

test("every array names its items, which the page /docs and client generators need", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const vague: unknown[] = [];
  JSON.parse(await textOf(cluster.nodes[0]!, "/openapi.json"), (_, part) => {
    if ([part?.type].flat().includes("array") && part.items === undefined) vague.push(part);
    return part;
  });
  expect(vague).toEqual([]);
});

/** The schema without room for fields that it does not name. */
function closed(schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(closed);
  if (typeof schema !== "object" || schema === null) return schema;
  const parts = Object.fromEntries(Object.entries(schema).map(([name, part]) => [name, closed(part)]));
  return "properties" in schema ? { additionalProperties: false, ...parts } : parts;
}

slow.test("responses have the fields that the schemas name, and no others", async () => {
  await using cluster = await startNodes(
    { nodes: [{ name: "n1", link: "n1:4101" }, { name: "n2" }] },
    () => ({
      metrics: {
        links: () => [udpLink],
        linkCounts: () => ({ handshakes: 1, handshakesRefused: 0, datagramsIgnored: 0 }),
      },
      // Only a node with a root token creates others.
      tokens: new Tokens(["root"]),
    }),
  );
  const guarded = cluster.nodes[0]!;
  const node: TestNode = {
    ...guarded,
    request: (path, init) =>
      guarded.request(path, { ...init, headers: { authorization: "Bearer root", ...init?.headers } }),
  };
  const { kv, log, append, multicast } = node.services;
  await replaceGone(node);
  await kv.put(Uint8Array.of(0xff), Uint8Array.of(0xff));
  await kv.put("user/ada", "hello");
  await kv.delete(Uint8Array.of(0xff));
  await log("audit").create();
  await append(["audit"], ["one", "two"]);
  await log("audit").trim(0);
  await log("audit").consumer("other").seek(0);
  const consumer = log("audit").consumer("mailer");
  await consumer.settle({ done: [(await consumer.take()).jobs[0]!.id] });
  await multicast(["main"], "hello");
  const { components } = json(await textOf(node, "/openapi.json")) as { components: unknown };
  const schemas = "http://localhost/schemas";
  registerSchema({
    $schema: "https://json-schema.org/draft/2020-12/schema",
    components: closed(components) as SchemaObject,
  }, schemas);

  /** Compares each JSON value with the schema. */
  const check = async (schema: string, where: string, values: readonly unknown[]): Promise<void> => {
    expect(values.length, where).toBeGreaterThan(0);
    for (const value of values) {
      const output = await validate(`${schemas}#/components/schemas/${schema}`, value as never, "BASIC");
      expect([where, value, output]).toEqual([where, value, { valid: true }]);
    }
  };
  /** How many items each endless stream has by now. */
  const lengths: Readonly<Record<string, string>> = {
    watchEntries: "1",
    followMessages: "1",
    followOrder: "7",
  };
  for (const what of described) {
    const { id, answers } = what.operation;
    for (const { body = {} } of Object.values(answers)) {
      // Without a range, this deletes one entry and returns no body.
      const range = ["deleteEntries", "purgeEntries"].includes(id) ? { query: { prefix: "none/" } } : {};
      if (body.json) await check(body.json, id, [json(await textOf(node, ...requestFor(what, range)))]);
      if (!body.ndjson) continue;
      const query = {
        ...(id in lengths ? { limit: lengths[id]! } : {}),
        ...(id.startsWith("follow") ? { after: "start" } : {}),
      };
      const accept = { accept: mediaTypeOf("ndjson") };
      const text = await textOf(node, ...requestFor(what, { query, headers: accept }));
      await check(body.ndjson, id, text.split("\n").filter((line) => line !== "").map(json));
    }
  }
  for (const [schema, example] of Object.entries(examples)) await check(schema, "the example", [example]);
  await check("Ready", "verbose", [json(await textOf(node, "/readyz?verbose"))]);
  await check("Problem", "an error", [
    json(await textOf(node, "/v1/kv/none")),
    json(await textOf(node, "/nowhere")),
  ]);
});

test("every kind of response has an example", () => {
  const bodies = described.flatMap(({ operation }) => Object.values(operation.answers)).flatMap((
    { body = {} },
  ) => Object.values(body));
  expect(bodies.filter((name) => name !== null && name !== "Document" && !(name in examples))).toEqual([]);
});

test("a body is declared as required exactly if a request without it is refused", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const node = cluster.nodes[0]!;
  await node.services.log("audit").create();
  const { paths } = json(await textOf(node, "/openapi.json")) as {
    paths: Record<string, Record<string, { operationId: string; requestBody?: { required?: true } }>>;
  };
  const declared = Object.values(paths).flatMap((methods) => Object.values(methods))
    .filter(({ requestBody }) => requestBody?.required).map(({ operationId }) => operationId);
  /** These take their arguments from either place. */
  const inQuery: Record<string, Record<string, string>> = {
    trimLog: { before: "0" },
    appendToLogs: { logs: "audit" },
    settleRecords: { done: "0-1-1" },
  };
  const refused: string[] = [];
  for (const what of described.filter(({ operation }) => operation.body !== undefined)) {
    const [path, init] = requestFor(what, { query: inQuery[what.operation.id] ?? {} });
    const response = await node.request(path, { ...init, body: null });
    await response.text();
    if (response.status === 400) refused.push(what.operation.id);
  }
  expect(declared.sort()).toEqual(refused.sort());
});
