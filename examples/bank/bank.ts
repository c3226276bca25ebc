/** A bank with a partition in each region. The account `fra/ada` belongs to the partition `fra/bank`. */
import type { Machine } from "@carillon/carillon/state-machine";

export type Command =
  | { readonly deposit: number; readonly to: string }
  | { readonly transfer: number; readonly from: string; readonly to: string }
  | { readonly balance: string }
  | { readonly total: true };

/** Whether the money has moved, or an amount. */
export type Result = boolean | number;

/** A `Map` is one, and so is the table in sqlite.ts. */
export interface Accounts extends Iterable<[account: string, balance: number]> {
  get(account: string): number | undefined;
  set(account: string, balance: number): unknown;
  clear(): void;
}

export const partitionOf = (account: string): string => `${account.split("/")[0]}/bank`;

export function bank(accounts: Accounts): Machine<Command, Result, [string, number]> {
  const balanceOf = (account: string): number => accounts.get(account) ?? 0;
  return {
    async apply(command, { partition, exchange }) {
      const isHere = (account: string): boolean => partitionOf(account) === partition;
      const add = (account: string, amount: number): void => {
        if (isHere(account)) accounts.set(account, balanceOf(account) + amount);
      };
      if ("balance" in command) return balanceOf(command.balance);
      if ("total" in command) return [...accounts].reduce((sum, [, balance]) => sum + balance, 0);
      if ("deposit" in command) {
        if (!isAmount(command.deposit) || !isHere(command.to)) return false;
        add(command.to, command.deposit);
        return true;
      }
      const { transfer: amount, from, to } = command;
      // Only the payer's partition knows whether the balance suffices. A partition that was not called has no answer.
      const agrees = await exchange(isAmount(amount) && (!isHere(from) || balanceOf(from) >= amount));
      if (!agrees[partitionOf(from)] || !agrees[partitionOf(to)]) return false;
      add(from, -amount);
      add(to, amount);
      return true;
    },
    snapshot: () => accounts,
    async restore(items) {
      accounts.clear();
      for await (const [account, balance] of items) accounts.set(account, balance);
    },
  };
}

const isAmount = (amount: number): boolean => Number.isSafeInteger(amount) && amount > 0;
