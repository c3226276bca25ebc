/** A call that succeeds late, because the real client has waited after refusals, is judged by these refusals. */
import { expect, spyOn, test } from "bun:test";
import { tooMany } from "../../services/machines/parking/errors.ts";
import { Client } from "./client.ts";
import { drawPlan } from "./plan.ts";
import { World } from "./world.ts";

/** Puts a key at a calm node, which refuses it twice, or orders it 2 s late. Resolves to the violation, or null. */
async function violationOf(delay: "refusals" | "stall", parkedCommands?: number): Promise<string | null> {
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
    let refusals = 2;
    spyOn(orderer, "propose").mockImplementation((group, bytes, refused, ...rest) => {
      const act = (): void => propose(group, bytes, refused, ...rest);
      if (!Buffer.from(bytes).includes("a-r0-0")) act();
      else if (delay === "stall") loop.queue.after(2_000, () => machines.get(1)!.incarnation!.now(act));
      else if (refusals-- > 0) refused(tooMany(3));
      else act();
    });
    const client = new Client(world, "a client", world.work.prng, 4_000);
    const reply = await client.askAs(undefined, ({ kv }) => kv.put("a-r0-0", ""));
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
