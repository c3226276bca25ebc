/** No command frees more than a bounded number of a log's runs. */
import { afterEach, expect, spyOn, test } from "bun:test";
import { givenResends, withResends } from "../../../services/call/idempotency/resends.ts";
import { LogMachine } from "../../../services/machines/log/machine.ts";
import { Records } from "../../../services/machines/log/records.ts";
import { piecesPerTrim } from "../../../services/machines/log/retention.ts";
import { failure } from "../../harness/failure.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";

const start = closedAfterEach(afterEach);
const runs = 2 * piecesPerTrim + 200;

test("a huge log is trimmed and deleted in steps, and a refused trim deletes nothing", async () => {
  const node = start({ nodes: 1, limits: { idempotencyKeys: 4 } }).services[0]!;
  const machine = node.replicas[0]!.sections.map(({ state }) => state).find((one) =>
    one instanceof LogMachine
  )!;
  const log = node.log("l");
  await log.create();
  const early = () => failure(log.trim(runs, { idempotencyKey: "early" }));
  const { code } = await early();
  {
    // A run for each record saves writing two gigabytes.
    const { append } = Records.prototype;
    using _ = spyOn(Records.prototype, "append").mockImplementation(function (this: Records, ...args) {
      append.apply(this, args);
      this.fill();
    });
    machine.appendAt(
      { major: 1, group: 1, minor: 0 },
      "l",
      Array(runs).fill({ type: "", bytes: new Uint8Array(1) }),
    );
  }
  const firsts: number[] = [];
  machine.watch("l", () => machine.isDeleted("l") || firsts.push(machine.extent("l").first));

  expect([(await early()).code, (await failure(log.trim(runs + 1))).code, firsts]).toEqual([code, code, []]);
  for (let n = 0; n < 5; n++) await node.kv.put("other", "", { idempotencyKey: `${n}` });
  const late = await failure(log.trim(runs, withResends({ idempotencyKey: "early" }, givenResends("0"))));
  expect([late.code, firsts]).toEqual(["compacted", []]);
  const stop = new AbortController();
  const firstKept = machine.firstKept.bind(machine);
  using _ = spyOn(machine, "firstKept").mockImplementation((...args) => {
    if (firsts.length > 0) stop.abort();
    return firstKept(...args);
  });
  expect(await failure(log.delete({ signal: stop.signal }))).toMatchObject({
    code: "cancelled",
    outcome: "unknown",
  });
  await log.trim(2 * piecesPerTrim + 100, { idempotencyKey: "new" });
  expect((await log.delete()).existed).toBe(true);
  expect(firsts).toEqual([piecesPerTrim, 2 * piecesPerTrim, 2 * piecesPerTrim + 100]);
});
