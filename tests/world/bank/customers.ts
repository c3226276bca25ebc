/** The bank's callers. Each call is made by a process of its own. */
import { LoggedStateMachine } from "../../../edge/state_machine/state_machine.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Call, Ledger } from "./ledger.ts";
import { accounts, type Command, type Order, partitionOf, partitions, type Result } from "./rules.ts";
import { type Site, startProcess, tolerate, type User } from "./site.ts";

export interface Request {
  readonly order: Order;
  readonly named: readonly string[];
  /** Above 0, the call has an idempotency key, and is repeated at other nodes. */
  readonly tries: number;
}

/** Passes everything that is in the logs. */
export const audit: Request = { order: { total: true }, named: partitions, tries: 1 };

export interface Mix {
  readonly poisonChance?: number;
  /** Whether versions may differ in what they exchange. */
  readonly keepsReserve?: boolean;
}

export function drawRequest(prng: Prng, { poisonChance = 0, keepsReserve = true }: Mix): Request {
  const [from, to] = prng.shuffle(accounts) as [string, string];
  const both = [from, to].map(partitionOf);
  const transfer = { transfer: prng.between(1, 60), from, to, keepsReserve: false };
  const poison = { partition: prng.pick(both), when: prng.pick(["before", "after"] as const) };
  const [order, named] = prng.chance(poisonChance)
    ? [{ ...transfer, poison }, both]
    : prng.pick<[Order, readonly string[]]>([
      [{ deposit: prng.between(1, 100), to }, [partitionOf(to)]],
      [{ deposit: prng.between(1, 20), to }, [partitionOf(to)]],
      [transfer, both],
      [{ ...transfer, keepsReserve }, both],
      [{ balance: from }, [partitionOf(from)]],
      [{ total: true }, prng.sample(partitions, 2)],
    ]);
  return { order, named, tries: prng.chance(0.5) ? 4 : 0 };
}

/** Returns whether the call got its results. */
export async function callBank(
  site: Site,
  ledger: Ledger,
  user: User,
  { order, named, tries }: Request,
): Promise<boolean> {
  const command = { ...order, number: ledger.calls.length };
  const call: Call = {
    who: user.name,
    command,
    partitions: partitions.filter((name) => named.includes(name)),
    calledAt: site.loop.queue.now,
    answeredAt: Infinity,
    outcome: "none",
  };
  ledger.calls.push(call);
  const options = { timeoutMs: user.timeoutMs, ...tries > 0 && { idempotencyKey: `bank ${command.number}` } };
  for (let turn = 0; turn < Math.max(1, tries) && call.results === undefined; turn++) {
    // The replicas have stopped, so retries would only use up the time of the final checks.
    if (turn > 0 && user.closing) break;
    const process = startProcess(site, user);
    if (process === null) continue;
    const { life, api } = process;
    const machine = new LoggedStateMachine<Command, Result>(life.connect(api), { partitions }, life.platform);
    const outcome = await Promise.race([
      machine.call(named, command, options).then((results) => {
        [call.results, call.answeredAt] = [results, site.loop.queue.now];
        ledger.acknowledge(call);
        site.count("calls");
        return "applied" as const;
      }, (error) => tolerate(site, user.name, error, () => call.mayBeSkipped === true).outcome),
      life.died.then(() => "unknown" as const),
    ]);
    life.kill();
    if (outcome !== "none" && call.outcome !== "applied") call.outcome = outcome;
    if (call.results === undefined) user.moveOn();
  }
  return call.results !== undefined;
}
