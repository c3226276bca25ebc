/** carillon lock: runs a program while holding a lock. All its processes exit before the lock is released. */
import type { Lock } from "../../../services/api.ts";
import { lockTtlRange } from "../../../services/kv/lock.ts";
import {
  endByInterrupt,
  killAfterRange,
  onStopSignals,
  type Program,
  startProgram,
  statusOf,
  type StopSignal,
} from "../../runtime/program.ts";
import { hostName, processId } from "../../runtime/system.ts";
import { type Call, exits } from "../command.ts";
import { refuseTimeout, withNode } from "../connect.ts";
import { word } from "../failure.ts";

/** When the lock is lost, the next holder may already be running, so the usual grace time is too long. */
const killAfterLossMs = 2_000;

export async function lock(call: Call): Promise<number> {
  const [name, ...command] = call.operands as [string, string, ...string[]];
  const ttlMs = call.duration("ttl", lockTtlRange);
  const waitMs = call.duration("wait", { maxMs: Infinity });
  const killAfterMs = call.duration("kill-after", killAfterRange);
  if (waitMs === undefined) refuseTimeout(call, "--wait");
  const waiting = new AbortController();
  let program: Program | undefined;
  let stoppedBy: StopSignal | undefined;
  let wasCtrlC = false;
  // The handlers stay installed until the lock is released, so that a second signal cannot leave it held.
  const off = onStopSignals((signal, fromKeyboard) => {
    stoppedBy ??= signal;
    wasCtrlC ||= fromKeyboard && signal === "SIGINT";
    if (program === undefined) waiting.abort();
    // An interactive program decides for itself what Ctrl-C means.
    else if (!fromKeyboard) program.stop(signal);
  });
  const status = await withNode(call, async ({ kv }) => {
    const lock = await kv.lock(name, {
      signal: waiting.signal,
      // Omit the command line: any client can read this note, and arguments may contain secrets.
      note: `process ${processId} on ${hostName()}`,
      onError: (error) => void call.output.note(error.message),
      ...(ttlMs === undefined ? {} : { ttlMs }),
      ...(waitMs === undefined ? {} : { waitMs }),
    }).catch((error: unknown) => {
      if (stoppedBy === undefined) throw error;
      return null;
    });
    try {
      if (lock === null || stoppedBy !== undefined) {
        await call.output.note(`Cannot lock "${name}": the wait was interrupted by ${stoppedBy}`);
        return statusOf(stoppedBy!);
      }
      program = startProgram(command, { variables: { CARILLON_LOCK_TOKEN: lock.token }, killAfterMs });
      return await supervise(call, program, lock, killAfterMs ?? killAfterLossMs);
    } finally {
      await lock?.release();
    }
  }).finally(off);
  if (wasCtrlC && status === exits.interrupted) await endByInterrupt();
  return status;
}

/** Resolves to the exit code after all processes of the program have exited. */
async function supervise(call: Call, program: Program, lock: Lock, killAfterMs: number): Promise<number> {
  const { output, operands: [, name] } = call;
  const lost = lock.signal;
  const onLost = (): void => {
    program.stop("SIGTERM", killAfterMs);
    void output.note(`${(lost.reason as Error).message}; stopping "${name}"`);
  };
  lost.addEventListener("abort", onLost, { once: true });
  if (lost.aborted) onLost();
  const { status, signal, startError, leftProcesses } = await program.ended;
  lost.removeEventListener("abort", onLost);
  if (startError !== null) {
    await output.note(`${output.paint("red", "✗", "stderr")} Cannot run "${name}": ${startError}`);
    await output.note(`  try: ${name!.includes("/") ? "ls -l" : "command -v"} ${word(name)}`);
  }
  if (leftProcesses) {
    await output.note(
      `"${name}" left processes running, which were stopped; wait for them, or start a daemon with setsid`,
    );
  }
  return lost.aborted && (status === 0 || signal !== null) ? exits.failed : status;
}
