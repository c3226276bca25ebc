/** The command for transactions. */
import type { Command } from "../command.ts";

export const txnCommands: readonly Command[] = [
  {
    words: ["txn"],
    summary: "read and write several keys and logs in one atomic transaction",
    operands: [{ name: "FILE", help: "the transaction as JSON; - reads standard input", optional: true }],
    flags: [
      {
        name: "check",
        value: "KEY=VERSION",
        many: true,
        help: "only if the key has this version; `none`: only if it does not exist",
      },
      {
        name: "check-prefix",
        value: "PREFIX=POSITION",
        many: true,
        help: "only if the keys with this prefix are unchanged since this position",
      },
      {
        name: "delete-prefix",
        value: "PREFIX",
        many: true,
        help: "delete all keys with this prefix, before any --put",
      },
      {
        name: "add",
        value: "PREFIX=VALUE",
        many: true,
        help: "set the key PREFIX followed by the transaction's position",
      },
      { name: "put", value: "KEY=VALUE", many: true, help: "set a key" },
      { name: "delete", value: "KEY", many: true, help: "delete a key" },
      { name: "sum", value: "KEY=NUMBER", many: true, help: "add NUMBER to a counter (default: 1)" },
      {
        name: "ttl",
        value: "TIME",
        help: "TTL for the keys of --put and --add, and for those of --sum that have none",
      },
      {
        name: "keep-ttl",
        help: "the keys of --put keep their TTL; --ttl then applies to those that have none",
      },
      { name: "record", value: "LOG=RECORD", many: true, help: "append a record to a log" },
      { name: "delay", value: "TIME", help: "withhold the records of --record from consumers for this time" },
      { name: "due-at", value: "DATE", help: "withhold them until this time, such as 2030-01-31T09:30:00Z" },
      { name: "id", value: "ID", help: "name the job of --record; it replaces a waiting job with this id" },
      {
        name: "cancel",
        value: "LOG=ID",
        many: true,
        help: "drop the waiting job with this id, before any --record",
      },
      {
        name: "done",
        value: "LOG:CONSUMER=JOB",
        many: true,
        help: "only if the lease of this job still runs; acknowledge it",
      },
      {
        name: "multicast",
        value: "GROUPS=MESSAGE",
        many: true,
        help: "send one message to these groups, separated by commas, if the transaction commits",
      },
      { name: "get", value: "KEY", many: true, help: "print a key, including this transaction's writes" },
      {
        name: "idempotency-key",
        value: "NAME",
        help: "identifies this transaction, so that it is applied only once if you repeat the command",
      },
    ],
    client: true,
    examples: [
      "txn --put 'acct/a=90' --put 'acct/z=10' --record 'audit=10 from a to z'",
      "txn --check 'lock=none' --put 'lock=me'  # exit code 4 if the check fails",
      "txn --put 'seat/7=ada' --multicast 'main=seat 7 is sold'",
      "txn --get acct/a --get acct/z  # reads both at the same position",
      "txn transfer.json",
    ],
    notes: [
      'FILE has the same form as the body of POST /v1/txn: {"checks":[{"key":"a","version":null}],"ops":[{"put":"a","text":"x"}]}',
      "Alternatively, put each check and each operation on its own line.",
    ],
    run: async (call) => (await import("../data/txn.ts")).commit(call),
  },
];
