/**
 * Computes the claims and results of one group's part of a transaction without changing anything. The caller of a
 * multi-group transaction gets these results before the replicas apply it.
 */
import type { Micros } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import { deadlineAfter } from "../kv/deadlines.ts";
import { expiryOf } from "../kv/entries.ts";
import { etcdKeys } from "../kv/etcd_layout.ts";
import { contains } from "../keys.ts";
import type { KvMachine, KvPage } from "../kv/machine.ts";
import type { Stored } from "../kv/outcome.ts";
import type { Content } from "../../memory/content.ts";
import {
  type Claim,
  keyClaim,
  keysOf,
  leaseKeepingClaim,
  logUpdateClaim,
  messagesClaim,
  rangeClaim,
} from "../parking/claims.ts";
import type { CommitVote, Draft, Drafted } from "../parking/parked.ts";
import type { Operation } from "./command.ts";
import { isOnLog } from "./kinds.ts";
import { type Computed, numberContent } from "./counters.ts";
import { draftNameOf, settled } from "./jobs.ts";
import type { Done } from "./machine.ts";
import { deletedCount } from "./ranges.ts";
import { isRead } from "./reads.ts";
import { headOf, ruleNames } from "./updates.ts";

type NumberOperation = Operation & { readonly kind: "number" };

export interface Counted {
  readonly value: number;
  readonly deadline: Micros | null;
}

export function claimsOf(operations: readonly Operation[]): readonly Claim[] {
  // It changes the claims of later commands, so it is refused instead of parked.
  if (operations.some((one) => one.kind === "etcd" && one.action.name === "begin")) return [];
  // Which entries of leases they write depends on the state. They have no vote, so they need no claim each.
  if (operations.some(({ kind }) => kind === "etcd")) {
    return [...claimsOf(operations.filter(({ kind }) => kind !== "etcd")), rangeClaim(etcdKeys, true)];
  }
  return operations.map((operation) => {
    const { kind, key } = operation;
    if (kind === "done") return { ...logUpdateClaim(key), settles: [operation.offset] };
    if (kind === "multicast") return messagesClaim;
    if (isOnLog(operation)) return leaseKeepingClaim(key);
    if (kind === "number") {
      return { from: keyClaim(key).from, to: null, writes: true, adds: Math.abs(operation.value) };
    }
    if (kind === "update") return { ...keyClaim(key, true), rule: ruleNames.indexOf(operation.rule) };
    if ("to" in operation) return rangeClaim({ from: key, to: operation.to }, kind === "erase");
    return keyClaim(key, kind !== "check" && kind !== "get");
  });
}

/** An entry after the changes of a draft. */
export function draftedIn(
  kv: KvMachine,
  draft: Draft | null,
  key: string,
): { readonly version: Position | null; readonly deadline: Micros | null; readonly computed?: Computed } {
  const drafted = draft?.(keyClaim(key).from);
  if (drafted === undefined) return { version: kv.versionOf(key), deadline: kv.deadlines.of(key) };
  return { version: null, deadline: null, ...drafted };
}

export interface DryRunContext {
  readonly kv: KvMachine;
  /** Null if the transaction reads. */
  readonly draft: Draft | null;
  /** If false, reads have no result. */
  readonly loadsValues: boolean;
  countedBy(operation: NumberOperation): Counted;
  updatedBy(operation: Operation & { readonly kind: "update" }): Content;
  nextOf(log: string): number;
  isWaiting(log: string, id: string): boolean;
}

/**
 * Requires operations that have passed validation, and their claims. `Steps` has refused those that depend on each other
 * in other ways.
 */
export function dryRun(
  version: Position,
  operations: readonly Operation[],
  claims: readonly Claim[],
  { kv, draft, loadsValues, countedBy, updatedBy, nextOf, isWaiting }: DryRunContext,
): { readonly done: readonly Done[] } & Required<Pick<CommitVote, "changes" | "erased">> {
  const changes = new Map<string, Drafted>();
  const erased: Claim[] = [];
  const isChanged = (key: string, name: string): boolean =>
    changes.has(name) || erased.some((claim) => contains(claim, name)) && !kv.revisions.isPinned(key);
  const done: Done[] = [];
  /** Reads see the earlier writes of their transaction. Null if there is nothing to read. */
  const written = loadsValues && operations.some(isRead) ? new Map<string, Stored | null>() : null;
  // The caller may change what it has read, and the operation is still to be applied.
  const stored = (key: string, type: string, bytes: Uint8Array, deadline: Micros | null): Stored => (
    { key, version, type, bytes: bytes.slice(), ...expiryOf(deadline) }
  );
  for (let index = 0; index < operations.length; index++) {
    const operation = operations[index]!;
    const { kind, number, key } = operation;
    const name = claims[index]!.from;
    switch (kind) {
      case "check":
      case "unchanged":
        break;
      case "erase": {
        const range = { from: key, to: operation.to };
        const changed = claims.slice(0, index).flatMap((claim) => claim.writes && keysOf(claim) || []);
        const deleted = deletedCount(kv, range, changed);
        erased.push(claims[index]!);
        done.push({ kind, number, deleted, ...operation.part && { part: operation.part } });
        break;
      }
      case "put":
      case "update": {
        const { micros } = operation;
        const content = kind === "put" ? operation.content : updatedBy(operation);
        // An earlier change of the key is its deletion with a range.
        const kept = "keepTtl" in operation && !isChanged(key, name)
          ? draftedIn(kv, draft, key).deadline
          : null;
        const deadline = kept ?? (micros === 0 ? null : deadlineAfter(version, micros));
        changes.set(
          name,
          kind === "put" ? { version, deadline } : { version, deadline, computed: headOf(content) },
        );
        written?.set(key, stored(key, content.type, content.bytes, deadline));
        done.push({ kind: "put", number });
        break;
      }
      case "delete":
        done.push({
          kind,
          number,
          existed: !isChanged(key, name) && draftedIn(kv, draft, key).version !== null,
        });
        changes.set(name, { version: null });
        written?.set(key, null);
        break;
      case "number": {
        const { value, deadline } = countedBy(operation);
        changes.set(name, { version, deadline, computed: value });
        written?.set(key, stored(key, "application/json", numberContent(value).bytes, deadline));
        done.push(countedDone(operation, { value, deadline }));
        break;
      }
      case "multicast":
        done.push({ kind, number });
        break;
      case "done":
        changes.set(draftNameOf(operation), { version: null });
        done.push(settled);
        break;
      case "cancel": {
        const last = operations.slice(0, index).findLast((one) =>
          one.key === key &&
          (one.kind === "enqueue" ? one.timing.id : one.kind === "cancel" && one.id) === operation.id
        );
        const existed = last === undefined ? isWaiting(key, operation.id) : last.kind === "enqueue";
        done.push({ kind: "delete", number, existed });
        break;
      }
      case "enqueue":
      case "append": {
        const offset = changes.get(name)?.next ?? nextOf(key);
        changes.set(name, { next: offset + 1 });
        done.push({ kind: "append", number, offset });
        break;
      }
      case "get":
        if (written === null) break;
        done.push({ kind, number, entry: written.has(key) ? written.get(key)! : handled(kv.read(key)) });
        break;
      case "list":
        if (written !== null) done.push({ kind, number, page: handled(listed(kv, operation, written)) });
    }
  }
  return { done, changes: [...changes], erased };
}

function listed(
  kv: KvMachine,
  { key: from, to, limit }: Operation & { readonly kind: "list" },
  written: ReadonlyMap<string, Stored | null>,
): KvPage | Promise<KvPage> {
  const own = new Map([...written].filter(([key]) => contains({ from, to }, key)));
  const merged = ({ entries, more }: KvPage): KvPage => {
    const all = [
      ...entries.filter(({ key }) => !own.has(key)),
      ...[...own.values()].flatMap((one) => one ?? []),
    ];
    return {
      entries: all.sort((a, b) => a.key < b.key ? -1 : 1).slice(0, limit),
      more: more || all.length > limit,
    };
  };
  const deleted = [...own.values()].filter((one) => one === null).length;
  const page = kv.scan({
    from,
    to,
    limit: limit + deleted,
    reverse: false,
    keysOnly: false,
    bytes: Infinity,
  });
  return page instanceof Promise ? page.then(merged) : merged(page);
}

/** Results are kept under idempotency keys, so those of the commands of 0.1.1 must stay as they are. */
export function countedDone({ kind, number, exact }: NumberOperation, { value, deadline }: Counted): Done {
  return exact === undefined || deadline === null
    ? { kind, number, value }
    : { kind, number, value, deadline };
}

/** The caller may have stopped waiting, which would leave a failed read unhandled. */
export function handled<T>(read: T): T {
  if (read instanceof Promise) read.catch(() => {});
  return read;
}
