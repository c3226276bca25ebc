/** Commands for user data: keys, locks, logs and messages. */
import type { Command, Flag } from "../command.ts";
import { existing } from "./backup.ts";

const consistency: Flag = {
  name: "consistency",
  value: "linearizable|session|local",
  help: "read consistency (default: linearizable, which sees every acknowledged write)",
};
const after: Flag = {
  name: "after",
  value: "POSITION",
  help: "with --consistency session: see at least every write up to this position",
};
const at: Flag = {
  name: "at",
  value: "POSITION",
  help: "read the state as of this position, if it is still in the history",
};
const type: Flag = { name: "type", value: "TYPE", help: "content type of the value", maybeEmpty: true };
const ifVersion: Flag = {
  name: "if-version",
  value: "VERSION",
  help: "only if the key has this version; `none`: only if the key does not exist",
};
const ttl: Flag = {
  name: "ttl",
  value: "TIME",
  help: "delete the key after this time, such as 30s or 1h, unless it is renewed or overwritten",
};
const idempotencyKey: Flag = {
  name: "idempotency-key",
  value: "NAME",
  help: "identifies this write, so that it is applied only once if you repeat the command",
};
const generation: Flag = {
  name: "generation",
  value: "N",
  help:
    "fail unless the log still has this generation (see `log info --json`), which changes if it is recreated",
};
export const limits: readonly Flag[] = [
  { name: "max-age", value: "AGE", help: "delete records older than this, such as 12h or 7d" },
  { name: "max-bytes", value: "SIZE", help: "keep the newest records up to this total size, such as 10GB" },
  { name: "max-records", value: "N", help: "keep the newest N records" },
];
const key = { name: "KEY", help: "up to 2 KiB of text" };
const log = { name: "LOG", help: "name of the log" };
const value = { name: "VALUE", help: "the value, or - to read it from standard input" };
const prefix = { name: "PREFIX", help: "only keys with this prefix", optional: true };
const lines = { name: "FILE", help: "NDJSON file (default: standard input)", optional: true };
const groups = { name: "GROUPS", help: "comma-separated group names" };
const start: Flag = { name: "start", value: "KEY", help: "start at this key", maybeEmpty: true };
const end: Flag = { name: "end", value: "KEY", help: "stop before this key" };

const kv: readonly Command[] = [
  {
    words: ["kv", "get"],
    summary: "print the value of a key",
    operands: [key],
    flags: [at, consistency, after],
    client: true,
    examples: ["kv get user/ada", "kv get user/ada --json  # with its version and content type"],
    run: async (call) => (await import("../data/kv.ts")).get(call),
  },
  {
    words: ["kv", "put"],
    summary: "set a key and print its new version",
    operands: [key, value],
    flags: [ifVersion, ttl, type, idempotencyKey],
    client: true,
    examples: [
      "kv put user/ada 'hello'",
      "kv put session/7 ada --ttl 30m  # expires after 30 minutes",
      "kv put photo - --type image/png < photo.png",
      "kv put user/ada 'bye' --if-version 0000000a3f2100010000  # compare-and-set",
    ],
    run: async (call) => (await import("../data/kv.ts")).put(call),
  },
  {
    words: ["kv", "insert"],
    summary: "set a key only if it does not exist yet",
    operands: [key, value],
    flags: [ttl, type, idempotencyKey],
    client: true,
    examples: ["kv insert lock me  # exit code 4 if the key exists"],
    run: async (call) => (await import("../data/kv.ts")).insert(call),
  },
  {
    words: ["kv", "update"],
    summary: "set a key only if it exists",
    operands: [key, value],
    flags: [ttl, type, idempotencyKey],
    client: true,
    examples: ["kv update user/ada 'bye'"],
    run: async (call) => (await import("../data/kv.ts")).update(call),
  },
  {
    words: ["kv", "cas"],
    summary: "compare-and-set: set a key only if it still has this version",
    operands: [key, { name: "VERSION", help: "20 hex digits, as printed by put" }, value],
    flags: [ttl, type, idempotencyKey],
    client: true,
    examples: ["kv cas user/ada 0000000a3f2100010000 'bye'"],
    run: async (call) => (await import("../data/kv.ts")).cas(call),
  },
  {
    words: ["kv", "add"],
    summary: "create a sequential key (PREFIX followed by its version) and print it",
    operands: [{ name: "PREFIX", help: "prefix of the new key" }, value],
    flags: [ttl, type, idempotencyKey],
    client: true,
    examples: ["kv add jobs/ 'mail ada'  # keys sort in insertion order"],
    run: async (call) => (await import("../data/kv.ts")).add(call),
  },
  {
    words: ["kv", "increment"],
    summary: "add to a counter and print the result; a missing key counts as 0",
    operands: [key, { name: "NUMBER", help: "amount to add (default: 1)", optional: true }],
    flags: [
      { name: "ttl", value: "TIME", help: "delete the key after this time, unless it already has a TTL" },
      idempotencyKey,
    ],
    client: true,
    examples: ["kv increment hits/ada --ttl 1m", "kv increment stock/7 -- -2"],
    run: async (call) => (await import("../data/kv.ts")).increment(call),
  },
  {
    words: ["kv", "renew"],
    summary: "extend the TTL of a key without changing its value or version",
    operands: [key],
    flags: [
      { name: "ttl", value: "TIME", help: "keep the key for at least this time from now" },
      { name: "if-version", value: "VERSION", help: "only if the key has this version" },
    ],
    client: true,
    examples: ["kv renew session/7 --ttl 30m"],
    run: async (call) => (await import("../data/kv.ts")).renew(call),
  },
  {
    words: ["kv", "del"],
    summary: "delete a key or a key range",
    operands: [{ ...key, optional: true }],
    flags: [
      { name: "prefix", value: "PREFIX", help: "all keys with this prefix" },
      { ...start, maybeEmpty: false, help: "all keys at or after this key" },
      { ...end, help: "all keys before this key" },
      { name: "everything", help: "all keys" },
      { name: "dry-run", help: "count the keys without deleting them" },
      ifVersion,
      idempotencyKey,
    ],
    client: true,
    examples: [
      "kv del user/ada",
      "kv del --prefix user/ --dry-run  # only counts the keys",
      "kv del --prefix user/",
    ],
    run: async (call) => (await import("../data/kv.ts")).del(call),
  },
  {
    words: ["kv", "ls"],
    summary: "list keys in order, with their values",
    operands: [prefix],
    flags: [
      start,
      end,
      { name: "limit", short: "n", value: "N", help: "list at most N keys" },
      { name: "reverse", short: "r", help: "list in reverse order" },
      { name: "keys-only", help: "omit the values" },
      at,
      consistency,
      after,
    ],
    client: true,
    examples: ["kv ls user/", "kv ls --start a --end b --limit 10", "kv ls --keys-only | wc -l"],
    run: async (call) => (await import("../data/kv.ts")).ls(call),
  },
  {
    words: ["kv", "count"],
    summary: "count keys without reading their values",
    operands: [prefix],
    flags: [start, end, at, consistency, after],
    client: true,
    examples: ["kv count user/", "kv count user/ --json  # with the position"],
    run: async (call) => (await import("../data/kv.ts")).count(call),
  },
  {
    words: ["kv", "import"],
    summary: "import keys from the output of `kv ls --ndjson`",
    operands: [lines],
    flags: [{ ...existing, help: "how to handle existing keys (default: replace)" }],
    client: true,
    examples: [
      "kv import keys.ndjson",
      "kv import --existing keep < keys.ndjson  # imports only missing keys",
    ],
    run: async (call) => (await import("../backup/import.ts")).importKeys(call),
  },
  {
    words: ["kv", "watch"],
    summary: "list keys with their values, then print every change until interrupted",
    operands: [prefix],
    flags: [
      { name: "key", value: "KEY", help: "only this key" },
      start,
      end,
      {
        name: "after",
        value: "POSITION",
        help: "print only changes after this position, without listing the keys first",
      },
      { name: "count", short: "n", value: "N", help: "stop after N lines" },
    ],
    client: true,
    examples: [
      "kv watch user/",
      "kv watch --key lock --ndjson",
      "kv watch user/ --after 0000000a3f2100010000",
    ],
    run: async (call) => (await import("../data/watch.ts")).watch(call),
  },
];

const locks: readonly Command[] = [
  {
    words: ["lock"],
    summary: "run a command while holding a distributed lock",
    operands: [
      { name: "NAME", help: "name of the lock" },
      { name: "COMMAND", help: "program and arguments, after --", many: true },
    ],
    flags: [
      {
        name: "ttl",
        value: "TIME",
        help: "release the lock this long after carillon crashes or is disconnected (default: 10s)",
      },
      {
        name: "wait",
        value: "TIME",
        help: "give up after this time; 0 fails immediately (default: wait indefinitely)",
      },
      {
        name: "kill-after",
        value: "TIME",
        help: "grace period before COMMAND gets SIGKILL (default: 10s; 2s if the lock is lost)",
      },
    ],
    client: true,
    examples: [
      "lock jobs/import -- ./import.sh",
      "lock jobs/import --wait 0 -- ./import.sh  # exit code 5 if the lock is held",
    ],
    notes: [
      "COMMAND gets a fencing token in CARILLON_LOCK_TOKEN. Each holder's token is greater than the previous one, so downstream\nsystems can reject a stale holder. If the lock is lost, COMMAND gets SIGTERM.",
      "The lock is released only after all processes that COMMAND started have exited. The exit code is that of COMMAND: 128 + N\nafter signal N, 126 if it cannot be run, 127 if it is not found. It is 1 if the lock was lost.",
    ],
    run: async (call) => (await import("../data/lock.ts")).lock(call),
  },
];

const logs: readonly Command[] = [
  {
    words: ["log", "create"],
    summary: "create a log; an existing log is left unchanged unless it is empty",
    operands: [log],
    flags: [
      {
        name: "group",
        value: "GROUP",
        help: "group that orders the log (default: as the key LOG if it has a /, else a nearby one)",
      },
      ...limits,
    ],
    client: true,
    examples: [
      "log create audit",
      "log create orders --group fra",
      "log create clicks --max-age 7d --max-bytes 10GB  # keeps what is within both limits",
    ],
    notes: [
      "For a work queue, use `carillon queue create`: retention deletes records that no existing consumer needs.",
    ],
    run: async (call) => (await import("../data/log.ts")).create(call),
  },
  {
    words: ["log", "retain"],
    summary: "set the retention of a log, replacing all previous limits",
    operands: [log],
    flags: [...limits, { name: "everything", help: "keep all records from now on" }],
    client: true,
    examples: ["log retain clicks --max-age 30d", "log retain clicks --everything"],
    run: async (call) => (await import("../data/log.ts")).retain(call),
  },
  {
    words: ["log", "append"],
    summary: "append records; without RECORD, append each line of standard input",
    operands: [log, {
      name: "RECORD",
      help: "several records are appended atomically; - reads one record from standard input",
      optional: true,
      many: true,
    }],
    flags: [
      { name: "expect", value: "OFFSET", help: "only if the first record gets this offset" },
      {
        name: "also",
        value: "LOG",
        many: true,
        help: "atomically append the same records to this log too",
      },
      { name: "create", help: "create the log if it does not exist" },
      {
        name: "delay",
        value: "TIME",
        help: "deliver the records to queue workers only after this time (at most 7d)",
      },
      type,
      idempotencyKey,
    ],
    client: true,
    examples: [
      "log append audit 'ada logged in'",
      "log append audit < events.ndjson  # every line is a record",
      "log append audit 'paid' --also billing  # to both or to neither",
      "log append jobs 'remind ada' --delay 1h",
    ],
    run: async (call) => (await import("../data/log.ts")).append(call),
  },
  {
    words: ["log", "read"],
    summary: "print the records of a log",
    operands: [log],
    flags: [
      {
        name: "from",
        value: "OFFSET",
        help: "start at an offset, or at tail-N for the last N records (default: the oldest record)",
      },
      { name: "limit", short: "n", value: "N", help: "print at most N records (default: all)" },
      { name: "bytes", value: "N", help: "stop after the page of records that reaches N bytes in total" },
      { name: "clamp", help: "if the offset is out of range, start at the nearest record" },
      generation,
      consistency,
      after,
    ],
    client: true,
    examples: ["log read audit", "log read audit --from tail-10", "log read audit --from 7 --limit 1"],
    run: async (call) => (await import("../data/log.ts")).read(call),
  },
  {
    words: ["log", "import"],
    summary: "import records from the output of `log read --ndjson`, preserving their offsets",
    operands: [log, lines],
    flags: [
      { name: "append", help: "append the records at the log's tail, with new offsets" },
      { name: "group", value: "GROUP", help: "group that orders the log, if it does not exist yet" },
    ],
    client: true,
    examples: ["log import audit audit.ndjson", "log import audit more.ndjson --append"],
    run: async (call) => (await import("../backup/import.ts")).importRecords(call),
  },
  {
    words: ["log", "tail"],
    summary: "print the last records, then follow the log until interrupted",
    operands: [log],
    flags: [
      { name: "from", value: "OFFSET", help: "start at an offset, or at tail-N (default: tail-10)" },
      generation,
      { name: "count", short: "n", value: "N", help: "stop after N records" },
    ],
    client: true,
    examples: [
      "log tail audit",
      "log tail audit --from 0 | jq .",
      "log tail audit --from tail-0 --count 1  # wait for the next record",
    ],
    run: async (call) => (await import("../data/log.ts")).tail(call),
  },
  {
    words: ["log", "trim"],
    summary: "delete all records before an offset",
    operands: [log, { name: "OFFSET", help: "the first record to keep" }],
    flags: [idempotencyKey],
    client: true,
    examples: ["log trim audit 1000"],
    run: async (call) => (await import("../data/log.ts")).trim(call),
  },
  {
    words: ["log", "ls"],
    summary: "list all logs",
    client: true,
    examples: ["log ls"],
    run: async (call) => (await import("../data/log.ts")).ls(call),
  },
  {
    words: ["log", "info"],
    summary: "print a log's group, first and next offset, size, retention and oldest record time",
    operands: [log],
    client: true,
    examples: ["log info audit"],
    run: async (call) => (await import("../data/log.ts")).info(call),
  },
  {
    words: ["log", "delete"],
    summary: "delete a log with all its records",
    operands: [log],
    flags: [{
      ...idempotencyKey,
      help: "identifies this deletion, so that repeating the command does not delete a log created since",
    }],
    client: true,
    examples: ["log delete audit"],
    run: async (call) => (await import("../data/log.ts")).remove(call),
  },
];

const multicast: readonly Command[] = [
  {
    words: ["multicast", "send"],
    summary: "send a message to one or more groups; all listeners receive messages in the same order",
    operands: [groups, value],
    flags: [type, idempotencyKey],
    client: true,
    examples: ["multicast send fra 'hello'", "multicast send fra,iad 'hello both'"],
    run: async (call) => (await import("../data/multicast.ts")).send(call),
  },
  {
    words: ["multicast", "listen"],
    summary: "print the messages sent to any of these groups, in merged order, until interrupted",
    operands: [groups],
    flags: [
      {
        name: "after",
        value: "POSITION",
        help: "start after this position, or at the oldest message with `start` (default: only new messages)",
      },
      { name: "count", short: "n", value: "N", help: "stop after N messages" },
    ],
    client: true,
    examples: ["multicast listen fra,iad", "multicast listen fra --after start --count 10 --ndjson"],
    run: async (call) => (await import("../data/multicast.ts")).listen(call),
  },
];

export const dataCommands: readonly Command[] = [...kv, ...locks, ...logs, ...multicast];
