/** carillon nodes drain: takes nodes out of service, and asks whether they may stop. */
import { CarillonError } from "../../../core/errors.ts";
import type { Admin, StopAnswer } from "../../admin/api.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withFewRanges, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";
import { change, configForNames, namedIn } from "./cluster.ts";
import { nodeDrained, nodeUndrained } from "./cluster_outcomes.ts";

const exitCodes = { "yes": exits.fine, "not-yet": exits.unavailable, "pause": exits.precondition } as const;
const phrases = {
  "yes": "may stop",
  "not-yet": "may not stop yet",
  "pause": "may stop only with a pause",
} as const;
const pollMs = 1_000;
/** The other nodes learn of a drain's last step a moment after the one that is asked. */
const settleMs = 1_000;

export async function drain(call: Call): Promise<number> {
  const { output } = call;
  const waitMs = call.duration("wait");
  const asks = call.on("ask") || waitMs !== undefined;
  if (asks && (call.on("undo") || call.on("dry-run"))) {
    call.fail("--ask and --wait cannot be combined with --undo or --dry-run");
  }
  const name = call.operands.join();
  if (call.on("ask")) {
    const found = await answerWithin(call, name, waitMs ?? 0);
    await (output.format === "text" ? output.line(textOf(found)) : output.json(found));
    return exitCodes[found.answer];
  }
  const askedAt = call.clock.mono();
  // With --wait, it drains all nodes that the answer is about.
  const first = asks ? await answerWithin(call, name, waitMs!, ({ nodes }) => nodes.length > 0) : null;
  const leftMs = asks ? Math.max(0, waitMs! - (call.clock.mono() - askedAt)) : settleMs;
  if (first?.nodes.length === 0) {
    await output.note(textOf(first));
    return exitCodes[first.answer];
  }
  if (!asks) await configForNames(call);
  if (call.on("undo")) {
    return await change(
      call,
      (admin, options) => admin.undrainNode(name, options),
      (now, asked) => nodeUndrained(namedIn(call, asked))(now, asked),
    );
  }
  const code = await change(
    call,
    (admin, options) => admin.drainNode(first?.nodes.join() ?? name, options),
    async (now, asked) => {
      const nodes = first?.nodes ?? namedIn(call, asked);
      // The drain is complete whether or not the node still responds.
      const status = await withFewRanges(call, (carillon) => carillon.status()).catch(() => null);
      const led = status?.groups.filter(({ coordinator }) => nodes.includes(coordinator!)) ?? [];
      return nodeDrained(now, nodes, led.map((group) => group.name));
    },
  );
  if (code !== exits.fine) return code;
  // Without --wait, scripts take the exit code for that of the drain alone.
  const found = await answerWithin(call, name, leftMs).catch((error) => {
    if (asks || !(error instanceof CarillonError)) throw error;
    return null;
  });
  if (found !== null && (asks || output.human || found.answer !== "yes")) await output.note(textOf(found));
  return asks ? exitCodes[found!.answer] : code;
}

/** Asks again until a node gives an answer that suffices. */
function answerWithin(
  call: Call,
  name: string,
  waitMs: number,
  suffices: (found: StopAnswer) => boolean = ({ answer }) => answer !== "not-yet",
): Promise<StopAnswer> {
  const end = call.clock.mono() + waitMs;
  const poll = async (admin: Admin): Promise<StopAnswer> => {
    for (let told = "";; await sleep(call.clock, pollMs)) {
      const found = await admin.mayStop(name, timeoutOf(call)).catch((error: CarillonError) => {
        if (!error.retryable || call.clock.mono() >= end) throw error;
        return null;
      });
      if (found !== null && (suffices(found) || call.clock.mono() >= end)) return found;
      const state = found?.reasons.find(({ kind }) => kind !== "needed")?.text ?? "no node responds";
      if (state !== told && waitMs > settleMs && call.output.format === "text") {
        await call.output.note(`… ${state}`);
      }
      told = state;
    }
  };
  return withNode(call, ({ admin }) => interruptible(call, "waiting", () => poll(admin)));
}

function textOf({ answer, nodes, reasons }: StopAnswer): string {
  return [
    `${nodes.join(", ") || "They"} ${phrases[answer]}`,
    ...reasons.map(({ text }) => `  ${text}`),
    ...new Set(reasons.flatMap(({ next }) => next === undefined ? [] : `  → ${next}`)),
  ].join("\n");
}
