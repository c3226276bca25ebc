/** carillon txn: commits a transaction given in a file or as flags. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { JobTxn, Txn, TxnOutcome, TxnResult } from "../../../services/api.ts";
import { parseOperandText } from "../../../services/machines/txn/numbers.ts";
import { parseJobOptions } from "../../../services/queue/times.ts";
import { outcomeData } from "../../formats/documents.ts";
import { linesOf } from "../../formats/records.ts";
import { describeFailure, txnOfJson, type TxnSteps, valueCheckAdvice } from "../../formats/txn_body.ts";
import { decodeText } from "../../util/text.ts";
import { type Call, exits } from "../command.ts";
import { withNode } from "../connect.ts";
import { preview } from "../io/content.ts";
import { bytesOf, nameOf } from "../io/input.ts";
import { groupsOf } from "./operands.ts";
import { optionsOf } from "./options.ts";

export async function commit(call: Call): Promise<number> {
  const [path] = call.operands;
  const typed = typedIn(call);
  if (path !== undefined && typed.length > 0) {
    call.fail("specify the transaction in FILE or in flags, not in both");
  }
  if (path === undefined && typed.length === 0) {
    call.fail("FILE is missing, or a flag such as --put KEY=VALUE");
  }
  const fill: TxnSteps = path === undefined
    ? (txn) => typed.forEach(({ add }) => add(txn))
    : await inFile(call, path);
  const { ttlMs: _ttl, delayMs: _delay, dueAt: _due, id: _id, ...options } = optionsOf(call);
  const names = typed.flatMap(({ operation }) => operation ?? []);
  return await withNode(call, async (carillon) => {
    const txn = carillon.txn();
    fill(txn);
    const result = await txn.commit(options);
    if (!result.ok) throw checkFailed(result, valueCheckAdvice(result, fill));
    const { output } = call;
    const { position, results } = result;
    if (output.format !== "text") {
      await output.json({
        position,
        results: results.map((one) => outcomeData("json", one)),
      });
    } else {
      await output.line(position);
      const rows = results.flatMap((one, index) => rowsOf(names[index] ?? String(index), one));
      if (rows.length > 0) await output.table(["OPERATION", "RESULT", "VALUE"], rows);
    }
    return exits.fine;
  });
}

async function inFile(call: Call, path: string): Promise<TxnSteps> {
  const decoded = decodeText(await bytesOf(call, path));
  if ("problem" in decoded) {
    throw errorFrom("bad-request", {
      kind: "bad-encoding",
      action: `read ${nameOf(path)}`,
      text: decoded.problem,
    });
  }
  const bytes = new TextEncoder().encode(decoded.text);
  return txnOfJson(ofLines(bytes, nameOf(path)) ?? bytes);
}

/** Combines lines that each hold a check or an operation into one document. Null if the file already is one. */
function ofLines(bytes: Uint8Array, name: string): Uint8Array | null {
  const checks: string[] = [];
  const operations: string[] = [];
  for (const line of linesOf(bytes)) {
    const text = new TextDecoder().decode(line.bytes);
    let item: unknown;
    try {
      item = JSON.parse(text);
    } catch (cause) {
      if (checks.length + operations.length === 0) return null;
      const reason = (cause as Error).message;
      throw new CarillonError(
        "bad-request",
        `Cannot read line ${line.number} of ${name}: not JSON (${reason})`,
      );
    }
    if (typeof item !== "object" || item === null || "ops" in item || "checks" in item) return null;
    ("key" in item || "key64" in item || "range" in item || "done" in item ? checks : operations).push(text);
  }
  return new TextEncoder().encode(`{"checks":[${checks}],"ops":[${operations}]}`);
}

interface Typed {
  /** Label of the result; null for a check, which has none. */
  readonly operation: string | null;
  readonly add: (txn: Txn) => void;
}

/** Returns the steps given as flags. Reads come last, so that they see the writes. */
function typedIn(call: Call): Typed[] {
  const all = (flag: string, add: (txn: Txn, text: string) => void): Typed[] =>
    call.all(flag).map((text) => ({
      operation: flag.startsWith("check") || flag === "done" ? null : `${flag} ${text.split("=")[0]}`,
      add: (txn) => add(txn, text),
    }));
  /** Splits at the first `=`; the value may contain more. */
  const pair = (flag: string, text: string, value: string): [string, string] => {
    const at = text.indexOf("=");
    if (at < 1) call.fail(`--${flag} must be ${value}, not "${text}"`);
    return [text.slice(0, at), text.slice(at + 1)];
  };
  const ttlMs = call.duration("ttl");
  if (ttlMs !== undefined && ["put", "add", "sum"].every((flag) => call.all(flag).length === 0)) {
    call.fail("--ttl applies only to --put, --add and --sum");
  }
  const expiring = ttlMs === undefined ? {} : { ttlMs };
  const keepTtl = call.on("keep-ttl");
  if (keepTtl && call.all("put").length === 0) call.fail("--keep-ttl applies only to --put");
  const ofJob = ["delay", "due-at", "id"].find((flag) => call.text(flag) !== undefined);
  if (ofJob !== undefined && call.all("record").length === 0) {
    call.fail(`--${ofJob} applies only to --record`);
  }
  const timing = parseJobOptions(optionsOf(call), call.all("record").length);
  return [
    ...all("check", (txn, text) => {
      const [key, version] = pair("check", text, "KEY=VERSION");
      txn.check(key, version === "none" ? null : version);
    }),
    ...all("check-prefix", (txn, text) => {
      const [prefix, since] = pair("check-prefix", text, "PREFIX=POSITION");
      txn.checkRange({ prefix }, since);
    }),
    ...all("done", (txn, text) => {
      const [, log, consumer, id] = /^(.+):(.+)=(.+)$/.exec(text) ??
        call.fail(`--done must be LOG:CONSUMER=JOB, not "${text}"`);
      (txn as JobTxn).done({ log: log!, consumer: consumer!, id: id! });
    }),
    ...all("delete-prefix", (txn, prefix) => txn.deleteRange({ prefix })),
    ...all("add", (txn, text) => txn.add(...pair("add", text, "PREFIX=VALUE"), expiring)),
    ...all("put", (txn, text) => txn.put(...pair("put", text, "KEY=VALUE"), { ...expiring, keepTtl })),
    ...all("delete", (txn, key) => txn.delete(key)),
    ...all("sum", (txn, text) => {
      const [key, by] = text.includes("=") ? pair("sum", text, "KEY=NUMBER") : [text, "1"];
      if (!/^[-+]?\d+(\.\d+)?$/.test(by)) call.fail(`--sum must be KEY=NUMBER, not "${text}"`);
      txn.sum(key, parseOperandText(by), expiring);
    }),
    ...all("cancel", (txn, text) => (txn as JobTxn).cancel(...pair("cancel", text, "LOG=ID"))),
    ...all("record", (txn, text) => txn.append(...pair("record", text, "LOG=RECORD"), timing)),
    ...all("multicast", (txn, text) => {
      const [groups, message] = pair("multicast", text, "GROUPS=MESSAGE");
      txn.multicast(groupsOf(call, groups), message);
    }),
    ...all("get", (txn, key) => txn.get(key)),
  ];
}

function rowsOf(name: string, result: TxnOutcome): (string | number)[][] {
  switch (result.kind) {
    case "put":
      return [[name, "written"]];
    case "delete":
      return [[name, result.existed ? "deleted" : "not there"]];
    case "deleteRange":
      return [[name, "deleted", result.deleted]];
    case "add":
      return [[name, "written", result.key]];
    case "number":
      return [[name, "is now", result.value]];
    case "append":
      return [[name, "offset", result.offset]];
    case "multicast":
      return [[name, "sent"]];
    case "get":
      return result.entry === null
        ? [[name, "not there"]]
        : [[name, result.entry.version, preview(result.entry.bytes())]];
    case "list":
      return result.entries.map((entry) => [name, entry.key, preview(entry.bytes())]);
  }
}

function checkFailed(
  { failed, position }: TxnResult & { readonly ok: false },
  advice: string,
): CarillonError {
  const told = failed.map(describeFailure);
  return new CarillonError("check-failed", `Cannot commit this transaction: ${told.join(", ")}${advice}`, {
    facts: { failed, position },
  });
}
