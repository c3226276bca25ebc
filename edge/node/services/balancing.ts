/** Connects the balancer to this node: to its usage, its peers and its configuration. */
import { selectedLogs } from "../../../services/move/logs/selected_logs.ts";
import type { Services } from "../../../services/services.ts";
import type { KeySamples } from "../../access/key_samples.ts";
import { Balancer, type BalancerOptions } from "../../cluster/controllers/balancer/balancer.ts";
import { balanceReports, serveBalance, usageAt } from "../../cluster/regions/balance/calls.ts";
import type { BalanceReport } from "../../cluster/regions/balance/report.ts";
import type { UsageSources } from "../../cluster/regions/balance/usage.ts";
import type { Contents } from "../../cluster/regions/spread.ts";
import type { Runtime } from "../../runtime.ts";
import type { NodeMemory } from "../memory/memory.ts";
import type { SharedDisk } from "../disk/shared_disk.ts";
import type { RunningNode } from "../start_node.ts";

export interface BalancingOptions
  extends Pick<BalancerOptions, "configStore" | "self" | "after" | "log" | "report" | "tuning"> {
  readonly runtime: Runtime;
  readonly node: RunningNode;
  readonly services: Services;
  readonly samples: KeySamples;
  readonly memory: Pick<NodeMemory, "status">;
  readonly sharedDisk: SharedDisk;
}

export class Balancing {
  readonly #options: BalancingOptions;
  readonly #balancer: Balancer;

  constructor(options: BalancingOptions) {
    const { runtime: { clock }, node: { wholeView: view }, services } = options;
    const { context } = services;
    this.#options = options;
    this.#balancer = new Balancer({
      ...options,
      view,
      usageAt: (node, request) => usageAt(context, node, request),
      logs: () => selectedLogs(context, { prefix: "" }),
      mono: () => clock.now().mono,
    });
    serveBalance(context, {
      usage: usageSourcesOf(options),
      view,
      report: (name) => this.#balancer.report(name),
    });
  }

  /** Call this when the configuration has changed. */
  wake(): void {
    const { configStore: { document }, self, samples } = this.#options;
    samples.isSharded =
      document?.regions?.some(({ name, shards }) =>
        shards !== undefined && document.nodes.some(({ id, region }) => id === self && region === name)
      ) ?? false;
    if (samples.isSharded) this.#balancer.wake();
  }

  contents(): Promise<Contents> {
    return this.#balancer.contents();
  }

  close(): void {
    this.#balancer.close();
  }

  readonly reports = (signal: AbortSignal | undefined): Promise<BalanceReport[]> => {
    const { services: { context }, configStore } = this.#options;
    return balanceReports(context, configStore.newest ?? context.orderer.topology, signal);
  };
}

function usageSourcesOf(
  { runtime: { clock, resources }, node, memory, samples, sharedDisk }: BalancingOptions,
): UsageSources {
  const startedMs = clock.mono();
  return {
    upMs: () => clock.mono() - startedMs,
    cpuSeconds: () => resources.mainThreadSeconds?.() ?? resources.cpuSeconds(),
    index() {
      const { keyBytes, keyBytesMax } = memory.status();
      return { bytes: keyBytes, bytesMax: keyBytesMax };
    },
    // A disk that is at a quota reports space that the node cannot use.
    freeDiskBytes: async () => node.orderer.full ? 0 : (await sharedDisk.space())?.shareBytes ?? null,
    calls: (which) => samples.forBalancer(which),
  };
}
