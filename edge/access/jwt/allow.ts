/** The claim `allow`: a list of grants with which a JWT restricts itself. */
import type { Grant } from "../../security/credentials/record.ts";

type NamedGrant = Exclude<Grant, { readonly kind: "cluster" }>;

/** Returns grants that cover only what both lists cover, so `allowed` can never add a right. */
export function narrow(granted: readonly Grant[], allowed: readonly Grant[]): readonly Grant[] {
  if (granted.some(isAdmin)) return allowed;
  if (allowed.some(isAdmin)) return granted;
  return granted.flatMap((a) => allowed.flatMap((b) => intersection(a, b) ?? []));
}

function isAdmin(grant: Grant): boolean {
  return grant.kind === "cluster" && grant.rights.includes("admin");
}

function intersection(a: Grant, b: Grant): Grant | null {
  if (a.kind !== b.kind) return null;
  const rights = rightsOf(a).filter((right) => rightsOf(b).includes(right));
  if (rights.length === 0) return null;
  if (a.kind === "cluster" || b.kind === "cluster") return { ...a, rights } as Grant;
  const inner = contains(a, b) ? b : contains(b, a) ? a : null;
  return inner === null ? null : { ...inner, rights } as Grant;
}

/** With the `read` that `write` and `consume` include. */
function rightsOf(grant: Grant): readonly string[] {
  const rights: readonly string[] = grant.rights;
  const impliesRead = rights.includes("write") || rights.includes("consume");
  return impliesRead && !rights.includes("read") ? ["read", ...rights] : rights;
}

function contains(outer: NamedGrant, inner: NamedGrant): boolean {
  return outer.name === undefined
    ? (inner.name ?? inner.prefix).startsWith(outer.prefix)
    : outer.name === inner.name;
}
