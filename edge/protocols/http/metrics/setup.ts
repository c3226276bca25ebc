/** How this node is set up, in `/metrics`. `doctor` compares it with the production checklist. */
import type { Telemetry } from "../../../access/telemetry.ts";
import { type Page, seconds } from "./page.ts";

/** By node: its uptime at the last scrape. */
const scrapes = new WeakMap<object, number>();

/** Returns the time since the previous scrape, or since the start. Requests of the library and of browsers are none. */
export function noteScrape(node: object, { headers }: Pick<Request, "headers">, upMs: number): number {
  const sinceMs = upMs - (scrapes.get(node) ?? 0);
  if (headers.get("carillon-timeout") === null && !headers.get("user-agent")?.startsWith("Mozilla/")) {
    scrapes.set(node, upMs);
  }
  return sinceMs;
}

export function writeSetup(page: Page, { metrics }: Telemetry, unscrapedMs: number | undefined): void {
  const { id = "", deployment = "", openFilesMax = Infinity } = metrics?.machine?.() ?? {};
  page.gauge("carillon_machine_info", "The running kernel, and the kind of generated deployment.", [[{
    machine: id,
    deployment,
  }, 1]]);
  page.gauge(
    "process_max_fds",
    "Limit on open files.",
    Number.isFinite(openFilesMax) ? openFilesMax : undefined,
  );
  page.gauge(
    "carillon_disk_volatile",
    "1 if the data directory is in memory, or in a container's own file system.",
    metrics?.space?.()?.isVolatile,
  );
  page.gauge(
    "carillon_backup_encrypted",
    "Whether scheduled backups are encrypted.",
    metrics?.backups?.()?.isEncrypted,
  );
  page.gauge(
    "carillon_unscraped_seconds",
    "Time since the previous scrape, or since the start.",
    seconds(unscrapedMs),
  );
}
