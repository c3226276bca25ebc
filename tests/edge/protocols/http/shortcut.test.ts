/** The shortcut for the get and put of one key responds exactly as the Hono app does. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../../edge/security/access/admission.ts";
import { Tokens } from "../../../../edge/security/access/tokens.ts";
import { startNodes } from "./nodes.ts";

test("with and without the shortcut, responses are the same", async () => {
  const origin = "https://app.example";
  const admission = new Admission(runtime.clock, { requestsMax: 1 });
  await using cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ tokens: new Tokens(["t"]), origins: [origin], admission }),
  );
  const { app, services } = cluster.nodes[0]!;
  for (const key of ["a", "a//b/"]) await services.kv.put(key, "x");
  const shown = async (response: Response): Promise<string> => {
    response.headers.delete("server-timing");
    const text = JSON.stringify([response.status, [...response.headers], await response.text()]);
    return text.replace(/[0-9a-f]{20}/g, "POSITION");
  };
  const compareAll = async (): Promise<void> => {
    for (const init of [{ method: "GET" }, { method: "PUT", body: "x" }]) {
      for (const path of ["a", "a//b/", "a?node=n1", "a?node=n9", "a?typo", "%ff", ""]) {
        for (const headers of [{}, { authorization: "Bearer t" }, { authorization: "Bearer t", origin }]) {
          const request = (): Request => new Request(`http://localhost/v1/kv/${path}`, { ...init, headers });
          expect(await shown(await app.fetch(request()))).toBe(await shown(await app.hono.fetch(request())));
        }
      }
    }
  };
  await compareAll();
  admission.enter(0);
  await compareAll();
});
