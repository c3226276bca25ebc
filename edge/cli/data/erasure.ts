/** carillon erasure, and the flag --wait of the commands that begin one. */
import { CarillonError } from "../../../core/errors.ts";
import type { Erasing, ErasureStatus } from "../../../services/api.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";

const progressMs = 60_000;
const retryMs = 1_000;

export function erasure(call: Call): Promise<number> {
  const { output, operands: [id] } = call;
  return withNode(call, async (carillon) => {
    const status = call.on("wait")
      ? await untilErased(call, carillon, id!)
      : await carillon.erasure(id!, timeoutOf(call));
    if (output.format !== "text") await output.json(status);
    else {
      await output.line(status.complete ? "complete" : "incomplete");
      for (const { text } of [...status.remaining, ...status.elsewhere]) await output.line(`  ${text}`);
    }
    return status.complete ? exits.fine : exits.precondition;
  });
}

/** Waits for the erasure if the command has --wait, and otherwise tells how to. It writes only to stderr. */
export async function reportErasure(call: Call, carillon: Erasing, id: string | undefined): Promise<void> {
  const { output } = call;
  if (id === undefined) return;
  if (!call.on("wait")) {
    return await output.note(`To wait until no node has the old values: carillon erasure ${id} --wait`);
  }
  const { elsewhere } = await untilErased(call, carillon, id);
  await output.note(
    ["The erasure is complete on every node", ...elsewhere.map(({ text }) => text)].join(". "),
  );
}

function untilErased(call: Call, carillon: Erasing, id: string): Promise<ErasureStatus> {
  const wait = async (): Promise<ErasureStatus> => {
    let told: string[] = [];
    for (let waitMs = 0;; waitMs = progressMs) {
      const status = await carillon.erasure(id, { ...timeoutOf(call), waitMs }).catch(
        async (error: unknown) => {
          if (waitMs === 0 || !(error instanceof CarillonError) || !error.retryable) throw error;
          await sleep(call.clock, retryMs);
          return null;
        },
      );
      if (status === null) continue;
      if (status.complete) return status;
      const final = status.remaining.find(({ kind }) => kind === "lost" || kind === "superseded");
      if (final !== undefined) {
        throw new CarillonError("check-failed", `Cannot wait for this erasure. ${final.text}`);
      }
      const texts = status.remaining.map(({ text }) => text);
      for (const text of texts) if (!told.includes(text)) await call.output.note(`… ${text}`);
      told = texts;
    }
  };
  return interruptible(call, "waiting", wait, ". The erasure continues", `carillon erasure ${id} --wait`);
}
