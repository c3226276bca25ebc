/** This node's services as one caller gets them: administration is audited under its name, and results are filtered. */
import type { Inventory } from "../../services/api.ts";
import type { Services } from "../../services/services.ts";
import type { AdminService, DescribedEvent } from "../admin/api.ts";
import { audited, auditedRequest } from "../admin/audited.ts";
import { auditedKv } from "../admin/audited_kv.ts";
import { localErase } from "../admin/erase.ts";
import { localErasure } from "../admin/erasure.ts";
import { type AdminSources, localAdmin } from "../admin/local.ts";
import { localPlacement } from "../admin/placement.ts";
import { checkedInventory } from "../library/inventory.ts";
import { type Caller, identityOf } from "./caller.ts";
import {
  type Allows,
  logVisibility,
  visibleBlocked,
  visibleErased,
  visibleEvent,
  visibleGoal,
  visibleHistory,
  visibleLogs,
} from "./filters.ts";
import { type Horizons, KvWithinHorizon } from "./horizon.ts";
import type { Policy } from "./policy.ts";
import type { Backend } from "./service.ts";
import type { ShareStats } from "./share.ts";

/** Returns a function that caches the backend of each caller. */
export function callerBackends(
  data:
    & Omit<Backend, "admin" | "place" | "locate" | "erasure" | "erase" | keyof Inventory>
    & Pick<Services, "inventory">,
  sources: AdminSources,
  policy: Policy,
  horizons: Horizons,
): (caller: Caller) => Backend {
  const backends = new WeakMap<Caller, Backend>();
  const backendOf = (caller: Caller): Backend => {
    const identity = identityOf(caller);
    const allows: Allows = (need) => policy.allows(caller, need);
    const isAdmin = allows({ resource: "cluster", right: "admin" });
    let admin: AdminService | undefined;
    return {
      ...data,
      ...checkedInventory(() => data.inventory(logVisibility(allows))),
      kv: auditedKv(
        isAdmin ? data.kv : new KvWithinHorizon(data.kv, horizons, caller),
        () => sources.audit,
        identity,
      ),
      ...localPlacement(sources, identity),
      erasure: (...args) => localErasure(sources.cluster, ...args),
      erase: localErase(sources, identity),
      // Reads of a log are not audited, and tenants must not be able to flood the trail.
      backup: (options) =>
        options?.log !== undefined ? data.backup(options) : sources.audit.record(
          auditedRequest(identity, "backup", "", {
            ...options?.partial && { partial: true },
            ...options?.groups && { groups: options.groups },
          }),
          () => data.backup(options),
        ),
      // Most callers never use it.
      get admin(): AdminService {
        admin ??= audited(localAdmin(sources, identity), sources.audit, identity);
        return isAdmin ? admin : filtered(admin, allows);
      },
      ...!isAdmin && {
        logs: (options) => visibleLogs(allows, data.logs, options),
        async telemetry() {
          const telemetry = await data.telemetry();
          return {
            ...telemetry,
            shares: telemetry.shares?.map(withoutSubject) ?? [],
            recordHolder(number) {
              const holder = telemetry.recordHolder?.(number);
              return holder && { ...holder, subject: undefined };
            },
          };
        },
        erase: async (...args) => visibleErased(allows, await localErase(sources, identity)(...args)),
        async status() {
          const status = await data.status();
          return {
            ...status,
            ...status.blocked && { blocked: status.blocked.map((one) => visibleBlocked(allows, one)) },
            ...status.history && { history: status.history.map((one) => visibleHistory(allows, one)) },
          };
        },
      },
    };
  };
  return (caller) => {
    let backend = backends.get(caller);
    if (backend === undefined) backends.set(caller, backend = backendOf(caller));
    return backend;
  };
}

/** As in the audit trail, only administrators see subjects. */
function withoutSubject(stats: ShareStats): ShareStats {
  const { largest } = stats;
  return { ...stats, largest: largest && { ...largest, holder: { ...largest.holder, subject: undefined } } };
}

function filtered(admin: AdminService, allows: Allows): AdminService {
  async function* visible(events: AsyncIterable<DescribedEvent>): AsyncGenerator<DescribedEvent> {
    for await (const event of events) {
      const shown = visibleEvent(allows, event);
      if (shown !== null) yield shown;
    }
  }
  return {
    ...admin,
    async events({ limit, ...options } = {}) {
      const page = await admin.events(options);
      const all = page.events.flatMap((event) => visibleEvent(allows, event) ?? []);
      const events = all.slice(0, limit);
      return { events, next: events.length < all.length ? events.at(-1)!.id : page.next };
    },
    async unmet(options) {
      const list = await admin.unmet(options);
      return { ...list, unmet: list.unmet.map((goal) => visibleGoal(allows, goal)) };
    },
    followEvents: (options) => visible(admin.followEvents(options)),
  };
}
