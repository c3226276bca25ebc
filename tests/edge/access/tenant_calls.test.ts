/** The admission and the options of the calls for tenants and inventories. rights_table.test.ts has their rights. */
import { expect, test } from "bun:test";
import { GuardedService } from "../../../edge/access/guarded.ts";
import type { CallKind, Intent } from "../../../edge/access/intents.ts";
import type { Pipeline } from "../../../edge/access/pipeline.ts";
import type { Service } from "../../../edge/access/service.ts";
import { checkedErase } from "../../../edge/library/erase.ts";
import { checkErasure } from "../../../edge/library/erasure.ts";
import { checkedInventory } from "../../../edge/library/inventory.ts";
import { checkedPlacement } from "../../../edge/library/placement.ts";
import { callOn } from "../../../services/operations/operation.ts";
import { tenantOperations } from "../../../services/operations/tenants.ts";
import { PhaseTimer } from "../../../services/phases.ts";

const rows: [name: string, call: (service: Service) => unknown, kind: CallKind, waits: boolean][] = [
  ["usage", (s) => s.usage("p/"), "read", false],
  ["largest", (s) => s.largest("p/*/"), "read", false],
  ["queues", (s) => s.queues(), "read", false],
  ["locate", (s) => s.locate("p/"), "read", false],
  ["place", (s) => s.place("p/", "main"), "write", true],
  ["erase", (s) => s.erase("p/1/"), "cleanup", true],
  ["erasure", (s) => s.erasure("e1WyJwcmVmaXgiLCJ0LyIsInQwIiwibWFpbiJd"), "read", true],
];

test.each(rows)(
  "%s has its class of admission, and is not timed, sampled or hinted",
  (_, call, kind, waits) => {
    const intents: Intent[] = [];
    const noted: unknown[] = [];
    const observer = { note: (operation: unknown) => noted.push(operation) };
    const timer = new PhaseTimer({ mono: () => 0 });
    const pipeline = {
      cleared: null,
      timer,
      hints: observer,
      samples: observer,
      call: (describe: () => Intent) => Promise.resolve(intents.push(describe())),
    };
    call(new GuardedService(pipeline as unknown as Pipeline));
    expect(intents.map((intent) => [intent.kind, intent.waits === true])).toEqual([[kind, waits]]);
    expect([noted, timer.kind]).toEqual([[], null]);
  },
);

test("the library accepts the options of each record, and refuses the others", async () => {
  const run = (): Promise<never> => Promise.resolve(null as never);
  const library = {
    ...checkedInventory(() => ({ usage: run, largest: run, queues: run })),
    ...checkedPlacement({ place: run, locate: run }),
    erase: checkedErase(run),
    erasure: (...args: Parameters<typeof checkErasure>) => run().then(() => checkErasure(...args)),
  };
  const values: Record<string, unknown> = {
    signal: new AbortController().signal,
    by: "keys",
    ...Object.fromEntries(["timeoutMs", "waitMs", "limit", "job", "lastJob"].map((name) => [name, 1])),
    ...Object.fromEntries(["storedAt", "prefix", "cursor", "idempotencyKey"].map((name) => [name, "a"])),
  };
  const operations = Object.values(tenantOperations);
  for (const operation of operations) {
    for (const name of new Set(operations.flatMap(({ options }) => Object.keys(options)))) {
      const args = [...operation.parameters.map(() => "p/"), { [name]: values[name] ?? true }];
      const isAccepted = await callOn<Promise<unknown>>(library, operation, args).then(
        () => true,
        () => false,
      );
      expect([operation.label, name, isAccepted]).toEqual([operation.label, name, name in operation.options]);
    }
  }
});
