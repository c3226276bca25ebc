/** Parses how a node is set up from its `/metrics`. */
import type { Deployment } from "../../runtime.ts";

/** A field is undefined if the node cannot tell. */
export interface Setup {
  readonly machine?: string | undefined;
  readonly deployment?: Deployment | undefined;
  readonly openFilesMax?: number | undefined;
  /** Of its disk, from 0 to 1. */
  readonly freeShare?: number | undefined;
  readonly isVolatile?: boolean | undefined;
  readonly encryptsBackups?: boolean | undefined;
  readonly unscrapedSeconds?: number | undefined;
}

export function setupIn(metrics: string): Setup {
  const value = (name: string): number | undefined => {
    const found = new RegExp(`^${name} (\\S+)$`, "m").exec(metrics);
    return found === null ? undefined : Number(found[1]);
  };
  const flag = (name: string): boolean | undefined =>
    value(name) === undefined ? undefined : value(name) === 1;
  const label = (name: string): string | undefined =>
    new RegExp(`^carillon_machine_info\\{.*\\b${name}="(\\w+)"`, "m").exec(metrics)?.[1];
  const [free = 0, size] = [value("carillon_disk_free_bytes"), value("carillon_disk_size_bytes")];
  return {
    machine: label("machine"),
    deployment: label("deployment") as Deployment | undefined,
    openFilesMax: value("process_max_fds"),
    freeShare: size ? free / size : undefined,
    isVolatile: flag("carillon_disk_volatile"),
    encryptsBackups: flag("carillon_backup_encrypted"),
    unscrapedSeconds: value("carillon_unscraped_seconds"),
  };
}

/** A node that is down cannot tell, so any other speaks for it. */
export function deploymentOf(reports: readonly { readonly setup?: Setup }[]): Deployment | undefined {
  return reports.find(({ setup }) => setup?.deployment)?.setup?.deployment;
}
