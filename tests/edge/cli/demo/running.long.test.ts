/** carillon demo: three real nodes with simulated distances, and the story its printed lines tell. */
import { expect, test } from "bun:test";
import { existsSync } from "node:fs";
import { type DemoLayout, layOut, portsFrom } from "../../../../edge/cli/demo/layout.ts";
import { measure } from "../../../../edge/cli/demo/measure.ts";
import { Running, runProgram } from "../../../harness/program.ts";

const layout = layOut({
  regions: ["fra", "iad", "sin"],
  nodesPerRegion: 1,
  ports: portsFrom(4100, 3, 1),
  roundTrips: new Map(),
});

test(
  "put, a CAS lost and won, scan, append, tail, and one order at two nodes; then nothing is left",
  async () => {
    await using demo = await Running.start([
      "demo",
      "--regions",
      "fra,iad,sin",
      "--nodes-per-region",
      "1",
      "--port",
      "0",
      "--seconds",
      "90",
    ]);
    const facts = demo.first as unknown as {
      nodes: DemoLayout["nodes"];
      times: Times[];
      directory: string;
    };
    const [fra, iad, sin] = facts.nodes.map((node) => `http://127.0.0.1:${node.httpPort}`) as [
      string,
      string,
      string,
    ];
    const plan = { ...layout, nodes: facts.nodes };
    // What stays at home is as quick as the machine, which may be busy: then it is measured again.
    let times = facts.times;
    for (
      let tries = 0;
      tries < 20 &&
      !times.every(({ ownPutMs, ownGetMs, globalGetMs }) => Math.max(ownPutMs, ownGetMs, globalGetMs) < 80);
      tries++
    ) {
      times = await measure(plan) as Times[];
    }
    expectLatencies(times);

    const put = await fetch(`${fra}/v1/kv/fra/ada`, { method: "PUT", body: "hello" });
    const version = put.headers.get("etag")!;
    expect(put.status).toBe(201);
    expect(await (await fetch(`${sin}/v1/kv/fra/ada`)).text()).toBe("hello");
    const won = await fetch(`${sin}/v1/kv/fra/ada`, {
      method: "PUT",
      body: "bye",
      headers: { "if-match": version },
    });
    expect(won.status).toBe(204);
    const lost = await fetch(`${iad}/v1/kv/fra/ada`, {
      method: "PUT",
      body: "late",
      headers: { "if-match": version },
    });
    expect([lost.status, lost.headers.get("etag")]).toEqual([412, won.headers.get("etag")]);
    const scan = await (await fetch(`${iad}/v1/kv?prefix=fra/a`)).json() as {
      entries: { key: string; text: string }[];
    };
    expect(scan.entries.map(({ key, text }) => [key, text])).toEqual([["fra/ada", "bye"]]);

    // A transaction can append to a log, also of another region.
    await fetch(`${sin}/v1/logs/ledger`, { method: "PUT", body: '{"group":"sin"}' });
    const ops = [{ put: "fra/paid", text: "10" }, { append: "ledger", text: "10 paid" }];
    expect((await fetch(`${fra}/v1/txn`, { method: "POST", body: JSON.stringify({ ops }) })).status).toBe(
      200,
    );

    expect((await fetch(`${fra}/v1/logs/audit`, { method: "PUT" })).status).toBe(201);
    for (const [url, text] of [[iad, "from iad"], [sin, "from sin"]] as const) {
      expect((await fetch(`${url}/v1/logs/audit/records`, { method: "POST", body: text })).status).toBe(
        201,
      );
    }
    const tail = await runProgram(["log", "tail", "audit", "--from", "0", "--count", "2", "--url", sin]);
    expect(tail.stdout).toBe("from iad\nfrom sin\n");

    const texts = Array.from({ length: 6 }, (_, index) => `message ${index}`);
    await Promise.all(texts.map((text, index) => {
      const groups = ["fra", "iad", "sin", "fra,sin", "iad,fra", "fra,iad,sin"][index]!;
      return fetch(`${[fra, iad, sin][index % 3]}/v1/multicast?groups=${groups}`, {
        method: "POST",
        body: text,
      });
    }));
    const heard = await Promise.all([fra, sin].map((url) => messages(url, "fra,iad,sin", 6)));
    expect(heard[0]!.toSorted()).toEqual(texts);
    expect(heard[1]).toEqual(heard[0]!);

    // As after the key k: a region without a node has nothing to measure, and the others continue.
    const without = await measure(
      { ...layout, nodes: facts.nodes },
      new Set(["fra-1", "iad-1"]),
    );
    expect(
      without.map((
        { region, url, ownPutMs, farRegion },
      ) => [region, url === null, ownPutMs === null, farRegion]),
    ).toEqual([
      ["fra", false, false, "iad"],
      ["iad", false, false, "fra"],
      ["sin", true, true, null],
    ]);

    expect(await demo.stop("SIGTERM")).toBe(0);
    for (const url of [fra, iad, sin]) expect(await fetch(`${url}/livez`).catch(() => "gone")).toBe("gone");
    expect(existsSync(facts.directory)).toBeFalse();
  },
  90_000,
);

interface Times {
  readonly region: string;
  readonly ownPutMs: number;
  readonly ownGetMs: number;
  readonly farPutMs: number;
  readonly worldMs: number;
  readonly globalPutMs: number;
  readonly globalGetMs: number;
}

/**
 * Only requests to other regions pay the simulated latency: local ones take less than the shortest round trip, 88 ms.
 */
function expectLatencies(times: readonly Times[]): void {
  const by = new Map(times.map((one) => [one.region, one]));
  // Each region writes to the next one's keys: there and back.
  expect(by.get("fra")!.farPutMs).toBeGreaterThan(88);
  expect(by.get("iad")!.farPutMs).toBeGreaterThan(221);
  expect(by.get("sin")!.farPutMs).toBeGreaterThan(158);
  for (const { region, ownPutMs, ownGetMs, worldMs, globalPutMs, globalGetMs } of times) {
    expect([region, globalPutMs > 158, globalGetMs > 0 && globalGetMs < 80]).toEqual([region, true, true]);
    expect([region, ownPutMs < 80, ownGetMs < 80, worldMs > 80]).toEqual([region, true, true, true]);
  }
}

async function messages(url: string, groups: string, count: number): Promise<string[]> {
  // The measurements sent messages too; ours are recognized by their text.
  const answer = await fetch(`${url}/v1/deliveries?groups=${groups}&after=start`, {
    signal: AbortSignal.timeout(20_000),
  });
  const texts: string[] = [];
  let rest = "";
  const decoder = new TextDecoder();
  for await (const chunk of answer.body!) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = lines.pop()!;
    for (const line of lines) {
      const item = line === "" ? {} : JSON.parse(line) as { kind?: string; text?: string };
      if (item.kind === "message" && item.text!.startsWith("message ")) texts.push(item.text!);
    }
    if (texts.length >= count) return texts;
  }
  return texts;
}
