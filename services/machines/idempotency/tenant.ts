/**
 * An idempotency key may name the tenant for which its caller acts. Different requests of two tenants
 * may then have the same key. Equal requests with it are still one request, so a retry need not name the same tenant, or any.
 *
 * With a separate scope for each tenant, a retry would be applied twice after an upgrade, or after a refreshed JWT has changed a
 * claim.
 *
 * From level 7 on, the key of a JWT without a tenant names its issuer instead. That only decides which records are evicted.
 *
 *   1 u8, which no plain key contains · tenant, 11 characters · the plain key
 *   3 u8 · issuer, 11 characters · the plain key
 */
import { Hash } from "../../memory/hash.ts";

export const tenantLength = 11;
const prefixLength = 1 + tenantLength;

export function withTenant(key: string, tenant: string): string {
  return `\x01${tenant}${key}`;
}

export function withIssuer(key: string, issuer: string): string {
  return `\x03${issuer}${key}`;
}

export function hasTenant(key: string): boolean {
  return key.charCodeAt(0) === 1;
}

function hasIssuer(key: string): boolean {
  return key.charCodeAt(0) === 3;
}

export function plainKey(key: string): string {
  return hasTenant(key) || hasIssuer(key) ? key.slice(prefixLength) : key;
}

/** An odd 32-bit hash of the key's tenant; 0 if it names none. A collision only makes two tenants of one caller share their keys. */
export function tenantNumber(key: string): number {
  return hasTenant(key) ? new Hash().text(key.slice(1, prefixLength)).integer() | 1 : 0;
}

/** The length of a caller's scope. Its plain keys begin with `~` and the scope. */
const scopeLength = 16;

/** A 32-bit hash of the key's tenant or issuer, or else of its caller; 0 for callers without a credential. A collision joins two holders. */
export function holderNumber(key: string): number {
  const end = hasTenant(key) || hasIssuer(key) ? prefixLength : key[0] === "~" ? 1 + scopeLength : 0;
  if (end === 0 || key.length < end) return 0;
  let hash = 0x811c9dc5;
  for (let at = 1; at < end; at++) hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193);
  return hash || 1;
}

/** If the key names an issuer, the `holderNumber` of its plain key, made even. Otherwise 0. */
export function subjectNumber(key: string): number {
  return hasIssuer(key) ? holderNumber(plainKey(key)) & ~1 : 0;
}
