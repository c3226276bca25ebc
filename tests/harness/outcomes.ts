/** For tests that keep an acknowledged command parked: its groups may prepare it, but must not log its outcome. */
import { headerBytes, parkingService } from "../../services/machines/command.ts";
import { readResolve } from "../../services/machines/parking/command.ts";
import { Reader } from "../../services/memory/bytes.ts";

export function hasOutcome(command: Uint8Array): boolean {
  const resolve = command[0] === parkingService
    ? readResolve(new Reader().reset(command, headerBytes))
    : null;
  return resolve !== null && "decisions" in resolve &&
    resolve.decisions.some(({ step }) => step.kind === "end");
}
