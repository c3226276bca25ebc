/** `carillon kv revert` as a user sees it. Every command that it prints is run through a shell. */
import { expect, test } from "bun:test";
import { run } from "../../../edge/cli/run.ts";
import { ownSystem } from "../../../edge/cli/system.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { fill, now, started, state } from "../../services/revert/kit.ts";
// The command imports these on first use. Virtual time would race ahead meanwhile, and move "10s ago".
import "../../../edge/cli/connect.ts";
import "../../../edge/cli/data/options.ts";
import "../../../edge/cli/data/revert.ts";

onVirtualTime();

/** All that a terminal gets. */
async function typed(
  line: string,
  environment: Record<string, string> = {},
): Promise<[code: number, text: string]> {
  const words = Bun.spawnSync(["sh", "-c", `printf '%s\\0' ${line}`]).stdout.toString().split("\0").slice(
    1,
    -1,
  );
  let text = "";
  const code = await run(words, { NO_COLOR: "1", ...environment }, {
    ...ownSystem,
    write: (_, data) => Promise.resolve(void (text += data)),
    isTerminal: () => true,
    columns: () => 120,
  });
  return [code, text];
}

const at = (cluster: Cluster): Record<string, string> => ({ CARILLON_URL: cluster.url("n1") });
const lastCommand = (text: string): string => text.slice(text.lastIndexOf("carillon kv revert")).trim();
const general = (text: string): string =>
  text.replace(/\d+ keys so far\r/g, "").replace(/[0-9a-f]{20}/g, "POSITION").replace(
    /20\d\d-\S+Z/g,
    "TIME",
  );

test("a dry run shows the changes and the command that makes them, which prints its undo", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  await node.txn().put("tenant/42/plan", "pro").put("tenant/42/owner", "ada").put("tenant/43/plan", "pro")
    .commit();
  await cluster.sleep(11_000);
  await node.txn().put("tenant/42/plan", "free").delete("tenant/42/owner").put("tenant/42/x", "oops")
    .put("tenant/43/plan", "free").commit();
  const mistaken = await state(node.kv);

  const [code, dry] = await typed(
    'carillon kv revert --prefix tenant/42/ --to "10s ago" --dry-run',
    at(cluster),
  );
  expect([code, general(dry)]).toEqual([
    0,
    `\
ACTION    KEY              BEFORE  AFTER
restore   tenant/42/plan   free    pro
recreate  tenant/42/owner  -       ada
delete    tenant/42/x      oops    -

Dry run: reverting to TIME would restore 1 key, recreate 1 key, delete 1 key, atomically.
To apply it:
  carillon kv revert --prefix tenant/42/ --to POSITION
`,
  ]);
  expect(await state(node.kv)).toEqual(mistaken);

  await cluster.sleep(11_000);
  const [, done] = await typed(lastCommand(dry), at(cluster));
  expect(general(done)).toContain(
    "Reverted to TIME, atomically: restored 1 key, recreated 1 key, deleted 1 key.\n",
  );
  expect(await state(node.kv)).toEqual({
    "tenant/42/owner": "ada",
    "tenant/42/plan": "pro",
    "tenant/43/plan": "free",
  });
  expect(general((await typed(lastCommand(dry), at(cluster)))[1]))
    .toBe("Nothing to revert: no key differs from what it was at TIME.\n");
  await typed(lastCommand(done), at(cluster));
  expect(await state(node.kv)).toEqual(mistaken);
});

slow.test("of thousands of keys, a terminal gets a few of each action, and a pipe gets all", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  const to = await fill(node, "t/", 2_500, () => "v");
  await node.txn().deleteRange({ prefix: "t/" }).put("t/new", "v").commit();
  const [, dry] = await typed(`carillon kv revert --prefix t/ --to ${to} --dry-run`, at(cluster));
  expect(general(dry).split("\n").slice(10).join("\n")).toBe(`\
recreate  t/00009          -       v
recreate  … and 2490 more
delete    t/new            v       -

Dry run: reverting to TIME would recreate 2500 keys, delete 1 key, in 3 transactions, not atomically.
To list all keys:
  carillon kv revert --prefix t/ --to POSITION --dry-run | less
To apply it:
  carillon kv revert --prefix t/ --to POSITION
`);
  const piped = (...more: string[]) =>
    cluster.carillon("n1", ["kv", "revert", "--prefix", "t/", "--to", to, ...more]);
  const rows = (await piped("--dry-run")).stdout.split("\n");
  expect([rows.length, rows[0], rows.at(-2)]).toEqual([2_502, "recreate\tt/00000\t", "delete\tt/new\t"]);
  const documents = (await piped("--dry-run", "--ndjson")).stdout.trim().split("\n");
  expect([documents.length, JSON.parse(documents[0]!)]).toEqual([2_501, {
    key: "t/00000",
    action: "recreated",
  }]);
  const { stdout, stderr } = await piped("--json");
  expect(JSON.parse(stdout)).toMatchObject({
    to,
    recreated: 2_500,
    deleted: 1,
    transactions: 3,
    cursor: null,
  });
  expect(stderr).toContain(
    `not atomic. If it is interrupted, repeat it:\n  carillon kv revert --prefix t/ --to ${to}\n`,
  );
});

test.each([
  ["it's $HOME *", `--prefix "it's \\$HOME" --insist`],
  ["-dash", "--prefix=-d --insist"],
  ["-dash", "-- -dash"],
  ["a b", "'a b'"],
  ["deno/app/\x02eu\0", "--deno app/eu"],
  ["k", "--start j --end l"],
  ["k", "--everything"],
])("the printed command works for the key %j with %s, and keeps --url", async (key, range) => {
  await using cluster = await started(1);
  const { kv } = cluster.node("n1");
  await kv.put(key, "v");
  const to = await now(kv);
  await kv.delete(key);
  const [, dry] = await typed(`carillon kv revert --url ${cluster.url("n1")} --dry-run --to ${to} ${range}`);
  expect((await typed(lastCommand(dry)))[0]).toBe(0);
  expect(await state(kv)).toEqual({ [key]: "v" });
});

test("a time before all of the keys is refused, and the printed commands delete them", async () => {
  await using cluster = await started(1);
  const { kv } = cluster.node("n1");
  await kv.put("tenant/41/plan", "pro");
  await cluster.sleep(4_000);
  await kv.put("tenant/42/plan", "pro");
  const [code, text] = await typed('carillon kv revert --prefix tenant/42/ --to "2s ago"', at(cluster));
  expect([code, text]).toEqual([2, expect.stringContaining("none of them existed at that time")]);
  const [, dry] = await typed(lastCommand(text), at(cluster));
  expect(await state(kv, "tenant/42/")).toEqual({ "tenant/42/plan": "pro" });
  await typed(lastCommand(dry), at(cluster));
  expect(await state(kv)).toEqual({ "tenant/41/plan": "pro" });
});

test("if the history falls short, it offers the oldest state that it has", async () => {
  await using cluster = await started(1, { serviceLimits: { historyBytes: 16 << 10 } });
  for (let round = 0; round < 100; round++) await cluster.node("n1").kv.put("k", `${round}`.repeat(1_000));
  const [code, text] = await typed('carillon kv revert k --to "10m ago"', at(cluster));
  expect([code, general(text)]).toEqual([
    4,
    `\
✗ Cannot revert these keys that far: their history reaches back only to POSITION (TIME); nothing was changed
  try: carillon kv revert k --to POSITION --dry-run
`,
  ]);
  expect((await typed(lastCommand(text), at(cluster)))[1]).toContain("would restore 1 key");
});

test.each([
  ["--prefix t/", "--to is required"],
  ["--prefix t/ --to 10m", 'write "10m ago"'],
  ['--to "1m ago"', "specify either"],
  ['k --prefix t/ --to "1m ago"', "specify either"],
  ['--prefix "" --to "1m ago"', "--prefix"],
])("kv revert %s is a usage error", async (words, why) => {
  await using cluster = await started(1);
  expect(await typed(`carillon kv revert ${words}`, at(cluster))).toEqual([2, expect.stringContaining(why)]);
});

test("status says that the history of moved keys begins at their move", async () => {
  await using cluster = await started(1, {}, { groups: [{ name: "eu", keys: [{}] }, { name: "us" }] });
  const { kv, admin } = await cluster.client("n1");
  await kv.put("t/a", "first");
  await admin.moveKeys("us", { prefix: "t/" });
  await until("the move is complete", async () => (await admin.config()).moves!.length === 0);
  const [, text] = await typed("carillon status", at(cluster));
  expect(text).toContain("History: eu complete, us complete (moved keys only since their move)");
});

test("a revert that has skipped keys says so first", async () => {
  await using cluster = await started(1);
  const node = cluster.node("n1");
  const to = await fill(node, "t/", 1, () => "old");
  await fill(node, "t/", 1, () => "bad");
  await using _ = await node.kv.lock("t/job");
  const [code, text] = await typed(`carillon kv revert --prefix t/ --to ${to}`, at(cluster));
  expect([code, text.split("\n")[0]]).toEqual([0, "warning: the revert skipped 1 key (belongs to a lock)"]);
});

test("beside a busy writer it fails, and prints the command that repeats it", async () => {
  await using cluster = await started(2, { delayMs: () => 20 });
  const { kv } = cluster.node("n2");
  const { version: to } = await kv.increment("t/n");
  const writes = [kv.increment("t/n")];
  const timer = setInterval(() => writes.push(kv.increment("t/n")), 10);
  const [code, text] = await typed(`carillon kv revert --prefix t/ --to ${to}`, at(cluster));
  clearInterval(timer);
  await Promise.all(writes);
  expect([code, text]).toEqual([
    4,
    expect.stringContaining('"t/n" was written during the revert; nothing was changed'),
  ]);
  await typed(lastCommand(text), at(cluster));
  expect(await state(kv)).toEqual({ "t/n": "1" });
});
