/** Repeats the check that moves wait for, if a recovery has ended without it. It repairs nothing, since that can delete data. */
import { metaId } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import { Backoff, policies, type RetryHost } from "../../../services/call/retry.ts";
import { failureLog } from "../../util/failure_log.ts";
import type { ClusterCheck } from "../check/check.ts";
import { uncheckedGroups } from "../document/unchecked.ts";
import type { ConfigStore } from "../store/config_store.ts";

export interface LossCheckerOptions {
  readonly configStore: Pick<ConfigStore, "document">;
  readonly check: Pick<ClusterCheck, "releaseMoves">;
  readonly view: () => NodeView;
  readonly host: RetryHost;
  readonly log: (sentence: string) => void;
}

export class LossChecker {
  readonly #options: LossCheckerOptions;
  readonly #closing = new AbortController();
  #isRunning = false;

  constructor(options: LossCheckerOptions) {
    this.#options = options;
  }

  /** Call this when the configuration has changed. */
  wake(): void {
    if (!this.#isRunning && this.#isDue) void this.#run();
  }

  close(): void {
    this.#closing.abort();
  }

  get #isDue(): boolean {
    const { document } = this.#options.configStore;
    return !this.#closing.signal.aborted && document !== null && uncheckedGroups(document).length > 0;
  }

  async #run(): Promise<void> {
    const { check, view, host, log } = this.#options;
    const { signal } = this.#closing;
    const backoff = new Backoff(host, policies.check);
    const onFailure = failureLog(log, "Cannot check the cluster after its recovery");
    this.#isRunning = true;
    while (this.#isDue) {
      await backoff.pause(undefined, signal);
      if (
        this.#isDue && view().groups.some(({ group, coordinates }) => group === metaId && coordinates !== 0)
      ) {
        await check.releaseMoves(signal).catch(onFailure);
      } else backoff.reset();
    }
    this.#isRunning = false;
  }
}
