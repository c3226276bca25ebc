/** A wildcard in an origin allows what it suggests, and no more. */
import { expect, test } from "bun:test";
import { allowsOrigin } from "../../../edge/config/origins.ts";
import { open } from "../../../mod.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test.each([
  ["https://*.app.example", "https://a.b.app.example", true],
  ["https://pr-*.app.example", "https://pr-7.app.example", true],
  ["http://*.localhost:3000", "http://a.localhost:3000", true],
  ["https://pr-*.app.example", "https://pr-7.b.app.example", false],
  ["https://*.app.example", "https://app.example", false],
  ["https://*.app.example", "https://a.app-example", false],
  ["https://*.app.example", "https://a.app.example.test", false],
  ["https://*.app.example", "https://a.app.example:8443", false],
  ["https://*.app.example", "http://a.app.example", false],
  ["https://*app.example", "https://otherapp.example", false],
  ["https://*.example", "https://app.example", false],
])("%s allows %s: %j", (pattern, origin, isAllowed) => {
  expect(allowsOrigin([pattern], origin)).toBe(isAllowed);
});

test("a node without a token serves the pages of a wildcard origin, and no others", async () => {
  await using node = await open({ origins: ["https://*.app.example"] });
  const statusOf = async (method: string, origin: string): Promise<number> =>
    (await node.fetch(
      new Request("http://localhost/v1/count", {
        method,
        headers: { origin, "access-control-request-method": "GET" },
      }),
    )).status;
  expect(await statusOf("OPTIONS", "https://a.app.example")).toBe(204);
  expect(await statusOf("GET", "https://a.app.example")).toBe(200);
  expect(await statusOf("GET", "https://a.other.example")).toBe(403);
});
