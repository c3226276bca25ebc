/** The program that opens docs/building/queues.md, through a second release, a rollback, a restore and a renamed consumer. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { open, type Queue } from "../../mod.ts";
import { fra, twoSites } from "../edge/cluster/two_sites.ts";
import type { Cluster } from "../harness/cluster.ts";
import { until } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const dayMs = 86_400_000;
const blocks = [...readFileSync("docs/building/queues.md", "utf8").matchAll(/```ts\n(.*?)\n```/gs)].map((
  [, code],
) => code!);
const first = blocks[0]!.replace(/^import .*/, "");

function compiled(code: string, ...parameters: string[]): (...args: unknown[]) => Promise<void> {
  const script = new Bun.Transpiler({ loader: "ts" }).transformSync(
    `async function run(${parameters}) {${code}\n}`,
  );
  return new Function(`${script}; return run`)();
}

function edited(code: string, from: string, to: string): string {
  expect(code).toContain(from);
  return code.replaceAll(from, to);
}

class Shop {
  /** Each job's text and key, in the order in which the handlers have got them. */
  readonly sent: [string, string][] = [];
  readonly cluster: Cluster;
  readonly mails: Queue;

  constructor(cluster: Cluster, mails: Queue) {
    this.cluster = cluster;
    this.mails = mails;
  }

  /** Returns a function that stops the program. */
  async start(code: string): Promise<() => Promise<void>> {
    let stop!: () => Promise<void>;
    await compiled(code, "open", "console", "process")(
      () => open(this.cluster.url(fra)),
      { log: (_: string, text: string, key: string) => this.sent.push([text, key]) },
      { once: (_: string, onSignal: typeof stop) => stop = onSignal },
    );
    return stop;
  }

  async send(text: string): Promise<void> {
    await this.mails.append(text);
    await until(`${text} is sent`, () => this.texts.includes(text));
  }

  get texts(): string[] {
    return this.sent.map(([text]) => text);
  }

  async run(...args: string[]): Promise<void> {
    const { code, stderr } = await this.cluster.carillon(fra, args);
    expect(code, stderr).toBe(0);
  }
}

test("the guide's program survives a release with another retention and schedule, and its rollback", async () => {
  await using cluster = await twoSites();
  const shop = new Shop(cluster, (await cluster.client(fra)).log("mails"));
  const settings = async () => [(await shop.mails.info()).retention, (await shop.mails.schedules())[0]!.cron];
  const stopFirst = await shop.start(first);
  await shop.send("ada");
  const stopSecond = await shop.start(
    edited(edited(first, "7 * 86_400_000", "86_400_000"), "0 7 *", "0 8 *"),
  );
  await shop.send("bob");
  await stopFirst();
  expect(await settings()).toEqual([{ ageMs: dayMs }, "0 8 * * *"]);
  await stopSecond();

  const stop = await shop.start(first);
  await shop.send("eve");
  await stop();
  expect(await settings()).toEqual([{ ageMs: 7 * dayMs }, "0 7 * * *"]);
  expect(shop.texts).toEqual(["ada", "bob", "eve"]);
});

test.each(["keep", "replace"])(
  "the guide's program survives a restore with %s of its deleted queue",
  async (existing) => {
    await using cluster = await twoSites();
    const shop = new Shop(cluster, (await cluster.client(fra)).log("mails"));
    const file = `${cluster.directory(fra)}.backup`;
    let stop = await shop.start(first);
    await shop.send("ada");
    await shop.mails.append("reminder", { id: "bob", delayMs: dayMs });
    const [reminder] = (await shop.mails.jobs({ id: "bob" })).jobs;
    await shop.run("backup", "save", file);
    await shop.send("eve");
    await stop();
    await shop.mails.delete({ insist: true });

    // It restarts before the restore, and its worker runs throughout.
    stop = await shop.start(first);
    await shop.run("backup", "restore", file, "--existing", existing);
    expect((await shop.mails.jobs()).jobs).toMatchObject([
      { key: reminder!.key, appendedId: "bob", state: "delayed", dueAtMs: reminder!.dueAtMs },
    ]);
    await shop.send("kim");
    await stop();
    expect(shop.texts).toEqual(["ada", "eve", "kim"]);
    // The last two have had the same offset.
    expect(new Set(shop.sent.map(([, key]) => key)).size).toBe(3);
  },
);

test("the guide's steps rename a consumer, and neither repeat nor lose a job", async () => {
  await using cluster = await twoSites();
  const shop = new Shop(cluster, (await cluster.client(fra)).log("mails"));
  const { mails } = shop;
  let stop = await shop.start(first);
  await mails.append("kept aside", { delayMs: 60_000 });
  await shop.send("ada");
  await shop.send("bob");
  await mails.retain({ records: 1 });
  await until("retention has passed the delayed job", async () => (await mails.info()).first === 2);
  await stop();
  await mails.appendAll(["retried", "waiting"]);
  const old = mails.consumer("mailer");
  await old.settle({ retry: [(await old.take()).jobs[0]!.id], afterMs: 20_000 });

  await compiled(blocks.at(-1)!, "reminders", "console")(mails, { log() {} });
  stop = await shop.start(edited(first, '"mailer"', '"notifier"'));
  await cluster.sleep(70_000);
  await stop();
  expect(shop.texts).toEqual(["ada", "bob", "waiting", "retried", "kept aside"]);
  expect(await mails.consumers()).toMatchObject([{ name: "notifier", waiting: 0 }]);
});
