/** What the token may do, so that the page offers nothing else. The node checks every request regardless. */
import { createContext } from "preact";
import { useContext, useMemo } from "preact/hooks";
import { prefixEnd } from "../../../services/machines/keys.ts";
import { textBinary } from "../../../services/memory/text.ts";
import type { LogRight } from "../../access/needs.ts";
import { adminGrants, Rights } from "../../access/rights.ts";
import type { Grant, Identity } from "../../security/credentials/record.ts";
import { token } from "./access.ts";
import { usePoll } from "./live.ts";
import type { Problem } from "./request.ts";

export type KeyGrant = Extract<Grant, { readonly kind: "keys" }>;

/** Grants rarely change. */
const pollMs = 15_000;

export class Permissions {
  readonly isAdmin: boolean;
  readonly observes: boolean;
  readonly listsLogs: boolean;
  readonly createsLogs: boolean;
  readonly writesKeys: boolean;
  readonly keyGrants: readonly KeyGrant[];
  /** A prefix whose keys it may list: the empty one if it may; null if there is none. */
  readonly homePrefix: string | null;
  readonly #rights: Rights;

  constructor(grants: readonly Grant[]) {
    const rights = this.#rights = new Rights(grants);
    const has = (right: string): boolean =>
      rights.isAdmin || grants.some((grant) => grant.rights.some((one) => one === right));
    this.isAdmin = rights.isAdmin;
    this.observes = has("observe");
    this.listsLogs = rights.allows({ resource: "catalog", right: "read" });
    this.createsLogs = has("manage");
    this.writesKeys = has("write");
    this.keyGrants = grants.filter((grant) => grant.kind === "keys")
      .filter(({ rights }) => rights.some((right) => right !== "place"));
    this.homePrefix = this.readsPrefix("")
      ? ""
      : this.keyGrants.find(({ name }) => name === undefined)?.prefix ?? null;
  }

  readsPrefix(prefix: string): boolean {
    const from = textBinary(prefix);
    return this.#rights.allows({ resource: "keys", right: "read", from, to: prefixEnd(from) });
  }

  writesKey(key: string): boolean {
    const from = textBinary(key);
    return this.#rights.allows({ resource: "keys", right: "write", from, to: `${from}\0` });
  }

  onLog(name: string, right: LogRight): boolean {
    return this.#rights.allows({ resource: "log", right, name });
  }
}

const everything = new Permissions(adminGrants);

export const PermissionsContext = createContext(everything);

export function usePermissions(): Permissions {
  return useContext(PermissionsContext);
}

export interface Caller {
  /** Null without a token, and until the node has responded. */
  readonly identity: Identity | null;
  /** Null until they are known. */
  readonly permissions: Permissions | null;
  readonly problem: Problem | null;
}

/** `isAccepted`: the node has not refused the token. A node that responds without a token allows everything. */
export function useCaller(isAccepted: boolean): Caller {
  const hasToken = token() !== "";
  const { value, problem } = usePoll<Identity>(isAccepted && hasToken ? "/v1/whoami" : null, pollMs);
  const granted = useMemo(() => value === null ? null : new Permissions(value.grants), [value]);
  return { identity: value, permissions: granted ?? (hasToken ? null : everything), problem };
}
