/** carillon backup check: has every node try its destination, with its own settings, secrets and network. */
import { CarillonError } from "../../../core/errors.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { BackupCheck } from "../../admin/api.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";

export interface BackupChecks {
  readonly checks: readonly BackupCheck[];
  readonly unchecked: readonly { readonly node: string; readonly reason: string }[];
}

/** More than a node allows its destination. */
const nodeMs = 10_000;

export async function check(call: Call): Promise<number> {
  const { output } = call;
  const status = await withNode(call, (carillon) => carillon.status(timeoutOf(call)));
  const { checks, unchecked } = await checkDestinations(call, status);
  const isUnset = ({ to, error }: BackupCheck): boolean => to === null && error === null;
  if (checks.every(isUnset)) {
    const why = checks.length > 0
      ? "backup.to is not set"
      : unchecked.find(({ node }) => node === status.node)!.reason;
    throw new CarillonError("config", `Cannot try the destination of backups: ${why}`);
  }
  if (output.format !== "text") await output.json({ checks, unchecked });
  else {
    await output.table(["NODE", "DESTINATION", "RESULT"], [
      ...checks.map((
        one,
      ) => [one.node, one.to ?? "", isUnset(one) ? "backup.to is not set" : one.error ?? "ok"]),
      ...unchecked.map(({ node, reason }) => [node, "", `not tried: ${reason}`]),
    ]);
    for (const warning of problemsOf(checks).warnings) await output.note(`warning: ${warning}`);
  }
  const isFine = unchecked.length === 0 && checks.every(({ to, error }) => to !== null && error === null);
  return isFine ? exits.fine : exits.failed;
}

/** One node forwards the requests, since the others' ports may be out of reach. */
export function checkDestinations(call: Call, { nodes }: ClusterStatus): Promise<BackupChecks> {
  return withNode(call, async (carillon) => {
    const results = await Promise.all(nodes.map(async ({ name: node }) => {
      try {
        const url = `http://node/v1/backup/check?${new URLSearchParams({ node })}`;
        const response = await carillon.fetch(
          new Request(url, { headers: { "carillon-timeout": `${nodeMs}ms` } }),
        );
        const body = await response.json();
        if (response.ok) return body as BackupCheck;
        throw new Error(body.detail);
      } catch (error) {
        return { node, reason: (error as Error).message };
      }
    }));
    return {
      checks: results.flatMap((one) => "reason" in one ? [] : one),
      unchecked: results.flatMap((one) => "reason" in one ? one : []),
    };
  });
}

/** One line for each problem, with the nodes that have it. */
export function problemsOf(checks: readonly BackupCheck[]): Record<"errors" | "warnings", string[]> {
  const merged = (textsOf: (check: BackupCheck) => readonly string[], verb: string): string[] =>
    [...new Set(checks.flatMap(textsOf))].map((text) =>
      `${
        checks.filter((one) => textsOf(one).includes(text)).map(({ node }) => node).join(", ")
      }${verb}: ${text}`
    );
  return {
    errors: merged(({ error }) => error === null ? [] : [error], " cannot store backups"),
    warnings: merged(({ warnings }) => warnings, ""),
  };
}
