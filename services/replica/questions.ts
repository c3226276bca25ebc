/** Those who want to be told when a replica is far enough. Their questions outlive its subscriptions. */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Orderer, Subscription } from "./orderer.ts";

interface Question {
  readonly groups: readonly GroupId[];
  readonly confirmed: (position: Position) => void;
  readonly atLeast: Position | undefined;
  cancel: () => void;
}

export class Questions {
  readonly #orderer: Orderer;
  readonly #open = new Set<Question>();

  constructor(orderer: Orderer) {
    this.#orderer = orderer;
  }

  /** `subscription`: null if there is none just now. Returns a function that takes the question back. */
  add(question: Omit<Question, "cancel">, subscription: Subscription | null): () => void {
    const added = { ...question, cancel: () => {} };
    this.#open.add(added);
    if (subscription !== null) this.#ask(added, subscription);
    return () => {
      this.#open.delete(added);
      added.cancel();
    };
  }

  /** The replica has another subscription, which knows nothing of the questions. */
  askAgain(subscription: Subscription): void {
    for (const question of this.#open) this.#ask(question, subscription);
  }

  #ask(question: Question, subscription: Subscription): void {
    const confirmed = (position: Position) => {
      this.#open.delete(question);
      question.confirmed(position);
    };
    question.cancel = this.#orderer.confirm(subscription, question.groups, confirmed, question.atLeast);
  }
}
