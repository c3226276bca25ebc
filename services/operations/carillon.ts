/** The operations that belong to neither the store nor one log. */
import type { Carillon, IdempotentOptions, TxnResult } from "../api.ts";
import { type Step, Steps } from "../txn/steps.ts";
import { type Invoker, type Operations, operationsOf } from "./operation.ts";
import { idempotent, read, signal } from "./options.ts";

export interface CarillonCalls extends Pick<Carillon, "logs" | "append" | "multicast" | "deliveries"> {
  /** `Txn.commit`, with the steps that the transaction has collected and validated. */
  commit(steps: readonly Step[], options?: IdempotentOptions): Promise<TxnResult>;
}

export const carillonOperations: Operations<CarillonCalls> = operationsOf<CarillonCalls>("", {
  logs: {
    scope: "catalog",
    right: "read",
    effect: "read",
    leavesStrict: true,
    parameters: [],
    options: { ...read, limit: true, cursor: true },
  },
  append: {
    scope: "logs",
    right: "append",
    effect: "write",
    verb: "appendTo",
    parameters: ["other", "values"],
    options: idempotent,
  },
  multicast: {
    scope: "groups",
    right: "send",
    effect: "write",
    verb: "multicast",
    parameters: ["groups", "value"],
    options: idempotent,
  },
  deliveries: {
    scope: "groups",
    right: "listen",
    effect: "read",
    isStream: true,
    parameters: ["groups"],
    options: { after: true, signal, onBegin: true },
  },
  commit: {
    scope: "steps",
    right: "write",
    effect: "write",
    verb: "txn",
    parameters: ["other"],
    options: idempotent,
  },
});

/** A transaction whose commit goes to an invoker. */
export class InvokedTxn extends Steps {
  readonly #invoker: Invoker;

  constructor(invoker: Invoker, ...settings: ConstructorParameters<typeof Steps>) {
    super(...settings);
    this.#invoker = invoker;
  }

  protected run(steps: readonly Step[], options?: IdempotentOptions): Promise<TxnResult> {
    return this.#invoker.invoke(carillonOperations.commit, [steps, options]);
  }
}
