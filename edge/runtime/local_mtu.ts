/**
 * The largest datagram that reaches a host on this machine or its LAN in one IP packet. No runtime can set Don't
 * Fragment, so a probe cannot find that: the kernel splits a probe that is too long, also once a router has reported a
 * smaller hop, and the probe arrives.
 */
import { BlockList, isIPv6 } from "node:net";
import { type NetworkInterfaceInfo, networkInterfaces } from "node:os";
import { readIfAllowed, type ReadText } from "./memory_limit.ts";

/** The lowest default, that of macOS. */
const unknownLoopbackMtu = 16_384;
const udpHeaderBytes = 8;

/** Null if routers or a tunnel may be on the path, or if the system does not report the interface's MTU. */
export function localDatagramBytes(
  host: string,
  interfaces: ReturnType<typeof networkInterfaces> = interfacesIfAllowed(),
  read: ReadText = readIfAllowed,
): number | null {
  const all = Object.entries(interfaces).flatMap(([name, list]) =>
    (list ?? []).map((one) => ({ ...one, name }))
  );
  // Unlike /sys, this file belongs to the process's network namespace. It exists even if IPv6 is disabled there.
  const mtuOf = (name: string): number => Number(read(`/proc/sys/net/ipv6/conf/${name.split(":")[0]}/mtu`));
  const subnets = all.filter((one) => contains(one, host));
  const isOwn = host.startsWith("127.") || host === "::1" || all.some(({ address }) => address === host);
  const mtus = isOwn
    ? [mtuOf("lo") || unknownLoopbackMtu]
    // A tunnel has no hardware address, and its subnet may span any number of hops.
    : subnets.map(({ name, mac }) => /^[0:]*$/.test(mac) ? 0 : mtuOf(name));
  if (mtus.length === 0 || !mtus.every((mtu) => mtu > 0)) return null;
  return Math.min(...mtus) - (isIPv6(host) ? 40 : 20) - udpHeaderBytes;
}

function contains({ address, cidr }: NetworkInterfaceInfo, host: string): boolean {
  if (cidr === null || isIPv6(address) !== isIPv6(host)) return false;
  const family = isIPv6(host) ? "ipv6" : "ipv4";
  const subnet = new BlockList();
  subnet.addSubnet(address, Number(cidr.split("/")[1]), family);
  return subnet.check(host.split("%")[0]!, family);
}

function interfacesIfAllowed(): ReturnType<typeof networkInterfaces> {
  try {
    return networkInterfaces();
  } catch {
    return {};
  }
}
