/** What an invariant of the whole cluster implements, and what it may use. */
import type { GroupId } from "../../../core/ids.ts";
import type { NodeView } from "../../../core/view.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import type { FactsCall } from "../../../services/call/reads/facts.ts";
import type { Services } from "../../../services/services.ts";
import type { ConfigStore } from "../store/config_store.ts";
import type { ClusterDocument } from "../document/document.ts";

export interface Invariant {
  /** Changes nothing. A violation is reported only if a later pass finds it too, under an unchanged configuration. */
  inspect(pass: Pass): Promise<readonly Violation[]>;
  /**
   * Called only with confirmed violations of this invariant. It must be safe to repeat, also concurrently. Yields a
   * sentence for each loss or change as soon as it is applied, so that a later failure does not hide it.
   */
  repair(pass: Pass, violations: readonly Violation[]): AsyncIterable<string>;
}

export interface Violation {
  /** A name that programs can rely on, such as `unowned-keys`. */
  readonly kind: string;
  readonly group: GroupId;
  /** A sentence without a full stop. The right `observe` is enough to read it, so it names no key, log or value. */
  readonly message: string;
  /** Identifies the violation in another pass. Default: the message. */
  readonly subject?: string;
  /** Default: `carillon recover --repair`. */
  readonly command?: string;
}

/** One look at the cluster. */
export interface Pass {
  /** From a linearizable read at the start of the pass. Version 0 if none is stored. */
  readonly document: ClusterDocument;
  readonly services: Services;
  readonly context: Context;
  /** Null if the cluster has no configuration group. */
  readonly configStore: ConfigStore | null;
  readonly view: () => NodeView;
  /** For every call that the invariant makes itself. */
  readonly options: CallOptions;
  /** Null if no replica responds in time, or none knows the call. The group is then reported as unchecked. */
  ask<Args, Facts>(call: FactsCall<Args, Facts>, group: GroupId, args: Args): Promise<Facts | null>;
  /** Asks all data groups concurrently, and omits the unchecked ones. */
  askAll<Facts>(call: FactsCall<null, Facts>): Promise<ReadonlyMap<GroupId, Facts>>;
  /** Reports a group as unchecked. */
  skip(group: GroupId, reason: string): void;
}
