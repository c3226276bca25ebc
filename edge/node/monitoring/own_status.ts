/** Collects from a node's components what it reports of itself: its status, and why it is not ready. */
import type { Millis } from "../../../core/ids.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { clusterStatus, notReady, type NotReadySources } from "../../health/status.ts";
import type { Runtime } from "../../runtime.ts";
import type { Components } from "../open.ts";
import type { ResolvedOptions } from "../resolve.ts";
import type { NodeSecurity } from "../services/security.ts";
import { lostReplicas, withheldReplicas } from "./health.ts";

export interface OwnStatusOptions extends Pick<Components, "node" | "services" | "agent"> {
  readonly resolved: Pick<ResolvedOptions, "self" | "topology" | "durability">;
  readonly security: NodeSecurity;
  readonly clock: Runtime["clock"];
  readonly startedAt: Millis;
  readonly url: () => string | null;
  readonly isDraining: () => boolean;
}

export class OwnStatus {
  readonly #options: OwnStatusOptions;
  #wasReady = false;

  constructor(options: OwnStatusOptions) {
    this.#options = options;
  }

  /** Whether the node is ready, or has been found ready before. */
  hasBeenReady(): boolean {
    return this.#wasReady || this.notReady().length === 0;
  }

  status(): ClusterStatus {
    const { clock, node, services, agent, url } = this.#options;
    const status = clusterStatus({
      ...this.#readinessSources(),
      position: services.position(),
      wholeView: agent.health.view(),
      now: { mono: clock.mono(), wall: node.orderer.timekeeping.now() },
      journalBytes: node.journalStats().bytes,
      commandLevel: services.commandLevel(),
      heldLevel: services.context.upgraded.held ?? undefined,
      clusterId: node.cluster.id,
      refusals: node.releases.refusals(),
      url: url(),
    });
    this.#wasReady ||= status.notReady.length === 0;
    return status;
  }

  notReady(): string[] {
    const reasons = notReady(this.#readinessSources()).map(({ text }) => text);
    this.#wasReady ||= reasons.length === 0;
    return reasons;
  }

  #readinessSources(): NotReadySources {
    const { clock, startedAt, node, services, agent, security, isDraining } = this.#options;
    const { self, topology, durability } = this.#options.resolved;
    return {
      self,
      topology,
      durability,
      view: node.view(),
      upMs: clock.mono() - startedAt,
      stopping: isDraining(),
      isDrained: agent.isDrained,
      isRemoved: node.isRemoved,
      foreigners: node.cluster.foreigners(),
      lost: lostReplicas(node, services),
      withheld: withheldReplicas(node, services),
      lacksCredentials: !security.tokens.none && node.standing === "wiped" &&
        !agent.isFilled,
      whyClosed: agent.whyUnready,
      wasReady: this.#wasReady,
    };
  }
}
