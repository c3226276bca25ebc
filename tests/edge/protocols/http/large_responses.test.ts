/** Responses of several megabytes, and clients that do not read them. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { startNodes } from "./nodes.ts";
import { LargeResponses } from "../../../../edge/protocols/http/large_responses.ts";
import { elapse } from "../../../harness/until.ts";

test("unread large responses are bounded, and are evicted for clients that read", async () => {
  const responses = new LargeResponses(runtime.clock, 8 << 20);
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ responses }));
  const { request, services } = cluster.nodes[0]!;
  await services.log("l").create();
  for (let index = 0; index < 3; index++) await services.log("l").append("a".repeat(1_000_000));
  const page = (): Promise<Response> => request("/v1/logs/l/records?from=0&bytes=16000000");
  const records = async (answer: Response): Promise<number> => (await answer.json()).records.length;

  const whole = await page();
  expect(whole.headers.get("content-length")).toBe(String((await whole.arrayBuffer()).byteLength));

  const unread = [await page(), await page()];
  const refused = await page();
  expect([refused.status, (await refused.json()).code]).toEqual([429, "overloaded"]);
  // A client that takes its response leaves its room to the next.
  expect(await records(unread.pop()!)).toBe(3);
  expect(await records(await page())).toBe(3);

  unread.push(await page());
  await elapse(2_100, "a client counts as stalled after two seconds");
  expect(await records(await page())).toBe(3);
  // Who has stood still for longest has made room, and only that one.
  await expect(unread[0]!.text()).rejects.toThrow("Cannot wait for this client");
  expect(await records(unread[1]!)).toBe(3);
});

test("a response above the limit is sent when it is the only one", () => {
  const responses = new LargeResponses(runtime.clock, 1 << 20);
  expect(responses.hasRoom(2 << 20)).toBeTrue();
  responses.send(new Uint8Array(2 << 20), new Request("http://node/"));
  expect(responses.hasRoom(2 << 20)).toBeFalse();
});
