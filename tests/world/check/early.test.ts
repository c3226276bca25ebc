/** A run ends soon after its first wrong response, and a call in flight is no alarm. */
import { expect, spyOn, test } from "bun:test";
import type { RegisterOperation } from "../../harness/register.ts";
import { countExcuses, excused } from "../../search/excusing.ts";
import type { Incarnation } from "../machine.ts";
import { drawPlan } from "../plan.ts";
import { runPlan } from "../run.ts";
import type { World } from "../world.ts";
import { EarlyChecks } from "./early.ts";
import { demandLinearizable, Turns } from "./linearizable.ts";

/** Runs a workload at one node that `spoil` has changed. Resolves to the failed check, and the time of the end. */
async function run(
  workload: string,
  seconds: number,
  spoil: (node: NonNullable<Incarnation["local"]>, world: World) => void,
): Promise<{ check: string | undefined; endedAt: number }> {
  const plan = drawPlan(1, { only: ["single-node", workload], seconds });
  let world: World;
  const { failure } = await runPlan({ ...plan, work: { ...plan.work, turns: 100 * seconds } }, (one) => {
    world = one;
    const begin = one.work.begin.bind(one.work);
    one.work.begin = () => {
      spoil(one.machines.get(1)!.incarnation!.local!, one);
      begin();
    };
    return null;
  });
  return { check: failure?.check, endedAt: world!.elapsedMs };
}

test("a wrong read at 1 s ends a plan of 20 s before 2 s", async () => {
  const { check, endedAt } = await run("registers", 20, ({ kv }, world) => {
    const read = kv.read.bind(kv);
    kv.read = async (...args) => ({ ...await read(...args), ...world.elapsedMs > 1_000 && { entry: null } });
  });
  expect(check).toBeDefined();
  expect(endedAt).toBeWithin(1_000, 2_000);
}, 30_000);

test("writes that others have read before their responses are no alarm", async () => {
  const { check } = await run("registers", 2, ({ kv }, { loop }) => {
    const put = kv.put.bind(kv);
    kv.put = async (...args) => {
      const result = await put(...args);
      await loop.sleep(400);
      return result;
    };
  });
  expect(check).toBeUndefined();
}, 30_000);

test("a history is checked up to the start of the oldest open turn", () => {
  const world = { losses: { strikes: () => false, any: false } } as unknown as World;
  const read: RegisterOperation = {
    client: "a reader",
    request: { kind: "get" },
    answer: { kind: "value", value: "1" },
    calledAt: 20,
    answeredAt: 30,
  };
  const turns = new Turns();
  const check = (): void => demandLinearizable(world, "a", [read], turns.completeUntil);
  {
    using _write = turns.begin(10);
    using _later = turns.begin(40);
    expect(check).not.toThrow();
  }
  expect(check).toThrow();
});

test("early checks count no excuses, and a loss counts the workloads that were checked", () => {
  const [counts, covered] = [countExcuses(), [] as string[]];
  const world = {
    work: { checkSoFar: () => excused("fail-over"), checkedEarly: ["registers", "lists"] },
    coverage: { add: (name: string) => covered.push(name) },
    residency: { check: () => {} },
    shardChanges: { check: () => {} },
    loop: { fail: () => {} },
  };
  new EarlyChecks(world as unknown as World).beforeLoss();
  excused("fail-over");
  expect([counts.get("fail-over"), covered.length]).toEqual([1, 2]);
});

test("a message must follow the earlier ones of its node", async () => {
  const { check } = await run("messages", 1, (node) => {
    const multicast = node.multicast.bind(node);
    let first: string | undefined;
    spyOn(node, "multicast").mockImplementation(async (...args) => {
      const result = await multicast(...args);
      return { ...result, position: first ??= result.position };
    });
  });
  expect(check).toBe("message-session");
}, 30_000);
