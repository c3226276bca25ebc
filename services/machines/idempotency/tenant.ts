/**
 * From command level 5, an idempotency key may name the tenant for which its caller acts. Different requests of two tenants
 * may then have the same key. Equal requests with it are still one request, so a retry need not name the same tenant, or any.
 *
 *   1 u8, which no plain key contains · tenant, 11 characters · the plain key
 */

export const tenantLength = 11;
const prefixLength = 1 + tenantLength;

export function withTenant(key: string, tenant: string): string {
  return `\x01${tenant}${key}`;
}

export function hasTenant(key: string): boolean {
  return key.charCodeAt(0) === 1;
}

export function plainKey(key: string): string {
  return hasTenant(key) ? key.slice(prefixLength) : key;
}

/** The keys of a table that name a tenant, by their plain key. */
export class TenantKeys {
  readonly #keys = new Map<string, Set<string>>();

  get isEmpty(): boolean {
    return this.#keys.size === 0;
  }

  of(plain: string): Iterable<string> {
    return this.#keys.get(plain) ?? [];
  }

  add(key: string): void {
    if (!hasTenant(key)) return;
    const plain = plainKey(key);
    this.#keys.set(plain, (this.#keys.get(plain) ?? new Set<string>()).add(key));
  }

  delete(key: string): void {
    const keys = hasTenant(key) ? this.#keys.get(plainKey(key)) : undefined;
    if (keys?.delete(key) && keys.size === 0) this.#keys.delete(plainKey(key));
  }
}
