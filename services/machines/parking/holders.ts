/** Finds parked commands by their idempotency key, and by their request. */
import type { Origin } from "../../../core/ids.ts";
import { plainKey } from "../idempotency/tenant.ts";
import type { Parked } from "./parked.ts";

export class Holders {
  /** Only shared commands can follow one with the same key. */
  readonly #byKey = new Map<string, readonly Parked[]>();
  /** Commands with participants, by origin and request. */
  readonly #byRequest = new Map<Origin, Map<number, Parked>>();

  ofKey(idempotencyKey: string): Parked | undefined {
    return this.#byKey.get(plainKey(idempotencyKey))?.[0];
  }

  ofRequest({ origin, request }: Parked): Parked | undefined {
    return this.#byRequest.get(origin)?.get(request);
  }

  add(parked: Parked): void {
    if (parked.participants.length > 0) {
      const { origin, request } = parked;
      if (!this.#byRequest.get(origin)?.set(request, parked)) {
        this.#byRequest.set(origin, new Map([[request, parked]]));
      }
    }
    const key = parked.keyed && plainKey(parked.keyed.key);
    if (key !== null) this.#byKey.set(key, [...this.#byKey.get(key) ?? [], parked]);
  }

  remove(parked: Parked): void {
    const requests = this.#byRequest.get(parked.origin);
    if (requests?.get(parked.request) === parked) requests.delete(parked.request);
    if (requests?.size === 0) this.#byRequest.delete(parked.origin);
    if (parked.keyed === null) return;
    const key = plainKey(parked.keyed.key);
    const others = this.#byKey.get(key)?.filter((other) => other !== parked) ?? [];
    if (others.length > 0) this.#byKey.set(key, others);
    else this.#byKey.delete(key);
  }
}
