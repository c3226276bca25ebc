/** State machines and `erase`: the partners of an erased partition, and its own replicas. */
import { expect, spyOn, test } from "bun:test";
import type { Carillon } from "../../../../mod.ts";
import { type Machine, stateMachine } from "../../../../state-machine.ts";
import { failure } from "../../../harness/failure.ts";
import { reaching } from "../../../harness/marks.ts";
import { slow } from "../../../harness/slow.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { amounts, prefix, start } from "./kit.ts";

onVirtualTime();

const [leaving, staying] = [`${prefix}bank`, "tenant/5/bank"];
const both = [leaving, staying];
const quiet = { onError: () => {} };

/** Remembers what each command has got from the other partition, in two rounds. */
function recorder(): Machine<string, unknown[]> & { seen: unknown[] } {
  return {
    rulesVersion: 1,
    seen: [],
    async apply(_, { exchange, partitions }) {
      if (partitions.length === 1) return this.seen;
      for (const round of [1, 2]) this.seen.push((await exchange(round))[leaving] ?? "none");
      return this.seen;
    },
    snapshot() {
      return this.seen;
    },
    async restore(items) {
      this.seen = await Array.fromAsync(items);
    },
  };
}

/** Both partitions complete one command, and are stopped before the second. */
async function interrupted(db: Carillon) {
  const bank = stateMachine<string, unknown[]>(db, { partitions: both });
  const replicas = await Promise.all(both.map((partition) => bank.serve(partition, recorder(), quiet)));
  await bank.call(both, "transfer");
  await Promise.all(replicas.map((replica) => replica.stop()));
  expect((await failure(bank.call(both, "transfer", { timeoutMs: 1_000 }))).outcome).toBe("applied");
  return bank;
}

slow.test.each(["before", "after"])(
  "a partner that starts %s the erase continues, and all its replicas agree",
  (when) =>
    reaching(["erase: tells a partner", "state machine: a partner was erased"], async () => {
      await using cluster = await start({ fra: 1, sin: 1 });
      const db = await cluster.client(1);
      await db.place(prefix, "sin");
      const bank = await interrupted(db);
      const machines = [recorder(), recorder(), recorder()];
      const serve = (at: number) => bank.serve(staying, machines[at]!, { ...quiet, snapshotEvery: 1e9 });
      const early = when === "before" ? await serve(0) : null;
      // More than a replica reads ahead.
      for (let count = 0; count < 4; count++) {
        await failure(bank.call(staying, "x".repeat(700_000), { timeoutMs: 500 }));
      }
      await cluster.sleep(120_000);
      const named = { partners: [staying], warnings: [{ kind: "has-partners" }] };
      expect(await db.erase(prefix, { dryRun: true })).toMatchObject(named);
      expect(await db.erase(prefix)).toMatchObject(named);
      await using _first = early ?? await serve(0);
      await using _second = await serve(1);
      expect(await bank.call(staying, "own", { timeoutMs: 6_000 })).toEqual([1, 2, "none", "none"]);
      await using _replay = await serve(2);
      await cluster.sleep(2_000);
      expect(machines.map(({ seen }) => seen)).toEqual(machines.map(() => [1, 2, "none", "none"]));
      expect(await amounts(db)).toEqual([0, 0]);

      // The report does not apply to the next tenant of that name.
      await failure(bank.call(both, "transfer"));
      await db.log(`${leaving}/commands`).create();
      await (await bank.serve(leaving, recorder(), quiet)).stop();
      await failure(bank.call(both, "transfer", { timeoutMs: 5_000 }));
      await using _next = await bank.serve(leaving, recorder(), quiet);
      expect((await bank.call(staying, "own", { timeoutMs: 30_000 })).slice(4)).toEqual([1, 2]);
    })(),
);

/** The erased partition has sent its values to `staying`, and none to the third partition, before its replica stops. */
async function partlySent(db: Carillon) {
  const third = "tenant/6/bank";
  const all = [...both, third];
  const bank = stateMachine<string, unknown[]>(db, { partitions: all });
  const cutOff = new Proxy(db, {
    get(_, name: keyof Carillon) {
      if (name !== "log") return typeof db[name] === "function" ? db[name].bind(db) : db[name];
      return (log: string) =>
        log !== `${third}/commands` ? db.log(log) : {
          append: (_: unknown, { signal }: { signal: AbortSignal }) =>
            new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason))),
        };
    },
  });
  const single = () => ({
    ...recorder(),
    async apply(_, { exchange, partitions }) {
      if (partitions.length > 1) this.seen.push((await exchange(1))[leaving] ?? "none");
      return this.seen;
    },
  } satisfies ReturnType<typeof recorder>);
  const own = await stateMachine<string, unknown[]>(cutOff, { partitions: all }).serve(
    leaving,
    single(),
    quiet,
  );
  const [first, second] = await Promise.all(
    [staying, third].map((name) => bank.serve(name, single(), quiet)),
  );
  await failure(bank.call(all, "transfer", { timeoutMs: 2_000 }));
  await own.stop();
  expect(await bank.call(staying, "own")).toEqual([1]);
  const stop = async () => void await Promise.all([first!.stop(), second!.stop()]);
  return { bank, third, single, first: first!, [Symbol.asyncDispose]: stop };
}

slow.test(
  "a value that only one of two partners has received reaches the other",
  reaching(["erase: forwards a value to a partner"], async () => {
    await using cluster = await start({ fra: 1 });
    const db = cluster.node(1);
    await using sent = await partlySent(db);
    expect(await db.erase(prefix)).toMatchObject({ partners: [sent.third], warnings: [{}] });
    expect(await sent.bank.call(sent.third, "own", { timeoutMs: 60_000 })).toEqual([1]);
  }),
);

slow.test("partners that a full disk has kept waiting get the same value when the erase is repeated", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  await using sent = await partlySent(db);
  const { disks, orderer } = cluster.running(1);
  disks.setFull(orderer.full = true);
  await cluster.sleep(2_000);
  expect((await db.erase(prefix)).warnings?.at(-1)?.text).toContain("still waits; make room there");
  disks.setFull(orderer.full = false);
  await cluster.sleep(2_000);
  await db.erase(prefix);
  expect(await sent.bank.call(sent.third, "own", { timeoutMs: 60_000 })).toEqual([1]);
});

slow.test("the first value in a partner's log applies after an erase too, as in the library of 0.5.0", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  const all = [...both, "tenant/6/bank"];
  const bank = stateMachine<string, unknown[]>(db, { partitions: all });
  for (const name of all) await (await bank.serve(name, recorder(), quiet)).stop();
  await failure(bank.call(all, "transfer", { timeoutMs: 500 }));
  await db.erase(prefix);
  const commands = db.log(`${staying}/commands`);
  const [command] = (await commands.read({ rawTimes: true })).records;
  const of = `${JSON.parse(command!.text()).id}@${command!.appendedAtMs}`;
  await commands.append(JSON.stringify({ kind: "value", of, round: 0, from: leaving, value: "late" }));
  await using _staying = await bank.serve(staying, recorder(), quiet);
  await using _third = await bank.serve(all[2]!, recorder(), quiet);
  expect(await bank.call(staying, "own", { timeoutMs: 60_000 })).toEqual(["late", "none"]);
});

slow.test("a partner gets no value of a command that it has only copied", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  const partitions = [...both, "tenant/6/bank"];
  for (const name of partitions) {
    for (const log of ["commands", "results"]) await db.log(`${name}/${log}`).create();
  }
  const command = (partitions: string[]) => JSON.stringify({ id: "a", partitions });
  await db.txn().append(`${staying}/commands`, command(both)).append(
    "tenant/6/bank/commands",
    command(partitions),
  )
    .commit();
  const { appendedAtMs } = (await db.log(`${staying}/commands`).read({ rawTimes: true })).records[0]!;
  await db.log(`${staying}/commands`).append(
    JSON.stringify({ kind: "value", of: `a@${appendedAtMs}`, round: 0, from: leaving, value: "secret" }),
  );
  await db.erase(prefix);
  const { records } = await db.log("tenant/6/bank/commands").read();
  expect(records.map((record) => JSON.parse(record.text()).of)).toEqual([undefined, "erased"]);
});

slow.test("if the log that had that value is trimmed, the other waits for its operator", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  await using sent = await partlySent(db);
  const { bank, third, first } = sent;
  await first.snapshot();
  await failure(bank.call([leaving, third], "transfer", { timeoutMs: 500 }));
  await db.log(`${staying}/commands`).trim(first.offset - 1);
  expect((await db.erase(prefix)).warnings?.at(-1)?.text).toContain("follow the advice that its calls get");
  const { message } = await failure(bank.call(third, "own", { timeoutMs: 120_000 }));
  expect((await cluster.carillon(1, /carillon (machine skip .* --force)/.exec(message)![1]!.split(" "))).code)
    .toBe(0);
  // The command after the skipped one has waited too.
  await cluster.sleep(10_000);
  await db.erase(prefix);
  expect(await bank.call(third, "own", { timeoutMs: 120_000 })).toEqual(["none"]);
});

test("a replica without a cursor does not create an erased partition again, until its log is created", async () => {
  await using cluster = await start({ fra: 1, sin: 1 });
  await cluster.node(1).place(prefix, "sin");
  const db = await cluster.client(1);
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  const restart = async (partition: string) =>
    await (await stateMachine(db, { partitions: [partition] }).serve(partition, recorder(), quiet)).stop();
  await restart(leaving);
  await db.erase(prefix);
  const { code, facts, message } = await failure(restart(leaving));
  expect([code, facts["isErased"], await amounts(db)]).toEqual(["not-found", true, [0, 0]]);
  expect((await cluster.carillon(1, /carillon (log create \S+)/.exec(message)![1]!.split(" "))).code).toBe(0);
  await restart(leaving);
  await restart(`${prefix}new`);
  expect(await amounts(db)).toEqual([0, 8]);

  // Neither a deleted log nor its generation is a sign of an erase.
  await restart(staying);
  await db.log(`${staying}/commands`).delete();
  await restart(staying);
  expect(warn.mock.calls).toEqual([]);
});

test("only a caller that may see a partner learns its name", async () => {
  await using cluster = await start({ fra: 1 }, { options: () => ({ token: "root" }) });
  const node = cluster.node(1);
  await interrupted(node);
  const dryRun = async (name: string, logs: string) => {
    const grants = [{ kind: "keys", prefix, rights: ["erase"] }, {
      kind: "logs",
      prefix: logs,
      rights: ["read"],
    }] as const;
    const { token } = await node.admin.createToken(name, { grants });
    return await (await cluster.client(1, token!)).erase(prefix, { dryRun: true });
  };
  const hidden = await dryRun("own", prefix);
  expect([JSON.stringify(hidden).includes("tenant/5"), hidden.warnings?.[0]?.text]).toEqual([
    false,
    expect.stringContaining("1 partition outside the prefix has an unfinished command"),
  ]);
  expect((await dryRun("all", "tenant/")).partners).toEqual([staying]);
});

slow.test("a dry run does not wait for another region, and says what it could not check", async () => {
  await using cluster = await start({ fra: 2, sin: 1 });
  const db = cluster.node(1);
  await db.place("tenant/5/", "sin");
  await interrupted(db);
  cluster.kill("sin-1");
  expect((await db.erase(prefix, { dryRun: true })).warnings).toMatchObject([
    { text: expect.stringContaining("could not be read in time") },
  ]);
});

slow.test.each(["a new replica", "a skip"])(
  "without an erase, a missing log releases no partner, but %s does",
  async (remedy) => {
    await using cluster = await start({ fra: 1 });
    const db = cluster.node(1);
    const bank = await interrupted(db);
    for (const name of ["commands", "results", "snapshots", "notices"]) {
      await db.log(`${leaving}/${name}`)
        .delete();
    }
    await using _replica = await bank.serve(staying, recorder(), quiet);
    const { message } = await failure(bank.call(staying, "own", { timeoutMs: 60_000 }));
    expect(message).toContain("whose logs do not exist");
    await using _new = remedy === "a skip" ? null : await bank.serve(leaving, recorder(), quiet);
    if (remedy === "a skip") {
      const command = /carillon (machine skip .* --force)/.exec(message)![1]!;
      expect((await cluster.carillon(1, command.split(" "))).code).toBe(0);
    }
    expect(await bank.call(staying, "own", { timeoutMs: 300_000 }))
      .toEqual(remedy === "a skip" ? [1, 2] : [1, 2, "none", "none"]);
  },
);

slow.test("a partner on a full disk does not block the erase, which says that it still waits", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  const bank = await interrupted(db);
  const { disks, orderer } = cluster.running(1);
  disks.setFull(orderer.full = true);
  await cluster.sleep(2_000);
  expect((await db.erase(prefix)).warnings?.at(-1)?.text).toContain("still waits; make room there");
  disks.setFull(orderer.full = false);
  await cluster.sleep(2_000);
  await using _replica = await bank.serve(staying, recorder(), quiet);
  expect((await failure(bank.call(staying, "own"))).message).toContain(
    "If an erase has deleted them, repeat it",
  );
  await db.erase(prefix);
  expect(await bank.call(staying, "own", { timeoutMs: 60_000 })).toEqual([1, 2, "none", "none"]);
});

test("a replica with the state of an erased tenant creates nothing, and one without it begins again", async () => {
  await using cluster = await start({ fra: 1 });
  const db = cluster.node(1);
  const bank = stateMachine<string, unknown[]>(db, { partitions: both });
  let cursor: string | null = null;
  const durable = (from: string | null) => ({
    ...recorder(),
    cursor: from,
    commit: (next: string) => void (cursor = next),
  });
  const replica = await bank.serve(leaving, durable(null), quiet);
  await bank.call(leaving, "own");
  await replica.stop();
  await db.erase(prefix);
  const old = cursor;
  const error = await failure(bank.serve(leaving, durable(old), quiet));
  expect([error.facts["reason"], error.message, await amounts(db)]).toEqual([
    "rolled-back",
    expect.stringContaining("start the replica without its state and cursor"),
    [0, 0],
  ]);
  await db.log(`${leaving}/commands`).create();
  await using _new = await bank.serve(leaving, durable(null), quiet);
  expect(await bank.call(leaving, "own")).toEqual([]);
  expect((await failure(bank.serve(leaving, durable(old), quiet))).facts["reason"]).toBe("rolled-back");
});
