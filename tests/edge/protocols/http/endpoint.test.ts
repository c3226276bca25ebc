/** What happens around the handler of every route. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Access, type AccessOptions } from "../../../../edge/access/access.ts";
import { Admission } from "../../../../edge/access/admission.ts";
import { ServerContext } from "../../../../edge/protocols/http/context.ts";
import { Exchange } from "../../../../edge/protocols/http/exchange.ts";

test("a stream that cannot begin gets a problem document, is reported, and releases its admission", async () => {
  const reported: string[] = [];
  const admission = new Admission(runtime.clock);
  const node = { carillon: {}, platform: runtime, nodeName: "n1", position: () => "0".repeat(20), admission };
  const server = new ServerContext(new Access(node as unknown as AccessOptions), {
    report: (_, route) => void reported.push(route),
  });
  const request = new Request("http://localhost/v1/broken");
  const exchange = new Exchange(server, server.route("GET", "/v1/broken"), request);
  exchange.authenticate();
  exchange.admit();
  expect(admission.stats().requests).toBe(1);
  const body = (): never => {
    throw new Error("broken");
  };
  const response = exchange.finish(await exchange.complete({ status: 200, body }));
  expect([response.status, (await response.json()).code]).toEqual([500, "internal"]);
  expect(reported).toEqual(["GET /v1/broken"]);
  expect(admission.stats().requests).toBe(0);
});
