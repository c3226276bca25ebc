/** What commands do only in the container image. */
import type { LocalCarillon } from "../../node/options.ts";
import { isThere, readTextIfThere, readTextNow, replacePrivateText } from "../../runtime/system.ts";
import { every } from "../../util/timer.ts";
import type { Call } from "../command.ts";

/** The image sets it. It is no setting, so its name does not begin with `CARILLON_`. */
export const readyFileVariable = "IMAGE_READY_FILE";
/** Where the volume of a node is mounted. It has the node's key, and the data below `data`. */
export const volume = "/var/lib/carillon";
export const tryImage = "docker run -p 127.0.0.1:4100:4100 IMAGE dev";
export const tryImageWithVolume: string =
  `docker run -p 127.0.0.1:4100:4100 -v carillon:${volume} IMAGE dev --data ${volume}/data`;
const reportMs = 2_000;

export function isInImage({ environment }: Pick<Call, "environment">): boolean {
  return Boolean(environment[readyFileVariable]);
}

/** True with `docker run --network host`, where only the engine's own bridge shows it. */
export async function hasHostNetwork(): Promise<boolean> {
  const devices = await readTextIfThere("/proc/net/dev").catch(() => null);
  return /^ *docker0:/m.test(devices ?? "") && await isThere("/.dockerenv");
}

/** Leaves the token that `dev` has generated for the commands of `docker exec`. Without the file, they need the printed one. */
export function shareToken(call: Call, token: string): Promise<void> {
  return replacePrivateText(tokenPath(call), token).catch(() => {});
}

/** Undefined unless `dev` has generated a token in this container. */
export function sharedToken(call: Call): string | undefined {
  try {
    return readTextNow(tokenPath(call));
  } catch {
    return undefined;
  }
}

function tokenPath({ environment }: Call): string {
  return `${environment[readyFileVariable]}.token`;
}

/**
 * Keeps a file for the image's health check, which has no TLS client. It holds the Unix time at which the node was last
 * found ready, or 0 while it is not. `current` returns null while the node starts.
 */
export function reportHealth(call: Call, current: () => LocalCarillon | null): () => void {
  const path = call.environment[readyFileVariable];
  if (!path) return () => {};
  const report = async (): Promise<void> => {
    const found = await current()?.admin.readiness().catch(() => null);
    const seconds = found?.ready ? Math.floor(call.clock.unixMs() / 1_000) : 0;
    // Without the file, the health check asks the node itself.
    await replacePrivateText(path, `${seconds}\n`).catch(() => {});
  };
  void report();
  return every(call.clock, reportMs, () => void report());
}
