/**
 * The greatest position that a client has seen. Its writes carry it, so that they keep their order at nodes whose clocks
 * differ (services/call/ordering/client_order.ts).
 */
import type { CarillonError } from "../../core/errors.ts";
import { parsePosition } from "../../core/position.ts";
import { foreignAheadMs } from "../../services/limits.ts";

export class Seen {
  #position = "";

  /** Ignores anything but a position. */
  add(position: unknown): void {
    if (typeof position === "string" && position > this.#position && parsePosition(position) !== null) {
      this.#position = position;
    }
  }

  get position(): string {
    return this.#position;
  }

  covers(position: string): boolean {
    return position <= this.#position;
  }

  /** For a request that writes. */
  addTo(headers: Record<string, string>): void {
    if (this.#position !== "") headers["carillon-after"] = this.#position;
  }

  /** For a position that no node will reach soon, since the cluster has been restored or recreated. */
  forget(position: string): void {
    if (position === this.#position) this.#position = "";
  }
}

/** Whether a node has refused a write because its clock is behind the client's position. */
export function isTooEarly({ code, facts }: CarillonError): boolean {
  return code === "behind" && typeof facts["aheadMs"] === "number";
}

/** The position of such a refusal, if it is too far ahead to belong to that node's history. */
export function foreignPosition(error: CarillonError): string | undefined {
  const { aheadMs, after } = error.facts;
  return isTooEarly(error) && aheadMs as number > foreignAheadMs ? String(after) : undefined;
}
