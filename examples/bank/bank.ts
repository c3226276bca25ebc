/** A bank with a partition in each region. The account `fra/ada` belongs to the partition `fra/bank`. */
import type { DatabaseSync } from "node:sqlite";
import { sqliteMachine } from "@carillon/carillon/sqlite";
import type { Machine } from "@carillon/carillon/state-machine";

export type Command =
  | { readonly deposit: number; readonly to: string }
  | { readonly transfer: number; readonly from: string; readonly to: string }
  | { readonly balance: string }
  | { readonly total: true };

/** Whether the money has moved, or an amount. */
export type Result = boolean | number;

export const partitionOf = (account: string): string => `${account.split("/")[0]}/bank`;

export function bankOn(db: DatabaseSync): Machine<Command, Result> {
  const amountOf = (sql: string, ...values: string[]): number =>
    Number(db.prepare(sql).get(...values)!["amount"]);
  const balanceOf = (account: string): number =>
    amountOf("SELECT total(balance) AS amount FROM accounts WHERE name = ?", account);
  return sqliteMachine<Command, Result>(db, {
    rulesVersion: 1,
    migrations: {
      1: "CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL) WITHOUT ROWID",
    },
    async apply(command, { partition, exchange }) {
      const isHere = (account: string): boolean => partitionOf(account) === partition;
      const add = (account: string, amount: number): void => {
        if (!isHere(account)) return;
        db.prepare("REPLACE INTO accounts VALUES (?, ?)").run(account, balanceOf(account) + amount);
      };
      if ("balance" in command) return balanceOf(command.balance);
      if ("total" in command) return amountOf("SELECT total(balance) AS amount FROM accounts");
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
  });
}

const isAmount = (amount: number): boolean => Number.isSafeInteger(amount) && amount > 0;
