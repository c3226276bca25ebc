/** Commands for keys and locks. */
import { CarillonError } from "../../../core/errors.ts";
import type { Entry, Refused, ScanOptions, WriteResult } from "../../../services/api.ts";
import { nextPage } from "../../../services/kv/list.ts";
import { parseOperandText } from "../../../services/machines/txn/numbers.ts";
import { entryData, keyData } from "../../formats/documents.ts";
import type { Command, Flag } from "../command.ts";
import { type Connected, onNode } from "../data/on_node.ts";
import { preview } from "../io/content.ts";
import type { Output } from "../io/output.ts";
import { existing } from "./backup.ts";
import { after, consistency, idempotencyKey, lines, maxStaleness, type, value } from "./data_flags.ts";
import { waitForErasure } from "./flags.ts";

const at: Flag = {
  name: "at",
  value: "WHEN",
  help: 'read the state as of a position or a time, such as "10m ago" or 2027-01-31T09:30:00Z',
};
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
const removeTtl: Flag = {
  name: "remove-ttl",
  help: "remove the TTL, which a conditional write otherwise keeps",
};
const key = { name: "KEY", help: "up to 2 KiB of text" };
const prefix = { name: "PREFIX", help: "only keys with this prefix", optional: true };
const start: Flag = { name: "start", value: "KEY", help: "start at this key", maybeEmpty: true };
const end: Flag = { name: "end", value: "KEY", help: "stop before this key" };
const destructiveRange: readonly Flag[] = [
  { name: "prefix", value: "PREFIX", help: "all keys with this prefix" },
  { name: "start", value: "KEY", help: "all keys at or after this key" },
  { ...end, help: "all keys before this key" },
  { name: "everything", help: "all keys" },
  { name: "insist", help: "accept a prefix that ends inside a name" },
];

const denoPath: Flag = {
  name: "deno",
  value: "PATH",
  help: 'the Deno KV keys of a database and prefix: app/eu is ["eu", …] in app',
};

export const kvCommands: readonly Command[] = [
  {
    words: ["kv", "get"],
    summary: "print the value of a key",
    operands: [key],
    flags: [at, consistency, after, maxStaleness],
    examples: [
      "kv get user/ada",
      "kv get user/ada --json  # with its version and content type",
      'kv get user/ada --at "10m ago"',
    ],
    ...onNode(get),
  },
  {
    words: ["kv", "put"],
    summary: "set a key and print its new version",
    operands: [key, value],
    flags: [ifVersion, ttl, removeTtl, type, idempotencyKey],
    examples: [
      "kv put user/ada 'hello'",
      "kv put session/7 ada --ttl 30m  # expires after 30 minutes",
      "kv put photo - --type image/png < photo.png",
      "kv put user/ada 'bye' --if-version 0000000a3f2100010000  # compare-and-set",
    ],
    ...onNode(async ({ kv, operands: [key], value, options, output }) =>
      written(output, key, await kv.put(key, await value(), options))
    ),
  },
  {
    words: ["kv", "insert"],
    summary: "set a key only if it does not exist yet",
    operands: [key, value],
    flags: [ttl, type, idempotencyKey],
    examples: ["kv insert lock me  # exit code 4 if the key exists"],
    ...onNode(async ({ kv, operands: [key], value, options, output }) =>
      written(output, key, await kv.insert(key, await value(), options))
    ),
  },
  {
    words: ["kv", "update"],
    summary: "set a key only if it exists",
    operands: [key, value],
    flags: [ttl, removeTtl, type, idempotencyKey],
    examples: ["kv update user/ada 'bye'"],
    ...onNode(async ({ kv, operands: [key], value, options, output }) =>
      written(output, key, await kv.update(key, await value(), options))
    ),
  },
  {
    words: ["kv", "cas"],
    summary: "compare-and-set: set a key only if it still has this version",
    operands: [key, { name: "VERSION", help: "20 hex digits, as printed by put" }, value],
    flags: [ttl, removeTtl, type, idempotencyKey],
    examples: ["kv cas user/ada 0000000a3f2100010000 'bye'"],
    ...onNode(async ({ kv, operands: [key, ifVersion], value, options, output }) =>
      written(output, key, await kv.put(key, await value(), { ...options, ifVersion }))
    ),
  },
  {
    words: ["kv", "add"],
    summary: "create a sequential key (PREFIX followed by its version) and print it",
    operands: [{ name: "PREFIX", help: "prefix of the new key" }, value],
    flags: [ttl, type, idempotencyKey],
    examples: ["kv add jobs/ 'mail ada'  # keys sort in insertion order"],
    ...onNode(async ({ kv, operands: [prefix], value, options, output }) => {
      const { key, keyBytes, ...added } = await kv.add(prefix, await value(), options);
      await output.result({ ...keyData({ key, keyBytes }), ...added }, key);
    }),
  },
  {
    words: ["kv", "increment"],
    summary: "add to a counter and print the result; a missing key counts as 0",
    operands: [key, { name: "NUMBER", help: "amount to add (default: 1)", optional: true }],
    flags: [
      { name: "ttl", value: "TIME", help: "delete the key after this time, unless it already has a TTL" },
      idempotencyKey,
    ],
    examples: ["kv increment hits/ada --ttl 1m", "kv increment stock/7 -- -2"],
    ...onNode(async ({ kv, operands: [key, by = "1"], options, output }) => {
      const result = await kv.increment(key, parseOperandText(by), options);
      await output.result(result, String(result.value));
    }),
  },
  {
    words: ["kv", "renew"],
    summary: "extend the TTL of a key without changing its value or version",
    operands: [key],
    flags: [
      { name: "ttl", value: "TIME", help: "keep the key for at least this time from now" },
      { name: "if-version", value: "VERSION", help: "only if the key has this version" },
    ],
    examples: ["kv renew session/7 --ttl 30m"],
    ...onNode(renew),
  },
  {
    words: ["kv", "del"],
    summary: "delete a key or a key range",
    operands: [{ ...key, optional: true }],
    flags: [
      ...destructiveRange,
      { name: "dry-run", help: "count the keys without deleting them" },
      ifVersion,
      idempotencyKey,
    ],
    examples: [
      "kv del user/ada",
      "kv del --prefix user/ --dry-run  # only counts the keys",
      "kv del --prefix user/",
    ],
    ...onNode(async (connected) =>
      connected.call.operands.length === 0
        ? (await import("../data/delete_range.ts")).deleteRange(connected)
        : deleteKey(connected)
    ),
  },
  {
    words: ["kv", "revert"],
    summary: "restore what a key or a key range held at an earlier time",
    operands: [{ ...key, optional: true }],
    flags: [
      ...destructiveRange,
      denoPath,
      { name: "to", value: "WHEN", help: 'a position or a time, such as "10m ago" or 2027-01-31T09:30:00Z' },
      { name: "dry-run", help: "show the changes without making them" },
    ],
    examples: [
      'kv revert --prefix tenant/42/ --to "10m ago" --dry-run  # also prints the command that applies it',
      'kv revert user/ada --to "1h ago"',
    ],
    notes: [
      "Restores values, content types and TTLs, and deletes keys created since. Equal keys, locks and\nconcurrent writes are left alone. If the history does not reach back that far, nothing is changed (exit code 4).",
      "Up to 1 000 keys and 1 MiB are reverted atomically, or not at all if one is written meanwhile (exit code 4).\nA larger revert takes several transactions, and is safe to repeat.",
    ],
    ...onNode(async (connected) => await (await import("../data/revert.ts")).revert(connected)),
  },
  {
    words: ["kv", "purge"],
    summary: "erase the deleted and replaced values of a key or a key range",
    operands: [{ ...key, optional: true }],
    flags: [...destructiveRange, denoPath, waitForErasure],
    examples: ["kv purge --prefix tenant/42/", "kv purge user/ada"],
    notes: [
      "Current values stay: delete them first. This cannot be undone. Reads, watches and reverts of these keys\ncan no longer reach the old values. It also erases the deleted and trimmed records of logs with such names.",
      "The values leave the files of all nodes within 30 minutes, but remain in backups. It needs the right purge.",
    ],
    ...onNode(async (connected) => await (await import("../data/purge.ts")).purge(connected)),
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
      { name: "live", help: "read each page at its own moment, not all as one snapshot" },
      at,
      consistency,
      after,
      maxStaleness,
    ],
    examples: ["kv ls user/", "kv ls --start a --end b --limit 10", "kv ls --keys-only | wc -l"],
    ...onNode(list),
  },
  {
    words: ["kv", "count"],
    summary: "count keys without reading their values",
    operands: [prefix],
    flags: [start, end, at, consistency, after, maxStaleness],
    examples: ["kv count user/", "kv count user/ --json  # with the position"],
    ...onNode(async ({ kv, operands: [prefix], options, output }) => {
      const result = await kv.count({ ...options, prefix });
      await output.result(result, String(result.count));
    }),
  },
  {
    words: ["kv", "import"],
    summary: "import keys from the output of `kv ls --ndjson`",
    operands: [lines],
    flags: [{
      ...existing,
      help: "what to do with a key that has another value (default: keep it, and fail)",
    }],
    client: true,
    examples: [
      "kv import keys.ndjson",
      "kv import --existing replace < keys.ndjson  # overwrites other values",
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
        value: "WHEN",
        help: "print only changes after this position or time, without listing the keys first",
      },
      { name: "count", short: "n", value: "N", help: "stop after N lines" },
    ],
    insteadOf: {
      from: "use --after for a position or time, or --start for a key",
      since: "use --after WHEN",
      limit: "use --count N",
    },
    client: true,
    examples: [
      "kv watch user/",
      "kv watch --key lock --ndjson",
      "kv watch user/ --after 0000000a3f2100010000",
    ],
    run: async (call) => (await import("../data/watch.ts")).watch(call),
  },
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

async function get({ call: { system }, kv, operands: [key], options, output }: Connected): Promise<void> {
  const { entry, position } = await kv.read(key, options);
  if (entry === null) {
    const why = options.at === undefined ? "there is no such key" : "there was no such key at that time";
    throw new CarillonError("not-found", `Cannot get "${key}": ${why}`, { facts: { position } });
  }
  if (output.format !== "text") return await output.json(entryData("json", entry, false));
  const bytes = entry.bytes();
  await output.bytes(bytes);
  // On a terminal, start a new line for the prompt. It goes to standard error because it is not part of the
  // value.
  if (system.isTerminal("stdout") && system.isTerminal("stderr") && bytes.at(-1) !== 10) {
    await output.note("");
  }
}

async function renew(
  { call, kv, operands: [key], options: { ttlMs, ...options }, output }: Connected,
): Promise<void> {
  if (ttlMs === undefined) return call.fail("--ttl is required");
  const version = call.text("if-version") ?? (await kv.get(key, options))?.version;
  if (version === undefined) {
    throw new CarillonError("not-found", `Cannot renew "${key}": there is no such key`);
  }
  const result = await kv.renew(key, version, ttlMs, options);
  if (!result.ok) refuse(key, result);
  if (!result.renewed) {
    throw new CarillonError(
      "check-failed",
      `Cannot renew "${key}": it has no TTL, and still never expires; to give it one, write it again with: carillon kv put --ttl`,
    );
  }
  await output.result(result, new Date(result.expiresAtMs!).toISOString());
}

async function deleteKey({ call, kv, operands: [key], options, output }: Connected): Promise<void> {
  if ((options.prefix ?? options.start ?? options.end) !== undefined || call.on("everything")) {
    call.fail("KEY cannot be combined with --prefix, --start, --end or --everything");
  }
  for (const flag of ["dry-run", "insist"]) {
    if (call.on(flag)) call.fail(`--${flag} applies only to a key range`);
  }
  const result = await kv.delete(key, options);
  if (!result.ok) refuse(key, result);
  if (output.format !== "text") await output.json(result);
  else if (output.human) await output.line(result.existed ? `deleted ${key}` : `${key} did not exist`);
}

/** Prints page by page, so that a long list is streamed. */
async function list({ kv, operands: [prefix], options, output }: Connected): Promise<void> {
  const { keysOnly = false } = options;
  const documentOf = (entry: Entry): unknown => entryData("json", entry, keysOnly);
  const rowOf = (entry: Entry): string[] =>
    keysOnly ? [entry.key] : [entry.key, entry.version, preview(entry.bytes())];
  const documents: unknown[] = [];
  let scanned: ScanOptions = { ...options, prefix };
  for (let left = options.limit ?? Infinity; left > 0;) {
    const { entries, cursor } = await kv.scan({ ...scanned, limit: Math.min(left, 1_000) });
    if (output.format === "json") documents.push(...entries.map(documentOf));
    else if (output.format === "ndjson") {
      for (const entry of entries) await output.json(documentOf(entry));
    } else await output.table(keysOnly ? ["KEY"] : ["KEY", "VERSION", "VALUE"], entries.map(rowOf));
    if (cursor === null) break;
    left -= entries.length;
    scanned = nextPage(scanned, cursor);
  }
  if (output.format === "json") await output.json(documents);
}

function written(output: Output, key: string, result: WriteResult): Promise<void> {
  if (!result.ok) refuse(key, result);
  const { version, created } = result;
  return output.result(result, output.human ? `${version}  ${created ? "created" : "replaced"}` : version);
}

/** Reports a failed write condition: exit code 4. */
function refuse(key: string, { current, position }: Refused): never {
  const found = current === null ? "there is no such key" : `its version is ${current.version}`;
  throw new CarillonError("check-failed", `Cannot change "${key}" under this condition: ${found}`, {
    facts: { position },
  });
}
