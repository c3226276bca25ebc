/** Creates the services of a node in this process, and runs their timers for expiry, schedules and log retention. */
import type { ServiceLimits } from "../../../services/limits.ts";
import { createServices, type Services } from "../../../services/services.ts";
import { type Admission, admitPeer } from "../../access/admission.ts";
import { checkPassedToken, type Tokens } from "../../access/tokens.ts";
import { decodeCbor, encodeCbor } from "../../codec/cbor.ts";
import type { Runtime } from "../../runtime.ts";
import { failureLog } from "../../util/failure_log.ts";
import { warnOnce } from "../../util/warnings.ts";
import { coordinatorsAt, startExpiryTimer } from "./expiry.ts";
import type { NodeMemory } from "../memory/memory.ts";
import { SharedDisk } from "../disk/shared_disk.ts";
import type { RunningNode } from "../start_node.ts";

/** Interval at which retention policies are applied. */
const trimEveryMs = 3_000;
/** Timer slack, so that an idle node is not woken just for this. */
const graceMs = 1_000;

/** The services receive no deliveries before `start` is called. `log` receives unexpected errors. */
export function servicesOf(
  runtime: Runtime,
  node: RunningNode,
  log: (message: string) => void,
  limits: Partial<ServiceLimits>,
  memory: NodeMemory,
  { admission, tokens }: { readonly admission: Admission; readonly tokens: Tokens },
): Services & { readonly sharedDisk: SharedDisk } {
  const services = createServices(node.orderer, {
    after: runtime.clock.after,
    mono: () => runtime.clock.mono(),
    now: () => runtime.clock.now(),
    entropy: () => runtime.entropy(),
    encodeCbor,
    decodeCbor,
    checksum: runtime.crc32,
    limits,
    keySpace: memory.indexes,
    async freeBytes() {
      const { disk } = node.checkpointing;
      const space = await sharedDisk.space();
      // A disk that cannot be measured is not checked. One that is at a quota reports space that the node cannot use.
      const isFull = node.orderer.full || node.disks.isTooSmallForCopy;
      const diskBytes = disk === null ? null : !space ? Infinity : isFull ? 0 : space.unclaimedBytes;
      const { keyBytes, keyBytesMax, residentBytes, budgetBytes } = memory.status();
      return { index: keyBytesMax - keyBytes, memory: budgetBytes - residentBytes, disk: diskBytes };
    },
    held: true,
    levelHold: node.levelHold,
    peers: {
      ...node.peers,
      admit: (load, bytes, holder) => admitPeer(admission, load, bytes, holder),
      checkToken: (token) => checkPassedToken(tokens, token),
    },
    warn: warnOnce,
    report: log,
  });
  const sharedDisk: SharedDisk = new SharedDisk(services.context, node);
  let cancel = () => {};
  let isClosed = false;
  const wait = (): void => {
    if (!isClosed) cancel = runtime.clock.wakeAt(runtime.clock.now().mono + trimEveryMs, trim, graceMs);
  };
  const stopExpiry = startExpiryTimer(runtime.clock, services.expiry, node, log);
  const onTrimFailure = failureLog(log, "Cannot trim logs");
  const trim = (): void => {
    if (node.orderer.timekeeping.times().trust === "unknown") return wait();
    services.applyRetention(node.orderer.timekeeping.now(), coordinatorsAt(node)).catch(onTrimFailure)
      .finally(
        wait,
      );
  };
  return {
    ...services,
    sharedDisk,
    start() {
      services.start();
      services.scheduler.start(failureLog(log, "Cannot run a schedule"));
      wait();
    },
    close() {
      isClosed = true;
      cancel();
      stopExpiry();
      services.scheduler.close();
      return services.close();
    },
  };
}
