/** The real services of one node in memory, without consensus or files, behind a network that delays and loses requests. */
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import type { Logs } from "../../../edge/state_machine/api.ts";
import { createServices, type Services } from "../../../services/services.ts";
import { intercepted } from "../../harness/mortal.ts";
import { Sequencer } from "../../harness/sequencer.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Loop } from "../loop.ts";
import { outsideClock } from "../runtime.ts";

export class LoneNode {
  /** Whether requests and responses are lost, or delayed for seconds. */
  isFaulty = true;
  readonly services: Services;
  readonly #loop: Loop;
  readonly #sequencer: Sequencer;

  constructor(loop: Loop, prng: Prng) {
    const { after, mono } = outsideClock(loop);
    const topology = parseTopology({ nodes: [{ name: "n1" }] });
    this.#loop = loop;
    this.#sequencer = new Sequencer(topology, prng.next());
    this.#sequencer.repeating = false;
    const options = { after, mono, entropy: () => prng.next(), encodeCbor, decodeCbor };
    this.services = createServices(this.#sequencer.node(topology.nodes[0]!.id), options);
  }

  connect(prng: Prng): Logs {
    const typicalMs = prng.pick([1, 3, 15]);
    const travel = async (outcome: "none" | "unknown"): Promise<void> => {
      await this.#loop.sleep(prng.range(0, this.isFaulty && prng.chance(0.01) ? 2_000 : 2 * typicalMs));
      if (!this.isFaulty || !prng.chance(0.01)) return;
      throw new CarillonError("unreachable", "Cannot reach the node", { outcome, retryable: true });
    };
    return intercepted(this.services, async (send) => {
      await travel("none");
      this.#sequencer.pass(Math.max(0, Math.floor(this.#loop.queue.now * 1_000) - this.#sequencer.now));
      return await send().finally(() => travel("unknown"));
    });
  }
}
