/** The readers of eager_reads.ts as clients of whole nodes. */
import { Client } from "../client.ts";
import { eagerAreas } from "../lease_plans.ts";
import { EagerReads } from "./eager_reads.ts";
import type { Kit, Users } from "./kit.ts";

export class EagerUsers implements Users {
  readonly reads: EagerReads;
  readonly #kit: Kit;

  constructor(kit: Kit) {
    this.#kit = kit;
    const { world } = kit;
    const prng = kit.prng.split("eager");
    let calls = 0;
    this.reads = new EagerReads({
      loop: world.loop,
      areas: eagerAreas,
      isClosing: () => world.closing,
      nodes: () => world.reachable(),
      async ask(node, call, expects) {
        const client = new Client(world, "eager", prng.split(`${++calls}`), world.plan.work.timeoutMs, node);
        const reply = await client.ask(call, expects);
        return reply.ok ? reply.value : null;
      },
    }, prng);
  }

  begin(): Promise<void>[] {
    const { eagerWriters = 0, thinkMs } = this.#kit.world.plan.work;
    return Array.from({ length: eagerWriters }, () => this.reads.write(thinkMs));
  }

  finish({ node }: Client): Promise<void> {
    return this.reads.visit(node);
  }

  check(): void {
    this.reads.check();
  }
}
