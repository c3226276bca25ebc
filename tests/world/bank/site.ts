/** What the bank's programs need of a simulator, and how one of them starts. */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type { Logs } from "../../../edge/state_machine/api.ts";
import { Mortal } from "../../harness/mortal.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Loop } from "../loop.ts";
import { outsideClock } from "../runtime.ts";

export interface Site {
  readonly loop: Loop;
  readonly prng: Prng;
  client(name: string): User;
  say(sentence: () => string): void;
  count(event: string): void;
  /** Whether the cluster has lost writes, after which any error is possible. */
  isExcused(): boolean;
}

export interface User {
  readonly name: string;
  readonly prng: Prng;
  readonly timeoutMs: Millis;
  readonly closing: boolean;
  moveOn(): void;
  source():
    | { readonly api: Logs; readonly incarnation: { onEnd(act: () => void): () => void } | null }
    | null;
}

/** `not-found`: no replica has created the logs yet. */
const outageCodes: readonly string[] = [
  ...["timeout", "no-quorum", "unreachable", "overloaded", "joining", "draining", "disk-full", "behind"],
  ...["closed", "in-progress", "not-found"],
];
/** A fast clock shortens no timer below this, since more retries and polls would only cost CPU time. */
const timerMsMin: Millis = 150;

/** A process that embeds a node dies with it. Null while that node is down. Its clock runs `clockRate` times too fast. */
export function startProcess({ loop }: Site, user: User, clockRate = 1): { life: Mortal; api: Logs } | null {
  const source = user.source();
  if (source === null) return null;
  const clock = outsideClock(loop);
  const life = new Mortal({
    clock: {
      ...clock,
      mono: () => clock.mono() * clockRate,
      after: (ms, callback) => clock.after(Math.max(Math.min(ms, timerMsMin), ms / clockRate), callback),
    },
    entropy: () => user.prng.next(),
  });
  void life.died.then(source.incarnation?.onEnd(life.kill));
  return { life, api: source.api };
}

/** Unless `isEarned`, only outages and missing replicas may fail a call, and nothing may stop a running replica. */
export function tolerate(
  site: Site,
  who: string,
  error: unknown,
  isEarned: (error: CarillonError) => boolean,
): CarillonError {
  if (!(error instanceof CarillonError)) throw error;
  site.say(() => `${who} is told ${error.outcome}: ${error.message}`);
  const isOutage = error.facts["reason"] === undefined && outageCodes.includes(error.code);
  demand(isOutage || isEarned(error) || site.isExcused(), "bank", () => `${who}: ${error.message}`);
  return error;
}
