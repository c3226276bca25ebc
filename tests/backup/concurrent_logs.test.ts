/** A restore writes many logs at a time, since each takes several round trips. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../core/errors.ts";
import type { BackupSection } from "../../edge/backups/file/content.ts";
import { Restore } from "../../edge/backups/restore/restore.ts";
import { type Carillon, open } from "../../mod.ts";
import { elapse } from "../harness/until.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

const names = Array.from({ length: 100 }, (_, at) => `t${at}`);

async function* parts(): AsyncGenerator<BackupSection> {
  for (const name of names) {
    yield { kind: "log", content: { name, group: "main", first: 0, next: 2 } };
    for (const offset of [0, 1]) {
      const bytes = new TextEncoder().encode(`${name} ${offset}`);
      yield { kind: "records", content: [{ offset, position: "", type: "", bytes }] };
    }
  }
  yield { kind: "end", content: { keys: 0, logs: names.length, records: 2 * names.length, bytes: 0 } };
}

/** `before` runs ahead of each creation. */
function restoreInto(node: Carillon, before: (name: string) => Promise<unknown>): Restore {
  const log: Carillon["log"] = (name) => {
    const real = node.log(name);
    return new Proxy(real, {
      get(_, method) {
        if (method === "create") {
          return async (settings: object) => (await before(name), real.create(settings));
        }
        const value = Reflect.get(real, method);
        return typeof value === "function" ? value.bind(real) : value;
      },
    });
  };
  const writeEntries = () => Promise.reject(new Error("the backup has no keys"));
  return new Restore({ log }, { keep: false, groups: ["main"], writeEntries });
}

async function expectRestored(node: Carillon): Promise<void> {
  for (const name of names) {
    const { records } = await node.log(name).read();
    expect(records.map((record) => record.text())).toEqual([`${name} 0`, `${name} 1`]);
  }
}

test("a bounded number of logs is written at a time, each in its order", async () => {
  await using node = await open();
  let [waiting, most] = [0, 0];
  const restore = restoreInto(node, async () => {
    most = Math.max(most, ++waiting);
    await elapse(100, "a round trip to another region");
    waiting--;
  });
  await restore.run(parts());
  expect([most, restore.counts.logs, restore.counts.records]).toEqual([32, 100, 200]);
  await expectRestored(node);
});

test("one log's refusal spares the others, a failure ends the restore, and a repetition completes it", async () => {
  await using node = await open();
  const failing = (code: "bad-request" | "forbidden") =>
    restoreInto(
      node,
      (name) => name === "t40" ? Promise.reject(new CarillonError(code, code)) : elapse(10, "a call"),
    );
  await expect(failing("forbidden").run(parts())).rejects.toThrow("forbidden");
  expect((await node.logs()).length).toBeLessThan(40 + 32);
  const refused = failing("bad-request");
  await refused.run(parts());
  expect([[...refused.problems.keys()], (await node.logs()).length]).toEqual([["t40"], 99]);
  await restoreInto(node, () => Promise.resolve()).run(parts());
  await expectRestored(node);
});

test("refused logs are listed by name, whichever ends first", async () => {
  await using node = await open();
  const delaysMs = new Map([["t1", 300], ["t10", 200], ["t2", 100]]);
  const restore = restoreInto(node, async (name) => {
    if (!delaysMs.has(name)) return;
    await elapse(delaysMs.get(name)!, "a call");
    throw new CarillonError("bad-request", "refused");
  });
  await restore.run(parts());
  expect([...restore.problems.keys()]).toEqual(["t1", "t10", "t2"]);
});
