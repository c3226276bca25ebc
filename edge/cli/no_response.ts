/** What to do if no node responds at all. */
import { CarillonError } from "../../core/errors.ts";
import { extended, partsOf } from "../../core/reasons.ts";
import { shellWord } from "../util/escape.ts";

/** A node that fails the TLS handshake is running. */
export function isSilence(error: unknown): error is CarillonError {
  return error instanceof CarillonError && ["unreachable", "timeout"].includes(error.code) &&
    error.facts["tls"] === undefined;
}

/** The error's code and facts stay. */
export function withOutageAdvice(error: CarillonError): CarillonError {
  return extended(error, {
    remark: ". No node has responded. If others may be running, name one with --url. " +
      "If all are down, start their machines, which loses nothing",
    next: "carillon rollout restore",
    note: "only if the disks of all nodes are permanently lost",
  });
}

/** The same for a deployment in `directory`. `failure`: why a machine could not be checked, or null. */
export function noNodeRuns(failure: unknown, directory: string): unknown {
  const error = failure ?? new CarillonError("unreachable", "Cannot run the command: no node is running");
  if (!(error instanceof CarillonError)) return error;
  const flag = `--dir ${shellWord(directory)}`;
  return extended(error, {
    remark: ". If all machines are down, start them, which loses nothing. " +
      `Only if their disks are permanently lost, run instead: carillon rollout restore ${flag}`,
    ...partsOf(error).next === undefined && { next: `carillon rollout up ${flag}` },
  });
}
