/** A stream that waits for an unavailable group tells its reader which group, and for which key. */
import { expect } from "bun:test";
import type { Carillon, Stall, WatchRange } from "../../../services/api.ts";
import { arbiters } from "../../harness/arbiter.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { Started } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

/** Loses c and the arbiter while a transaction with a is undecided. The returned function brings it back. */
async function block(cluster: Cluster): Promise<() => void> {
  const heal = cluster.isolate(["c", ...arbiters]);
  cluster.node("a").txn().put("a/hidden", "").put("a/w/k", "").put("c/k", "").commit().catch(() => {});
  await cluster.sleep(200);
  await cluster.node("a").kv.put("a/w/later", "");
  return heal;
}

function follow({ kv }: Carillon, range: WatchRange, after?: string) {
  const [keys, stalls]: [string[], Stall[]] = [[], []];
  const watch = kv.watch(range, { ...after && { after }, onStalled: (stall) => stalls.push(stall) });
  (async () => {
    for await (const change of watch) if (change.kind === "put") keys.push(change.entry.key);
  })().catch(() => {});
  return { keys, stalls, causes: () => [...new Set(stalls.map(({ group, key }) => `${group} ${key}`))] };
}

slow.test("a watch names the blocked key of its range and the missing group, until that is back", async () => {
  await using cluster = await startThreeRegions("a", { hasArbiters: true });
  const handles = [
    cluster.node("a"),
    cluster.node("b"),
    await cluster.client("a"),
    await cluster.client("b"),
  ];
  const ranges = [{ prefix: "a/w/" }, { start: "a/w/", end: "c" }];
  const followAll = () => handles.flatMap((handle) => ranges.map((range) => follow(handle, range)));
  const early = followAll();
  const unaffected = follow(handles[1]!, { prefix: "a/w/l" });
  await cluster.sleep(1_000);
  const heal = await block(cluster);
  const { position } = await cluster.node("a").kv.read("a/w/later");
  const beyond = handles.map((handle) => follow(handle, ranges[0]!, position));
  const waiting = [...early, ...followAll()];
  await cluster.sleep(5_000);
  expect(waiting.map(({ causes }) => causes())).toEqual(waiting.map(() => ["c a/w/k"]));
  for (const { keys, stalls } of waiting) {
    expect(keys).not.toContain("a/w/later");
    expect(stalls.at(-1)!.forMs).toBeGreaterThanOrEqual(3_000);
    expect(stalls[0]!.keyBytes).toEqual(new TextEncoder().encode("a/w/k"));
  }
  expect([unaffected, ...beyond].flatMap(({ stalls }) => stalls)).toEqual([]);

  heal();
  await until("all continue", () => waiting.every(({ keys }) => keys.includes("a/w/later")));
  for (const { stalls } of waiting) stalls.length = 0;
  await cluster.sleep(3_000);
  expect(waiting.flatMap(({ stalls }) => stalls)).toEqual([]);
});

slow.test("a group is not named for the time that a watch has waited for another", async () => {
  await using cluster = await startThreeRegions("a", { hasArbiters: true });
  const { causes, keys } = follow(cluster.node("a"), { start: "a/w/", end: "c" });
  await cluster.sleep(1_000);
  const healC = await block(cluster);
  await cluster.sleep(5_000);
  const healB = cluster.isolate(["b"]);
  healC();
  await until("the key is readable", () => cluster.node("a").kv.get("a/w/k").then(() => true, () => false));
  await cluster.sleep(1_200);
  expect([causes(), keys]).toEqual([["c a/w/k"], ["b/0"]]);
  healB();
  await until("the watch continues", () => keys.includes("a/w/later"));
});

slow.test("a watch that waits for a lost group of its own names no key", async () => {
  await using cluster = await startThreeRegions("a");
  const { causes } = follow(await cluster.client("a"), {});
  await cluster.sleep(1_000);
  cluster.isolate(["c"]);
  await cluster.node("a").kv.put("a/k", "");
  await cluster.sleep(5_000);
  expect(causes()).toEqual(["c undefined"]);
});

slow.test("over HTTP only a request with `stalls` gets the event, and the CLI prints it to stderr", async () => {
  await using cluster = await startThreeRegions("a", { hasArbiters: true });
  const read = async (query: string, accept: string): Promise<{ text: string }> => {
    const { body } = await fetch(`${cluster.url("b")}/v1/watch?prefix=a/w/${query}`, { headers: { accept } });
    const seen = { text: "" };
    (async () => {
      for await (const bytes of body!) seen.text += new TextDecoder().decode(bytes);
    })().catch(() => {});
    return seen;
  };
  const formats = ["application/x-ndjson", "text/event-stream", "application/cbor-seq"];
  const [asked, unasked] = await Promise.all(
    ["&stalls=1", ""].map((query) => Promise.all(formats.map((accept) => read(query, accept)))),
  );
  using program = new Started(["kv", "watch", "a/w/", "--ndjson"], {
    env: { CARILLON_URL: cluster.url("b") },
  });
  await cluster.sleep(1_000);
  await block(cluster);
  await cluster.sleep(4_000);
  const event = '{"kind":"stalled","group":"c","forMs":2000,"key":"a/w/k"}\n';
  expect(asked![0]!.text).toContain(event);
  expect(asked![1]!.text).toContain(`event: stalled\ndata: ${event}\n`);
  expect(asked![2]!.text).toMatch(/stalled.*a\/w\/k/s);
  for (const { text } of [...unasked!, { text: program.printed.stdout }]) {
    expect([text.includes("caught-up"), text.includes("stalled")]).toEqual([true, false]);
  }
  expect(program.printed.stderr).toContain('waiting for group c to decide a write of "a/w/k" (2.0 s so far)');
});

slow.test("a listener names the group for which a message waits", async () => {
  await using cluster = await startThreeRegions("a", { hasArbiters: true });
  const groups = ["a", "b"].map((node) => {
    const named = new Set<string>();
    (async () => {
      for await (const event of cluster.node(node).deliveries(["a"])) {
        if (event.kind === "stalled") named.add(event.group);
      }
    })().catch(() => {});
    return named;
  });
  await cluster.node("a").multicast(["a", "c"], "decided");
  await cluster.sleep(200);
  cluster.isolate(["c", ...arbiters]);
  cluster.node("a").multicast(["a", "c"], "undecided").catch(() => {});
  await cluster.sleep(4_000);
  expect(groups.map((named) => [...named])).toEqual([["c"], ["c"]]);
});
