/**
 * The greatest position that a client has seen. Its writes carry it, so that they keep their order at nodes whose clocks
 * differ (services/call/ordering/client_order.ts).
 */
import type { CarillonError } from "../../core/errors.ts";
import { parsePosition } from "../../core/position.ts";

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

  /** For a position that a node has found not to be from its cluster's history, as after a restore. */
  forget(position: unknown): void {
    if (position === this.#position) this.#position = "";
  }
}

/** Whether a node has refused a write because its clock is behind the client's position. */
export function isTooEarly({ code, facts }: CarillonError): boolean {
  return code === "behind" && typeof facts["aheadMs"] === "number";
}
