/**
 * The code of a bank, in all its builds. Each version takes another fee, which no result shows, and keeps another reserve, which
 * changes what it exchanges. The state has a journal of the rules under which it has applied each call.
 */
import type { CommandContext } from "../../../edge/state_machine/api.ts";

/** The groups of a world split keys between these letters. */
export const accounts: readonly string[] = ["a/x", "a/y", "n/x", "z/x", "z/y"];
export const partitionOf = (account: string): string => `${account.split("/")[0]}/bank`;
export const partitions: readonly string[] = [...new Set(accounts.map(partitionOf))];
export const openingBalance = 50;

export type Order =
  & (
    | { readonly deposit: number; readonly to: string }
    | {
      readonly transfer: number;
      readonly from: string;
      readonly to: string;
      readonly keepsReserve: boolean;
    }
    | { readonly balance: string }
    | { readonly total: true }
  )
  & { readonly poison?: Poison };

/** Builds throw here until they are mended. They then refuse the transfer, or finish it if they threw after its exchange. */
export interface Poison {
  readonly partition: string;
  readonly when: "before" | "after";
}

export type Command = Order & { readonly number: number };
export type Result = boolean | number;

export interface Build {
  /** With 0, it declares none. */
  readonly version: number;
  readonly earlierVersions: readonly number[];
  /** The poison of the calls below this number is mended. */
  readonly mendedBelow: number;
  /** How long its first call under its own rules takes after each start or restore, as a migration would. */
  readonly migrationMs?: number;
  /** A wrong mend: it does not repeat the exchange that was sent for this call. */
  readonly careless?: { readonly number: number; readonly how: "omits" | "changes" };
  /** It treats deposits otherwise than its version does. Only a refusal shows in the result. */
  readonly rogue?: "refuses" | "waives the fee" | "waives its own version's fee";
}

export interface Entry {
  readonly number: number;
  readonly version: number;
  readonly result: Result;
  readonly flaw?: "careless" | "rogue";
}

export interface State {
  balances: Record<string, number>;
  journal: readonly Entry[];
}

export class Poisoned extends Error {}

export const feeOf = (version: number): number => version;
export const reserveOf = (version: number): number => version % 2 * 60;

export function openingState(partition: string): State {
  const own = accounts.filter((account) => partitionOf(account) === partition);
  return { balances: Object.fromEntries(own.map((account) => [account, openingBalance])), journal: [] };
}

export function copyOf({ balances, journal }: State): State {
  return { balances: { ...balances }, journal };
}

/** Changes the balances, also if it throws. Fees go to an account with the partition's name. */
export async function applyCommand(
  { version: own, mendedBelow, careless, rogue }: Build,
  { balances }: State,
  command: Command,
  { partition, exchange, version = 0 }: CommandContext,
): Promise<Pick<Entry, "result" | "flaw">> {
  const add = (account: string, amount: number): void => {
    if (partitionOf(account) === partition) balances[account] = (balances[account] ?? 0) + amount;
  };
  if ("balance" in command) return { result: balances[command.balance]! };
  if ("total" in command) return { result: Object.values(balances).reduce((sum, one) => sum + one, 0) };
  if ("deposit" in command) {
    if (rogue === "refuses") return { result: false, flaw: "rogue" };
    if (rogue === "waives the fee" || rogue !== undefined && version === own) {
      add(command.to, command.deposit);
      return { result: true, flaw: "rogue" };
    }
    add(command.to, command.deposit - feeOf(version));
    add(partition, feeOf(version));
    return { result: true };
  }
  const { transfer: amount, from, to, number, keepsReserve, poison } = command;
  const passesPoison = (when: Poison["when"]): boolean => {
    if (poison?.partition !== partition || poison.when !== when) return false;
    if (number < mendedBelow) return true;
    add(partition, 1_000);
    throw new Poisoned(`call ${number} is poison ${when} its exchange`);
  };
  if (passesPoison("before")) return { result: false };
  const agrees = (balances[from] ?? Infinity) >= amount + (keepsReserve ? reserveOf(version) : 0);
  if (careless?.number === number) {
    if (careless.how === "changes") await exchange(!agrees);
    return { result: false, flaw: "careless" };
  }
  const result = Object.values(await exchange(agrees)).every((one) => one === true);
  passesPoison("after");
  if (result) {
    add(from, -amount);
    add(to, amount);
  }
  return { result };
}
