/** The shortcut for gets, puts, appends and batches responds exactly as the Hono app does. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../../edge/access/admission.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { startNodes } from "./nodes.ts";

const keys = ["a", "a//b/", "a?node=n1", "a?node=n9", "a?typo", "%ff", ""].map((key) => `kv/${key}`);
const logs = ["l", "missing", "%ff", "a/b", ""].map((name) => `logs/${name}/records`);
const requests: readonly (readonly [RequestInit, readonly string[]])[] = [
  [{ method: "GET" }, keys],
  [{ method: "PUT", body: "x" }, keys],
  [{ method: "POST", body: Uint8Array.of(1) }, [
    ...logs,
    "logs/l/records?typo",
    "logs/l/records/",
    "kv/a",
    "batch",
  ]],
  [{ method: "POST", body: new TextEncoder().encode('{"calls":[{"get":"a"}]}') }, [
    "batch",
    "batch?typo",
    "batch/",
  ]],
];

test("with and without the shortcut, responses are the same", async () => {
  const origin = "https://app.example";
  const admission = new Admission(runtime.clock, { requestsMax: 1 });
  await using cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ tokens: new Tokens(["t"]), origins: [origin], admission }),
  );
  const { app, services } = cluster.nodes[0]!;
  for (const key of ["a", "a//b/"]) await services.kv.put(key, "x");
  await services.log("l").create();
  const shown = async (response: Response): Promise<string> => {
    response.headers.delete("server-timing");
    // Each append gets the next offset.
    for (const name of ["location", "carillon-tail", "content-length"]) {
      if (response.status === 201 && response.headers.has(name)) response.headers.set(name, "0");
    }
    const text = JSON.stringify([response.status, [...response.headers], await response.text()]);
    return text.replace(/[0-9a-f]{20}/g, "POSITION").replace(/(first|next)\\":\d+/g, "$1");
  };
  const compareAll = async (): Promise<void> => {
    for (const [init, paths] of requests) {
      for (const path of paths) {
        for (const headers of [{}, { authorization: "Bearer t" }, { authorization: "Bearer t", origin }]) {
          const request = (): Request => new Request(`http://localhost/v1/${path}`, { ...init, headers });
          expect(await shown(await app.fetch(request()))).toBe(await shown(await app.hono.fetch(request())));
        }
      }
    }
  };
  await compareAll();
  admission.enter(0);
  await compareAll();
});

test("gets, puts, appends and batches do not pass through Hono", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] });
  const { app, services, unchecked } = cluster.nodes[0]!;
  await services.log("l").create();
  app.hono.fetch = () => new Response(null, { status: 418 });
  const body = new TextEncoder().encode('{"calls":[]}');
  const statuses: number[] = [];
  for (const route of ["PUT kv/a", "GET kv/a", "POST logs/l/records", "POST batch", "DELETE kv/a"]) {
    const [method, path] = route.split(" ") as [string, string];
    const request = new Request(`http://localhost/v1/${path}`, { method, ...method !== "GET" && { body } });
    statuses.push((await unchecked(request)).status);
  }
  expect(statuses).toEqual([201, 200, 201, 200, 418]);
});
