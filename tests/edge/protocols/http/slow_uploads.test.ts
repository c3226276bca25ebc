/** Uploads that take longer than the default timeout. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../../edge/access/admission.ts";
import { sleep } from "../../../../edge/util/timer.ts";
import { type LocalCarillon, open } from "../../../../mod.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";

onVirtualTime();

const value = Array.from({ length: 2_000 }, (_, n) => n).join();

/** Sends the body in small chunks over 12 seconds, or only its first `bytesMax` bytes. Returns the status and the text. */
async function upload(
  node: LocalCarillon,
  route: string,
  text: string,
  headers: Record<string, string> = {},
  bytesMax = Infinity,
): Promise<string> {
  const bytes = new TextEncoder().encode(text);
  let at = 0;
  const body = new ReadableStream<Uint8Array>({
    async pull(controller): Promise<void> {
      await sleep(runtime.clock, 12_000 * 16 / bytes.length);
      if (at >= bytes.length) controller.close();
      else if (at < bytesMax) controller.enqueue(bytes.subarray(at, at += 16));
    },
  });
  const [method, path] = route.split(" ");
  const response = await node.fetch(
    new Request(`http://localhost${path}`, { method, headers, body, duplex: "half" } as RequestInit),
  );
  return `${response.status} ${await response.text()}`;
}

test.each([true, false])(
  "only a stall or a deadline ends an upload (announced length: %p)",
  async (isAnnounced) => {
    await using node = await open();
    await node.log("l").create();
    const send = (route: string, text: string, bytesMax?: number): Promise<string> =>
      upload(node, route, text, isAnnounced ? { "content-length": String(text.length) } : {}, bytesMax);
    const padded = (body: unknown): string => JSON.stringify(body).padEnd(5_000);
    expect(
      await Promise.all<string>([
        send("PUT /v1/kv/k", value),
        send("POST /v1/logs/l/records", value),
        send("POST /v1/deno/app", padded({ supportedVersions: [3] })),
        send("POST /v1/batch", padded({ calls: [{ put: "b", text: "1" }] })),
        send("PUT /v1/kv/stalled", value, 100),
        send("PUT /v1/kv/late?timeout=11s", value),
      ]),
    ).toEqual(
      [
        /^201/,
        /^20/,
        /^200/,
        /^200 .*"ok":true/,
        /^408 .*stalled for 10000 ms/,
        /^408 .*11000 ms has expired/,
      ].map((one) => expect.stringMatching(one)),
    );
    expect((await node.kv.get("k"))?.text()).toBe(value);
  },
);

test("a slow upload does not outlive its root token", async () => {
  await using node = await open({ token: "old" });
  const put = upload(node, "PUT /v1/kv/k", value, { authorization: "Bearer old" });
  await sleep(runtime.clock, 1_000);
  node.changeTokens(["new"]);
  expect(await put).toStartWith("401");
});

test("a body may wait behind the uploads of its own connection, for five minutes", async () => {
  const admission = new Admission(runtime.clock);
  const endedAfterSeconds: number[] = [];
  const [moving] = ["a", "a", "b"].map((id, index) => {
    const admitted = admission.enter(100, 10_000);
    admitted.arrival = { streamKind: "stream", connection: () => ({ id, streamsMax: Infinity }) };
    admitted.body(new Promise(() => {})).catch(() =>
      endedAfterSeconds[index] = Math.floor(admitted.ageMs() / 1_000)
    );
    return admitted;
  });
  for (let step = 0; step < 62; step++) {
    await sleep(runtime.clock, 5_000);
    moving!.hold(1);
  }
  await sleep(runtime.clock, 11_000);
  expect(endedAfterSeconds).toEqual([320, 300, 10]);
  expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
});

test.each(["10", "9000"])(
  "an upload of %s bytes that its client has cut short is not stored",
  async (length) => {
    await using node = await open();
    const init = {
      method: "PUT",
      body: "abc",
      headers: { "content-length": length },
      signal: AbortSignal.abort(),
    };
    const response = await node.fetch(new Request("http://localhost/v1/kv/k", init));
    expect([await response.text(), await node.kv.get("k")]).toEqual([
      expect.stringContaining("broke before its end"),
      null,
    ]);
  },
);
