/**
 * A reader that resumes from a position of another history has to restart; one that is
 * merely ahead is waited for.
 */
import { expect, test } from "bun:test";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parsePosition } from "../../../../core/position.ts";
import { unixMs } from "../../../../services/call/time.ts";
import { until } from "../../../harness/until.ts";
import { open } from "../../../../mod.ts";
import { runProgram } from "../../../harness/program.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { startNodes } from "./nodes.ts";

onVirtualTime();

const browser = { accept: "text/event-stream", "cache-control": "no-cache" };
const urls = (
  after: string,
): readonly string[] => [`/v1/watch?prefix=&after=${after}`, `/v1/deliveries?groups=main&after=${after}`];

test("after a node in memory has been started again, its old positions are 410 for watches, deliveries and sessions", async () => {
  await using before = await open();
  const old = await before.kv.put("k", "1");
  const after = old.ok ? old.version : "";
  await using again = await open();
  const ask = (path: string, headers: Record<string, string> = {}): Promise<Response> =>
    Promise.resolve(again.fetch(new Request(`http://localhost${path}`, { headers })));
  // Before the first write, the mismatch is detected after the stream has begun; afterwards, immediately.
  for (const written of [false, true]) {
    if (written) await again.kv.put("other", "2");
    for (const url of urls(after)) {
      const answer = await ask(url);
      if (written) expect(answer.status).toBe(410);
      expect(await answer.text()).toContain('"code":"compacted"');
    }
    const session = await ask("/v1/kv/k?consistency=session", { "carillon-position": after });
    expect([session.status, (await session.json()).code]).toEqual([410, "compacted"]);
  }
  // A position from the new history is a valid point to resume from.
  const own = await again.kv.put("k", "3");
  const next = ask(`${urls(own.ok ? own.version : "")[0]!}&limit=1`).then((answer) => answer.text());
  await again.kv.put("k", "4");
  expect(await next).toContain('"text":"4"');
});

test("after a directory has been restored from a copy, positions of what was undone are 410, and older ones still good", async () => {
  const folder = await mkdtemp(join(tmpdir(), "carillon-lineage-"));
  const [data, copy] = [join(folder, "data"), join(folder, "copy")];
  const put = async (text: string): Promise<string> => {
    await using node = await open({ data });
    const result = await node.kv.put("k", text);
    return result.ok ? result.version : "";
  };
  try {
    const kept = await put("kept");
    await cp(data, copy, { recursive: true });
    const undone = await put("undone");
    await rm(data, { recursive: true });
    await cp(copy, data, { recursive: true });
    expect((await runProgram(["journal", "adopt", data])).code).toBe(0);
    // After a restart, timestamps run ahead of the clock. A position that is still ahead is refused within the stream.
    await until(
      "the clock has passed the undone write",
      () => Date.now() > unixMs(parsePosition(undone)!.major),
    );
    await put("instead");
    await using node = await open({ data });
    const ask = (after: string): Promise<Response> =>
      Promise.resolve(node.fetch(new Request(`http://localhost/v1/watch?key=k&after=${after}&limit=1`)));
    expect((await ask(undone)).status).toBe(410);
    expect(await (await ask(kept)).text()).toContain('"text":"instead"');
  } finally {
    await rm(folder, { recursive: true });
  }
});

test("the error for a well-formed but impossible position is not about its form", async () => {
  await using node = await open();
  const answer = await node.fetch(new Request(`http://localhost${urls("f".repeat(20))[0]!}`));
  const { code, detail } = await answer.json();
  expect([answer.status, code]).toEqual([400, "bad-position"]);
  expect(detail).not.toContain("hex digits");
});

test("a browser receives an event, drops its position and restarts", async () => {
  await using before = await open();
  const old = await before.kv.put("k", "1");
  await using again = await open();
  await again.kv.put("k", "2");
  const headers = { ...browser, "last-event-id": old.ok ? old.version : "" };
  const answer = await again.fetch(new Request("http://localhost/v1/watch?prefix=", { headers }));
  const lines = (await answer.text()).split("\n");
  expect([answer.status, lines.includes("event: problem"), lines.includes("id: ")]).toEqual([
    200,
    true,
    true,
  ]);
});

test("a position from another node is awaited, however far behind this one is", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
  const [a, b, c] = cluster.nodes;
  for (let turn = 0; turn < 30; turn++) {
    const put = await a!.services.kv.put("k", `${turn}`);
    const after = put.ok ? put.version : "";
    // Immediately, so that n2 and n3 may not have received the write.
    const watch = b!.request(`/v1/watch?key=k&after=${after}&limit=1`);
    const session = await c!.request("/v1/kv/k?consistency=session", {
      headers: { "carillon-position": after },
    });
    expect(await session.text()).toBe(`${turn}`);
    await a!.services.kv.put("k", "next");
    expect(await (await watch).text()).toContain('"text":"next"');
  }
});
