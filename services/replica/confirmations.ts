/**
 * Callers that wait for a replica to catch up (see `Orderer.confirm`). Their requests survive a change of
 * subscription.
 */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Orderer, Subscription } from "./orderer.ts";

interface Confirmation {
  readonly groups: readonly GroupId[];
  readonly confirmed: (position: Position) => void;
  readonly atLeast: Position | undefined;
  cancel: () => void;
}

export class Confirmations {
  readonly #orderer: Orderer;
  readonly #open = new Set<Confirmation>();

  constructor(orderer: Orderer) {
    this.#orderer = orderer;
  }

  /** `subscription` is null if the replica currently has none. Returns a cancel function. */
  add(
    { groups, confirmed, atLeast }: Omit<Confirmation, "cancel">,
    subscription: Subscription | null,
  ): () => void {
    // Every linearizable read passes here, and a spread is several times slower.
    const added = { groups, confirmed, atLeast, cancel: () => {} };
    this.#open.add(added);
    if (subscription !== null) this.#ask(added, subscription);
    return () => {
      this.#open.delete(added);
      added.cancel();
    };
  }

  /** Resubmits all pending requests to the replica's new subscription. */
  resubmit(subscription: Subscription): void {
    for (const confirmation of this.#open) this.#ask(confirmation, subscription);
  }

  #ask(confirmation: Confirmation, subscription: Subscription): void {
    const confirmed = (position: Position) => {
      this.#open.delete(confirmation);
      confirmation.confirmed(position);
    };
    confirmation.cancel = this.#orderer.confirm(
      subscription,
      confirmation.groups,
      confirmed,
      confirmation.atLeast,
    );
  }
}
