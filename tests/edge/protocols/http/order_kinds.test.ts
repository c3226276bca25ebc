/** /v1/order shows every kind of write, in the form that the API describes, and the console has a text for each. */
import { expect, test } from "bun:test";
import { describe } from "../../../../edge/console/world/columns.tsx";
import type { Command } from "../../../../edge/console/api/order.ts";
import { schemas } from "../../../../edge/protocols/http/api/schemas.ts";
import { startNodes } from "./nodes.ts";

test("every write of the library is in the order, once", async () => {
  await using cluster = await startNodes({
    nodes: [{ name: "n1" }],
    groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }],
  });
  const node = cluster.nodes[0]!;
  const { services: carillon, services: { kv } } = node;
  const put = await kv.put("a", "hello", { ttlMs: 60_000 });
  await kv.renew("a", put.ok ? put.version : "", 90_000);
  await kv.add("jobs/", "abc");
  await kv.deleteRange({ prefix: "jobs/" });
  const log = carillon.log("work");
  await log.create({ group: "us" });
  await carillon.txn().check("b", null).put("b", "1").sum("z").append("work", "job").commit();
  const consumer = log.consumer("mail");
  const { jobs } = await consumer.take();
  await consumer.settle({ done: [jobs[0]!.id] });
  await consumer.seek(0);
  await consumer.forget({ insist: true });
  await log.delete({ idempotencyKey: "once" });
  await kv.put("last", "");

  const seen: Command[] = [];
  let text = "";
  const response = await node.request("/v1/order?after=start");
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    if ((text += chunk).includes('"last"') && text.endsWith("\n")) break;
  }
  for (const line of text.split("\n")) if (line !== "") seen.push(JSON.parse(line));
  // The node deletes expired entries whenever it likes.
  const commands = seen.filter(({ kind }) => !["caught-up", "expire"].includes(kind));
  const queue = { logs: ["work"], consumer: "mail" };
  expect(commands).toMatchObject([
    { kind: "put", key: "a", bytes: 5, ttlMs: 60_000 },
    { kind: "renew", key: "a", ttlMs: 90_000 },
    { kind: "add", key: "jobs/", bytes: 3 },
    { kind: "delete-range", ranges: [{ start: { key: "jobs/" }, end: { key: "jobs0" } }] },
    { kind: "create", logs: ["work"] },
    {
      kind: "txn",
      ops: [{ op: "check", key: "b" }, { op: "put", key: "b" }, { op: "sum", key: "z" }, {
        op: "append",
        log: "work",
      }],
    },
    { kind: "take", ...queue },
    { kind: "settle", ...queue },
    { kind: "seek", ...queue },
    { kind: "forget", ...queue },
    { kind: "find-log", logs: ["work"] },
    { kind: "delete-log", logs: ["work"] },
    { kind: "unlist", logs: ["work"] },
    { kind: "put", key: "last" },
  ]);
  const described =
    (schemas.Command as unknown as { oneOf: { properties: { kind: { enum: string[] } } }[] }).oneOf;
  for (const command of commands) {
    expect(describe(command)).toMatch(/^(?!.*undefined).+/);
    const { properties } = described.find(({ properties }) => properties.kind.enum.includes(command.kind))!;
    expect(Object.keys(properties)).toEqual(expect.arrayContaining(Object.keys(command)));
  }
});
