/** The readers of eager_reads.ts as clients of whole nodes. */
import { Client } from "../client.ts";
import { EagerReads } from "./eager_reads.ts";
import type { Kit, Users } from "./kit.ts";

/** The first is global where there is global data, and the second is so at times. */
const areas: readonly string[] = ["global/", "north/shared/", "west/"];
const timeoutMs = 4_000;

export class EagerUsers implements Users {
  readonly reads: EagerReads;
  readonly #kit: Kit;

  constructor(kit: Kit) {
    this.#kit = kit;
    const { world } = kit;
    const prng = kit.prng.split("eager");
    kit.versions.unreportedDeletions(areas.map((area) => `${area}e/`));
    let calls = 0;
    this.reads = new EagerReads({
      loop: world.loop,
      areas,
      isClosing: () => world.closing,
      nodes: () => world.reachable().filter((node) => !world.members.isAbsent(node)),
      async ask(node, call, expects) {
        const client = new Client(world, "eager", prng.split(`${++calls}`), timeoutMs, node);
        const reply = await client.ask(call, expects);
        return reply.ok ? reply.value : null;
      },
    }, prng);
  }

  get counts(): EagerReads["counts"] {
    return this.reads.counts;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, () => this.reads.write(Math.max(60, 4 * this.#kit.thinkMs)));
  }

  finish({ node }: Client): Promise<void> {
    return this.reads.visit(node);
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    this.reads.check();
  }
}
