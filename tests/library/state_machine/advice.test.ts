/** Follows the advice of a replica's errors, where the tests of each failure do not. */
import { expect, test } from "bun:test";
import { Buffer } from "node:buffer";
import { writeFileSync } from "node:fs";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { errorOf, type Ledger, ledger, startLedgers } from "./ledger.ts";

onVirtualTime();

type Scene = Awaited<ReturnType<typeof startLedgers>>;

async function runCommandIn(scene: Scene, message: string): Promise<void> {
  const words = message.split("carillon ").at(-1)!.split(" ");
  expect(await scene.cluster.carillon("n1", words)).toMatchObject({ code: 0 });
}

test.each(["restore", "commit", "snapshot"])(
  "a replica whose `%s` has failed continues once it is corrected",
  async (method) => {
    await using scene = await startLedgers();
    const { kill } = await scene.serve(ledger(1));
    await scene.call("deposit");
    kill();
    const durable = { cursor: null, commit() {} };
    const broken = ledger(1, { ...durable, [method]: () => Promise.reject(new Error("broken")) });
    const { message } = await scene.serve(broken).then(errorOf, (error) => error);
    expect(message).toMatch(
      new RegExp(`\`${method}\` has failed.*correct the cause, and start the replica again`),
    );
    await scene.serve(ledger(1, durable));
    expect(await scene.call("balance")).toBe(100);
  },
);

test("a store of another partition is refused, and an empty one works", async () => {
  await using scene = await startLedgers();
  const store = { cursor: null as string | null, commit: (cursor: string) => void (store.cursor = cursor) };
  const { replica } = await scene.serve(ledger(1, store), "b/m");
  await scene.machine.call("b/m", "deposit");
  await replica.stop();
  expect((await failure(scene.serve(ledger(1, store)))).message).toEndWith("its own store, or an empty one");
  await scene.serve(ledger(1, { ...store, cursor: null }));
  expect(await scene.call("balance")).toBe(0);
});

slow.test.each(["a corrected `restore`", "a new version", "the command"])(
  "a snapshot that is not reproduced is resolved by %s",
  async (remedy) => {
    await using scene = await startLedgers();
    const { replica } = await scene.serve(ledger(1));
    await scene.call("deposit");
    await replica.stop();
    const other: Partial<Ledger> = {
      snapshot() {
        return ["more", this.balance];
      },
    };
    const { message } = await failure(scene.serve(ledger(1, other)));
    expect(message).toContain("other items need a new version");
    if (remedy === "the command") await runCommandIn(scene, message);
    await scene.serve(
      remedy === "a corrected `restore`" ? ledger(1) : ledger(remedy === "a new version" ? 2 : 1, other),
    );
    expect(await scene.call("balance")).toBe(100);
  },
);

slow.test.each(["that version", "a higher version", "the command"])(
  "a rollback that was not declared is resolved by %s",
  async (remedy) => {
    await using scene = await startLedgers();
    const { replica } = await scene.serve(ledger(2, { readableFrom: undefined }));
    await scene.call("deposit");
    await replica.stop();
    const { reported } = await scene.serve(ledger(1));
    const queued = scene.call("balance");
    const message = await until("it reports", () => reported[0]);
    expect(message).toContain("Start version 2 again, or deploy the old rules under a higher version");
    if (remedy === "the command") await runCommandIn(scene, message);
    else await scene.serve(remedy === "that version" ? ledger(2) : ledger(3, { fee: 0 }));
    expect(await queued).toBe(99);
  },
);

test.each(["that code", "its rules"])(
  "an exchange that another version has begun is finished by %s",
  async (remedy) => {
    await using scene = await startLedgers();
    await (await scene.serve(ledger(1), "b/m")).replica.stop();
    const { kill } = await scene.serve(ledger(1));
    const call = scene.machine.call(["a/m", "b/m"], { say: 1 }, { timeoutMs: 60_000 });
    await scene.sleep(500);
    kill();
    const apply: Ledger["apply"] = (_, { exchange, version }) => exchange(version).then(() => true);
    const { message } = await errorOf(await scene.serve(ledger(2, { apply })));
    expect(message).toContain("start that code once, or keep its rules with `earlierVersions`");
    await scene.serve(ledger(1), "b/m");
    await scene.serve(remedy === "that code" ? ledger(1) : ledger(2, { apply, earlierVersions: [1] }));
    expect(await call).toEqual({ "a/m": true, "b/m": true });
  },
);

slow.test("logs that were trimmed by hand work again after a restore", async () => {
  await using scene = await startLedgers();
  const { kill } = await scene.serve(ledger(1));
  for (let calls = 0; calls < 3; calls++) await scene.call("deposit");
  kill();
  const file = `${scene.cluster.directory("n1")}.backup`;
  writeFileSync(file, Buffer.concat(await Array.fromAsync(scene.node.admin.backup())));
  await scene.node.log("a/m/commands").trim(2);
  const { message } = await failure(scene.serve(ledger(1)));
  expect(message).toContain("Delete its four logs");
  for (const name of ["commands", "results", "snapshots", "notices"]) {
    await scene.node.log(`a/m/${name}`).delete();
  }
  const flags = message.split("`")[1]!.split(" ");
  expect(await scene.cluster.carillon("n1", ["backup", "restore", file, ...flags])).toMatchObject({
    code: 0,
  });
  await scene.serve(ledger(1));
  expect(await scene.call("balance")).toBe(300);
});
