/** A call that succeeds late, because the real client has waited after refusals, is judged by these refusals. */
import { expect, spyOn, test } from "bun:test";
import { tooMany } from "../../services/machines/parking/errors.ts";
import { Client } from "./client.ts";
import { drawPlan } from "./plan.ts";
import { World } from "./world.ts";

type Delay = "refusals" | "stall" | "a refusal, then a stall" | "a stall beside the refusal of another call";

/** Puts a key at a calm node, which refuses it twice, or orders it late. Resolves to the violation, or null. */
async function violationOf(delay: Delay, parkedCommands?: number): Promise<string | null> {
  const plan = drawPlan(1, { only: ["single-node"] });
  const world = new World({
    ...plan,
    serviceLimits: { ...plan.serviceLimits, ...parkedCommands && { parkedCommands } },
  });
  const { loop, errors, machines } = world;
  let isDone = false;
  const tell = async (): Promise<void> => {
    world.start(machines.get(1)!);
    errors.causes.begin();
    await loop.sleep(10_000);
    errors.causes.formed();
    await loop.sleep(10_000);
    const { orderer } = machines.get(1)!.incarnation!.services!.context;
    const propose = orderer.propose.bind(orderer);
    const refusedKey = delay === "a stall beside the refusal of another call" ? "z-other" : "a-r0-0";
    let refusals = delay === "refusals" ? 2 : delay === "stall" ? 0 : 1;
    spyOn(orderer, "propose").mockImplementation((group, bytes, refused, ...rest) => {
      const act = (): void => propose(group, bytes, refused, ...rest);
      if (Buffer.from(bytes).includes(refusedKey) && refusals-- > 0) refused(tooMany(3));
      else if (delay === "refusals" || !Buffer.from(bytes).includes("a-r0-0")) act();
      else loop.queue.after(delay === "stall" ? 2_000 : 3_000, () => machines.get(1)!.incarnation!.now(act));
    });
    const client = new Client(world, "a client", world.work.prng, 4_000);
    const asking = client.askAs(undefined, ({ kv }) => kv.put("a-r0-0", "", { timeoutMs: 8_000 }));
    await loop.sleep(100);
    await new Client(world, "another", world.work.prng, 4_000).askAs(
      undefined,
      ({ kv }) => kv.put("z-other", ""),
    );
    const reply = await asking;
    expect([reply.ok, reply.answeredAt - reply.calledAt >= 2_000]).toEqual([true, true]);
    await loop.sleep(1);
    isDone = true;
  };
  loop.queue.after(0, () => tell().catch((error) => loop.fail(error)));
  return await loop.run(Infinity, () => isDone).then(() => null, ({ message }: Error) => message);
}

test("refusals that the plan explains also explain the late success of their call", async () => {
  expect(await violationOf("refusals", 3)).toBeNull();
});

test("a late success is a violation if nothing explains its refusals, or if there were none", async () => {
  expect(await violationOf("refusals")).toContain("it has succeeded, but too late");
  expect(await violationOf("stall", 3)).toContain("it has succeeded, but too late");
});

test.each(["a refusal, then a stall", "a stall beside the refusal of another call"] as const)(
  "a back-off explains only its own wait: %s",
  async (delay) => {
    expect(await violationOf(delay, 3)).toContain("it has succeeded, but too late");
  },
);
