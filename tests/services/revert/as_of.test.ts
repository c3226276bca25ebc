/** Reads at a time: in the library, over HTTP, and with wrong clocks. */
import { expect, test } from "bun:test";
import { wallBeginsAtMs } from "../../../core/ids.ts";
import { parseMoment } from "../../../services/call/arguments/moment.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { startThreeRegions } from "../../harness/three_regions.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { fill, started } from "./kit.ts";

onVirtualTime();

test.each([
  ["10m ago", 600],
  ["1h30m ago", 5_400],
  ["1h 30m ago", 5_400],
  ["10 minutes ago", 600],
  ["1 day 2 hours AGO", 93_600],
  ["500ms ago", 0.5],
  ["2 hrs ago", 7_200],
])("%s is an age", (text, seconds) => {
  expect(parseMoment(text)).toEqual({ kind: "ago", age: seconds * 1e6 });
});

test.each([
  ["2027-01-31T09:30:00Z", 999],
  ["2027-01-31 11:30+02:00", 999],
  ["2027-01-31T11:30:00 02:00", 999],
  ["2027-01-31 09:30:00 UTC", 999],
  ["2027-01-31 15:00:00 +0530", 999],
  ["2027-01-31 04:30:00-05", 999],
  ["2027-01-31T09:30:00,123456789+00:00", 123_456],
  ["2027-01-31t04:30:00.25-05:00", 250_999],
  ["2027-01-31T09:30:00.123456789z", 123_456],
  ["1801387800250", 250_999],
  [1801387800250, 250_999],
  ["1801387800", 999],
  ["1801387800.25", 250_999],
  ["2027-01-31T093000Z", 999],
  ["2027-01-31T093000Z-0a1b2c3d", 999],
  ["2027-01-31T093000Z-manual", 999],
])("%s is a time", (text, micros) => {
  const time = (Date.UTC(2027, 0, 31, 9, 30) - wallBeginsAtMs) * 1_000 + micros;
  expect(parseMoment(text as string)).toEqual({ kind: "time", time });
});

test.each([
  ["10m", 'write "10m ago"'],
  ["-10m", 'write "10m ago"'],
  ["10 ago", "an age such as"],
  ["1 month ago", "an age such as"],
  ["2027-01-31", "a time such as"],
  ["2027-01-31T09:30:00", "lacks a time zone"],
  ["2027-01-31 09:30 CET", "a time such as"],
  ["2027-02-30T09:30:00Z", "no such date"],
  ["2027-01-31T25:30:00Z", "no such date"],
  ["2027-02-30T093000Z", "no such date"],
  ["180138780", "a time such as"],
  [new Date(NaN), "valid Date"],
])("%p is refused", (moment, why) => {
  expect(() => parseMoment(moment)).toThrow(why);
});

slow.test("every read takes a time, embedded and over HTTP, also at a node without the replica", async () => {
  await using cluster = await startThreeRegions("a");
  await cluster.node("b").kv.put("b/k", "old");
  await cluster.sleep(1_000);
  const date = new Date(Date.now());
  await cluster.sleep(1_000);
  await cluster.node("b").txn().put("b/k", "new").put("b/l", "new").commit();
  for (const { kv } of [cluster.node("a"), await cluster.client("a")]) {
    // JavaScript may pass a `Date` or a number.
    const times = [date, date.getTime(), String(date.getTime()), date.toISOString()] as string[];
    for (const at of [...times, null]) {
      const options = (): { at: string } => ({ at: at ?? `${Date.now() - date.getTime()}ms ago` });
      expect((await kv.get("b/k", options()))!.text()).toBe("old");
      expect((await kv.getMany(["b/k", "b/l"], options())).map((one) => one?.text())).toEqual([
        "old",
        undefined,
      ]);
      expect((await kv.count(options())).count).toBe(4);
      expect((await kv.scan(options())).entries.map(({ key }) => key)).toEqual(["a/0", "b/0", "b/k", "c/0"]);
    }
    for (const after of times) {
      for await (const change of kv.watch({ key: "b/k" }, { after })) {
        expect(change.kind === "put" && change.entry.text()).toBe("new");
        break;
      }
    }
  }
});

test("the pages of a scan at an age keep one position", async () => {
  await using cluster = await started(1);
  const { kv } = await cluster.client("n1");
  await fill(cluster.node("n1"), "k", 3, () => "old");
  await cluster.sleep(2_000);
  await fill(cluster.node("n1"), "k", 3, () => "new");
  const texts: string[] = [];
  for await (const entry of kv.list({ at: "1s ago", limit: 1 })) {
    texts.push(entry.text());
    await cluster.sleep(2_000);
  }
  expect(texts).toEqual(["old", "old", "old"]);
});

test("a time slightly ahead is awaited, and the future is refused", async () => {
  await using cluster = await started(1);
  const { kv } = await cluster.client("n1");
  const read = kv.get("k", { at: new Date(Date.now() + 500).toISOString() });
  await cluster.sleep(100);
  await kv.put("k", "v");
  expect((await read)!.text()).toBe("v");
  for (
    const [at, why] of [[new Date(Date.now() + 60_000), "in the future"], [
      new Date(0),
      "before 2024",
    ]] as const
  ) {
    expect(await failure(kv.get("k", { at: at.toISOString() }))).toMatchObject({
      code: "bad-position",
      message: expect.stringContaining(why),
    });
  }
});

test("the merge rr refuses a time", async () => {
  await using cluster = await started(1, {}, { merge: "rr" });
  expect(await failure(cluster.node("n1").kv.get("k", { at: "1s ago" }))).toMatchObject({
    code: "bad-request",
    message: expect.stringContaining("merge rr"),
  });
});

test("`compacted` says how far the history reaches, as a time that can be read", async () => {
  await using cluster = await started(1, { serviceLimits: { historyBytes: 16 << 10 } });
  const { kv } = await cluster.client("n1");
  const at = new Date(Date.now());
  for (let round = 0; round < 100; round++) {
    await cluster.sleep(10);
    await kv.put("k", "v".repeat(2_000));
  }
  const { code, message, facts } = await failure(kv.get("k", { at: at.toISOString() }));
  const oldest = new Date(facts!["oldestAtMs"] as number);
  expect([code, oldest > at]).toEqual(["compacted", true]);
  expect(message).toContain(`${facts!["oldest"]} (${oldest.toISOString()})`);
  expect(await kv.get("k", { at: oldest.toISOString() })).not.toBe(null);
});

const hourMs = 3_600_000;

slow.test.each([
  ["one clock jumps ahead", ["n1"], hourMs],
  ["all clocks jump ahead", ["n1", "n2", "n3"], hourMs],
  ["all clocks jump back", ["n1", "n2", "n3"], -hourMs],
])("an age is real time after %s", async (_, nodes, byMs) => {
  await using cluster = await started(3, { simulation: { stepMs: 20 } });
  const { kv } = cluster.node("n1");
  await kv.put("k", "first");
  await cluster.sleep(6_000);
  await kv.put("k", "second");
  for (const node of nodes) cluster.machine(node).clock.step(byMs);
  await cluster.sleep(40_000);
  await kv.put("k", "third");
  const textAt = async (at: string): Promise<string | undefined> => (await kv.get("k", { at }))?.text();
  expect([await textAt("43s ago"), await textAt("37s ago"), await textAt("3s ago")])
    .toEqual(["first", "second", "second"]);
});
