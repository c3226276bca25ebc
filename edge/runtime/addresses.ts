/** IP addresses as text: an IPv4 address looks the same whichever kind of socket speaks to it. */
import { lookup } from "node:dns/promises";
import { isIPv4 } from "node:net";
import { cannotListen } from "./listen.ts";

const mapped = "::ffff:";

/** The usual form of an address. A socket for both IPv4 and IPv6 puts `::ffff:` before an IPv4 address. */
export function plainAddress(host: string): string {
  return host.startsWith(mapped) && isIPv4(host.slice(mapped.length)) ? host.slice(mapped.length) : host;
}

/** The form in which such a socket takes an address. */
export function mappedAddress(host: string): string {
  return isIPv4(host) ? mapped + host : host;
}

/**
 * `host` as a socket writes it for a datagram that comes from there. People write the same IPv6 address in
 * many ways, and a peer whose packets seem to come from another address would have to prove that one first.
 */
export function hostAsHeard(host: string): string {
  const url = `http://[${host}]`;
  // A name, an IPv4 address, or an address with a zone, which has no place in a URL.
  if (!host.includes(":") || !URL.canParse(url)) return host;
  const plain = new URL(url).hostname.slice(1, -1);
  const mapped = /^::ffff:([0-9a-f]+):([0-9a-f]+)$/.exec(plain);
  if (mapped === null) return plain;
  return mapped.slice(1).map((group) => parseInt(group, 16)).flatMap((two) => [two >> 8, two & 255]).join(
    ".",
  );
}

/** See `Runtime.resolve`. */
export async function resolve(host: string, attempt: number = 0): Promise<string | null> {
  const addresses = (await lookup(host, { all: true }).catch(() => [])).map(({ address }) =>
    hostAsHeard(address)
  );
  // First the system's choice. Then in a fixed order, because a name server may rotate them in step with the attempts.
  return (attempt === 0 ? addresses[0] : addresses.sort()[attempt % addresses.length]) ?? null;
}

/** The IP address to listen on. Throws CarillonError `config` for a name that cannot be resolved. */
export async function ownAddress(
  { host, port }: { readonly host: string; readonly port: number },
): Promise<string> {
  const found = await resolve(host);
  if (found === null) {
    throw cannotListen(
      { host, port },
      Object.assign(new Error(`no address of ${host}`), { code: "ENOTFOUND" }),
    );
  }
  return found;
}
