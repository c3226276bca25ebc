/** Work queues with real processes: consumers that die, nodes that are killed and start again, and the program. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "../../../mod.ts";
import { RealCluster } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";
import { pathWith } from "../../readme/commands.ts";
import { blocksOf, examplesOf, Reader, runInShell } from "../../readme/console.ts";
import { type Ended, Running, runProgram } from "../../harness/program.ts";

/** Retries until there is a response, because a command may have been applied without one. */
async function withRetries<T>(work: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await work();
    } catch {
      await elapse(50, "back-off before a retry");
    }
  }
}

test(
  "consumers die and every node is killed once: nothing finished comes again, and nothing else is lost",
  async () => {
    await using cluster = await RealCluster.start({ durability: "sync" });
    const urls = cluster.nodes.map(({ url }) => url);
    await using writer = await open(urls);
    await writer.log("jobs").create();
    const count = 400;
    /** The position at which each record was finished, as far as its consumer knows. */
    const done = new Map<string, string>();
    let againAfterDone = 0;
    let isOver = false;

    /** Takes records until it crashes, abandoning the one that it holds. */
    const consumer = async (index: number): Promise<void> => {
      for (let session = 0; !isOver; session++) {
        await using client = await open([...urls.slice(index % 3), ...urls.slice(0, index % 3)], {
          nearest: false,
        });
        const jobs = client.log("jobs").consumer("c");
        for (let left = 5 + (index * 7 + session * 3) % 20; left > 0 && !isOver; left--) {
          try {
            const { jobs: [job], position } = await jobs.take({ leaseMs: 1_500, waitMs: 500, maxTries: 0 });
            if (job === undefined) continue;
            const text = job.text();
            if (position > (done.get(text) ?? position)) againAfterDone++;
            if (left === 1) break;
            const settled = await withRetries(() => jobs.settle({ done: [job.id] }));
            if (settled.lost.length === 0 && !done.has(text)) done.set(text, settled.position);
          } catch {
            // The node is gone. Whether it had handed out a record is not known.
            await elapse(50, "back-off before a retry");
          }
        }
        if (done.size === count) isOver = true;
      }
    };
    const consumers = Array.from({ length: 6 }, (_, index) => consumer(index));
    for (let first = 0; first < count; first += 100) {
      const batch = Array.from({ length: 100 }, (_, index) => `${first + index}`);
      const idempotencyKey = `batch ${first}`;
      await writer.log("jobs").appendAll(batch, { idempotencyKey, timeoutMs: 30_000 });
      const node = cluster.nodes[first / 100];
      if (node === undefined) continue;
      await node.kill();
      await elapse(300, "downtime of the node, during which consumers keep working");
      node.start();
      await node.ready();
    }
    await Promise.all(consumers);
    expect([done.size, againAfterDone]).toEqual([count, 0]);
    const info = await writer.log("jobs").consumer("c").info();
    expect(info).toMatchObject({ waiting: 0, leased: 0, done: count, failed: 0, needed: count });
    expect(info.retried).toBeGreaterThan(0);
  },
);

test("a loop continues when its only node is restarted, and ends when its client is closed", async () => {
  await using cluster = await RealCluster.start({ nodes: 1 });
  const node = cluster.nodes[0]!;
  const client = await open(node.url);
  await client.log("jobs").create();
  const jobs = client.log("jobs").consume("c");
  const isPolling = async (): Promise<boolean> =>
    /^carillon_admission_streams [1-9]/m.test(await (await fetch(`${node.url}/metrics`)).text());
  const next = jobs.next();
  await until("the long poll is open", isPolling);
  node.signal("SIGTERM");
  await node.exited();
  node.start();
  await node.ready();
  await client.log("jobs").append("after");
  const job = (await next).value!;
  await job.done();
  expect([job.text(), job.tries]).toEqual(["after", 1]);
  const last = jobs.next().then(() => "more", (error) => error.code);
  await until("the long poll is open", isPolling);
  await client.close();
  expect(await last).toBe("closed");
}, 60_000);

describe("the program", () => {
  let node: Running;
  let directory: string;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), "carillon-queue-"));
    node = await Running.start(["dev", "--port", "0", "--data", join(directory, "data")]);
  });
  afterAll(async () => {
    await node[Symbol.asyncDispose]();
    await rm(directory, { recursive: true, force: true });
  });
  const carillon = (...args: string[]): Promise<Ended> =>
    runProgram(args, { env: { CARILLON_URL: node.url } });

  test("takes what is too long for a URL: the ids of a thousand jobs, and a whole stack trace", async () => {
    await using client = await open(node.url);
    const log = client.log("many");
    await log.create();
    await log.appendAll(Array(1_000).fill("x"));
    const { jobs: [first, ...rest] } = await log.consumer("c").take({ limit: 1_000 });
    const reason = "at line 1\n".repeat(3_000);
    expect(await log.consumer("c").settle({ fail: [first!.id], reason })).toMatchObject({ lost: [] });
    expect(await log.consumer("c").settle({ done: rest.map(({ id }) => id) })).toMatchObject({ lost: [] });
    expect(await log.consumer("c").info()).toMatchObject({ done: 999, failed: 1, leased: 0 });
    const { records } = await client.log("many-failed").read();
    expect(records[0]!.json()).toMatchObject({ text: "x", reason });
  });

  test("runs a command for each record, and again where that fails", async () => {
    await carillon("log", "append", "jobs", "--create", "good", "bad", "fine");
    const script = 'read line; echo "$line $CARILLON_OFFSET $CARILLON_TRIES"; test "$line" != bad';
    const consumed = await carillon(
      ...["queue", "work", "jobs", "--as", "mailer", "--max-tries", "2", "--retry-after", "100ms"],
      ...["--count", "4", "--", "sh", "-c", script],
    );
    expect(consumed).toEqual({
      code: 0,
      stdout: "good 0 1\nbad 1 1\nfine 2 1\nbad 1 2\n",
      stderr: "record 1: the command ended with 1; retrying in 0.1 s\n" +
        "record 1: the command ended with 1; moved to the dead-letter log\n",
    });
    const [failed] = JSON.parse((await carillon("log", "read", "jobs-failed", "--json")).stdout);
    expect(JSON.parse(failed.text)).toEqual({
      key: expect.stringMatching(/^1-[0-9a-f]{24}$/),
      appendedAtMs: expect.any(Number),
      log: "jobs",
      offset: 1,
      consumer: "mailer",
      tries: 2,
      reason: "the command ended with 1",
      type: "text/plain;charset=utf-8",
      text: "bad",
    });
    const [consumer] = JSON.parse((await carillon("queue", "ls", "jobs", "--json")).stdout);
    expect(consumer).toMatchObject({ name: "mailer", waiting: 0, leased: 0, done: 2, retried: 1, failed: 1 });
  });

  test("reports a missing command and releases the record", async () => {
    await carillon("log", "append", "jobs", "later");
    const consumed = await carillon("queue", "work", "jobs", "--as", "mailer", "--", "no-such-program");
    expect([consumed.code, consumed.stderr]).toEqual([
      127,
      expect.stringContaining('Cannot run "no-such-program"'),
    ]);
    const lease = await carillon("queue", "work", "jobs", "--as", "mailer", "-n", "1", "--", "cat");
    expect([lease.code, lease.stdout]).toEqual([0, "later"]);
  });

  test("seeks a consumer", async () => {
    const seek = (place: string): Promise<Ended> =>
      carillon("queue", "seek", "jobs", "mailer", place, "--insist");
    expect((await seek("tail-2")).stdout).toBe("mailer resumes at record 2\n");
    const work = ["queue", "work", "jobs", "--as", "mailer", "-n", "2", "--", "sh", "-c"];
    expect((await carillon(...work, "echo $CARILLON_OFFSET")).stdout).toBe("2\n3\n");
    expect((await seek("4")).stdout).toBe("mailer resumes at record 4\n");
    expect((await seek("5")).stderr).toContain(
      'Cannot move consumer "mailer" of log "jobs" to 5: its tail is 4',
    );
    expect((await seek("new")).stderr).toContain('must be an offset or tail-N, not "new"');
  });

  test("forgets a consumer, and deletes a log", async () => {
    expect((await carillon("queue", "forget", "jobs", "mailer", "--insist")).stdout).toBe("forgot mailer\n");
    expect((await carillon("queue", "forget", "jobs", "mailer")).stdout).toBe(
      "there was no consumer mailer\n",
    );
    expect((await carillon("log", "delete", "jobs", "--insist")).stdout).toBe("deleted jobs\n");
    expect((await carillon("log", "delete", "jobs")).stdout).toBe("there was no log jobs\n");
    expect((await carillon("log", "info", "jobs")).code).toBe(3);
    expect((await carillon("queue", "work", "jobs", "--", "cat")).stderr).toContain("--as NAME");
  });

  test("docs/building/queues.md shows what is printed", async () => {
    const page = await Bun.file(join(import.meta.dir, "../../../docs/building/queues.md")).text();
    const examples = examplesOf(page);
    expect(examples.length).toBeGreaterThan(10);
    await carillon("log", "delete", "jobs-failed");
    const url = new URL(node.url).host;
    const replacements = new Map([["localhost:4100", url], ["tee job", `tee ${directory}/job`], [
      "' job)",
      `' ${directory}/job)`,
    ]]);
    const printed = await runInShell(examples, replacements, {
      PATH: pathWith(directory),
      CARILLON_URL: node.url,
    });
    const reader = new Reader();
    expect(examples.flatMap((example, at) => reader.compare(example, printed[at]!) ?? [])).toEqual([]);

    const program = join(directory, "worker.ts");
    const [code] = blocksOf(page, "ts");
    const library = JSON.stringify(join(import.meta.dir, "../../../mod.ts"));
    await Bun.write(program, code!.replace('"@carillon/carillon"', library).replace("localhost:4100", url));
    await carillon("log", "create", "mails");
    await carillon("log", "append", "mails", "ada");
    await using child = Bun.spawn([process.execPath, program], { stderr: "pipe" });
    const { value } = await child.stdout.getReader().read();
    child.kill("SIGTERM");
    expect([new TextDecoder().decode(value), await child.exited, await new Response(child.stderr).text()])
      .toEqual([
        expect.stringMatching(/^sent to ada 0-[0-9a-f]{24}\n$/),
        0,
        "",
      ]);
  });
});
