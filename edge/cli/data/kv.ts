/** carillon kv …: the key-value commands. */
import { CarillonError } from "../../../core/errors.ts";
import type { DeleteResult, Entry, LastingOptions, WriteResult } from "../../../services/api.ts";
import { toBase64Url } from "../../../services/memory/text.ts";
import { parseOperandText } from "../../../services/machines/txn/numbers.ts";
import { type Call, exits } from "../command.ts";
import { readingOf, timeoutOf, valueOf, withNode, writingOf } from "../connect.ts";
import { payload, preview } from "../io/content.ts";

export function get(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const key = call.operands[0]!;
    const { entry, position } = await carillon.kv.read(key, { ...readingOf(call), ...atOf(call) });
    if (entry === null) {
      throw new CarillonError("not-found", `Cannot get "${key}": there is no such key`, {
        facts: { position },
      });
    }
    if (call.output.format !== "text") await call.output.json(documentOf(entry, true));
    else {
      const bytes = entry.bytes();
      await call.output.bytes(bytes);
      // On a terminal, start a new line for the prompt. It goes to standard error because it is not part of the
      // value.
      if (call.system.isTerminal("stdout") && call.system.isTerminal("stderr") && bytes.at(-1) !== 10) {
        await call.output.note("");
      }
    }
    return exits.fine;
  });
}

export async function put(call: Call): Promise<number> {
  const [key, operand] = call.operands as [string, string];
  const condition = ifVersion(call);
  const value = await valueOf(call, operand);
  return await withNode(
    call,
    async ({ kv }) => await written(call, await kv.put(key, value, { ...expiringOf(call), ...condition })),
  );
}

export async function insert(call: Call): Promise<number> {
  const [key, operand] = call.operands as [string, string];
  const value = await valueOf(call, operand);
  return await withNode(
    call,
    async ({ kv }) => await written(call, await kv.insert(key, value, expiringOf(call))),
  );
}

export async function update(call: Call): Promise<number> {
  const [key, operand] = call.operands as [string, string];
  const value = await valueOf(call, operand);
  return await withNode(
    call,
    async ({ kv }) => await written(call, await kv.update(key, value, expiringOf(call))),
  );
}

export async function cas(call: Call): Promise<number> {
  const [key, version, operand] = call.operands as [string, string, string];
  const value = await valueOf(call, operand);
  return await withNode(
    call,
    async ({ kv }) =>
      await written(call, await kv.put(key, value, { ...expiringOf(call), ifVersion: version })),
  );
}

export async function add(call: Call): Promise<number> {
  const [prefix, operand] = call.operands as [string, string];
  const value = await valueOf(call, operand);
  return await withNode(call, async ({ kv }) => {
    const { keyBytes, ...added } = await kv.add(prefix, value, expiringOf(call));
    if (call.output.format !== "text") await call.output.json({ ...keyOf({ ...added, keyBytes }), ...added });
    else await call.output.line(added.key);
    return exits.fine;
  });
}

export function increment(call: Call): Promise<number> {
  const [key, by = "1"] = call.operands as [string, string?];
  const number = parseOperandText(by);
  return withNode(call, async ({ kv }) => {
    const result = await kv.increment(key, number, expiringOf(call));
    if (call.output.format !== "text") await call.output.json(result);
    else await call.output.line(String(result.value));
    return exits.fine;
  });
}

export function renew(call: Call): Promise<number> {
  const key = call.operands[0]!;
  const ttlMs = call.duration("ttl");
  if (ttlMs === undefined) call.fail("--ttl is required");
  return withNode(call, async ({ kv }) => {
    const version = call.text("if-version") ?? (await kv.get(key, timeoutOf(call)))?.version;
    if (version === undefined) {
      throw new CarillonError("not-found", `Cannot renew "${key}": there is no such key`);
    }
    const result = await kv.renew(key, version, ttlMs, timeoutOf(call));
    if (!result.ok) refuse(key, result);
    if (!result.renewed) {
      await call.output.note(
        `Nothing was renewed: "${key}" has no TTL. To give it one, put it again with --ttl.`,
      );
    }
    if (call.output.format !== "text") await call.output.json(result);
    else {
      const { expiresAtMs } = result;
      await call.output.line(expiresAtMs === undefined ? "stays" : new Date(expiresAtMs).toISOString());
    }
    return exits.fine;
  });
}

export function del(call: Call): Promise<number> {
  const [key] = call.operands;
  if (key === undefined) return delRange(call);
  if (["prefix", "start", "end"].some((name) => call.text(name) !== undefined) || call.on("everything")) {
    call.fail("KEY cannot be combined with --prefix, --start, --end or --everything");
  }
  if (call.on("dry-run")) call.fail("--dry-run applies only to a key range");
  const condition = ifVersion(call);
  return withNode(call, async ({ kv }) => {
    const result = await kv.delete(key, { ...writingOf(call), ...condition });
    if (!result.ok) refuse(key, result);
    if (call.output.format !== "text") await call.output.json(result);
    else if (call.output.human) {
      await call.output.line(result.existed ? `deleted ${key}` : `${key} did not exist`);
    }
    return exits.fine;
  });
}

function delRange(call: Call): Promise<number> {
  const bounds: { prefix?: string; start?: string; end?: string } = {};
  for (const name of ["prefix", "start", "end"] as const) {
    const bound = call.text(name);
    if (bound !== undefined) bounds[name] = bound;
  }
  const everything = call.on("everything");
  if (everything === (Object.keys(bounds).length > 0)) {
    call.fail("specify either a KEY, a range (--prefix, --start, --end) or --everything");
  }
  if (call.text("if-version") !== undefined || call.text("idempotency-key") !== undefined) {
    call.fail("--if-version and --idempotency-key apply only to a single key");
  }
  return withNode(call, async ({ kv }) => {
    const { output } = call;
    if (call.on("dry-run")) {
      let count = 0;
      for await (const _ of kv.list({ ...bounds, keysOnly: true, limit: 10_000, ...timeoutOf(call) })) {
        count++;
      }
      if (output.format !== "text") await output.json({ found: count });
      else await output.line(output.human ? `${count} keys would be deleted` : String(count));
      return exits.fine;
    }
    const result = await kv.deleteRange(everything ? { everything } : bounds, timeoutOf(call));
    if (output.format !== "text") await output.json(result);
    else await output.line(output.human ? `deleted ${result.deleted} keys` : String(result.deleted));
    return exits.fine;
  });
}

export function count(call: Call): Promise<number> {
  const bounds = { prefix: call.operands[0], start: call.text("start"), end: call.text("end") };
  const given = Object.fromEntries(Object.entries(bounds).filter(([, bound]) => bound !== undefined));
  return withNode(call, async ({ kv }) => {
    const result = await kv.count({ ...given, ...readingOf(call), ...atOf(call) });
    if (call.output.format !== "text") await call.output.json(result);
    else await call.output.line(String(result.count));
    return exits.fine;
  });
}

export function ls(call: Call): Promise<number> {
  return withNode(call, async ({ kv }) => {
    const { output } = call;
    const limit = call.number("limit", { min: 1 }) ?? Infinity;
    const keysOnly = call.on("keys-only");
    const [prefix] = call.operands;
    const start = call.text("start");
    const end = call.text("end");
    const range = {
      ...(prefix === undefined ? {} : { prefix }),
      ...(start === undefined ? {} : { start }),
      ...(end === undefined ? {} : { end }),
      ...(call.on("reverse") ? { reverse: true } : {}),
      ...(keysOnly ? { keysOnly } : {}),
      ...readingOf(call),
      ...atOf(call),
    };
    let cursor: string | null = null;
    let left = limit;
    const documents: unknown[] = [];
    // Print page by page, so that a long list is streamed.
    do {
      const page: Awaited<ReturnType<typeof kv.scan>> = await kv.scan({
        ...range,
        limit: Math.min(left, 1_000),
        ...(cursor === null ? {} : { cursor }),
      });
      left -= page.entries.length;
      cursor = left > 0 ? page.cursor : null;
      if (output.format === "json") {
        documents.push(...page.entries.map((entry) => documentOf(entry, !keysOnly)));
      } else if (output.format === "ndjson") {
        for (const entry of page.entries) await output.json(documentOf(entry, !keysOnly));
      } else {await output.table(
          keysOnly ? ["KEY"] : ["KEY", "VERSION", "VALUE"],
          page.entries.map((entry) => row(entry, keysOnly)),
        );}
    } while (cursor !== null);
    if (output.format === "json") await output.json(documents);
    return exits.fine;
  });
}

function atOf(call: Call): { readonly at?: string } {
  const at = call.text("at");
  return at === undefined ? {} : { at };
}

function row(entry: Entry, keysOnly: boolean): string[] {
  return keysOnly ? [entry.key] : [entry.key, entry.version, preview(entry.bytes())];
}

function documentOf(entry: Entry, value: boolean): Record<string, unknown> {
  const { version, type, expiresAtMs } = entry;
  const head = { ...keyOf(entry), version, ...(expiresAtMs === undefined ? {} : { expiresAtMs }) };
  return value ? { ...head, type, ...payload(entry.bytes()) } : head;
}

/** A key that is not UTF-8 shows replacement characters, so its exact bytes are added, as in the HTTP API. */
function keyOf({ key, keyBytes }: Pick<Entry, "key" | "keyBytes">): Record<string, string> {
  return key.includes("\ufffd") ? { key, key64: toBase64Url(keyBytes) } : { key };
}

/** Returns the write options, including the TTL. */
function expiringOf(call: Call): LastingOptions {
  const ttlMs = call.duration("ttl");
  return { ...writingOf(call), ...(ttlMs === undefined ? {} : { ttlMs }) };
}

function ifVersion(call: Call): { ifVersion?: string | null } {
  const text = call.text("if-version");
  return text === undefined ? {} : { ifVersion: text === "none" ? null : text };
}

async function written(call: Call, result: WriteResult): Promise<number> {
  if (!result.ok) refuse(call.operands[0]!, result);
  if (call.output.format !== "text") await call.output.json(result);
  else {await call.output.line(
      call.output.human ? `${result.version}  ${result.created ? "created" : "replaced"}` : result.version,
    );}
  return exits.fine;
}

/** Reports a failed write condition: exit code 4. */
function refuse(
  key: string,
  { current, position }: Extract<WriteResult | DeleteResult, { ok: false }>,
): never {
  const found = current === null ? "there is no such key" : `its version is ${current.version}`;
  throw new CarillonError("check-failed", `Cannot change "${key}" under this condition: ${found}`, {
    facts: { position },
  });
}
