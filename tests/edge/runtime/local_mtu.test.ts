/** Which hosts count as local, and how long their datagrams may be. */
import { expect, test } from "bun:test";
import type { NetworkInterfaceInfo } from "node:os";
import { localDatagramBytes } from "../../../edge/runtime/local_mtu.ts";

const none = "00:00:00:00:00:00";
const on = (cidr: string, mac = "02:00:00:00:00:01"): NetworkInterfaceInfo =>
  ({ address: cidr.split("/")[0], cidr, mac }) as NetworkInterfaceInfo;
const interfaces = {
  lo: [on("127.0.0.1/8", none), on("::1/128", none)],
  eth0: [on("10.0.0.5/24"), on("fd00::5/64"), on("fe80::5/64")],
  "eth0:1": [on("10.0.1.5/24")],
  eth1: [on("10.1.0.5/16"), on("fe80::6/64")],
  wg0: [on("10.2.0.5/24", none)],
};
const mtus: Record<string, string> = { lo: "65536\n", eth0: "9000\n", eth1: "1450\n", wg0: "1420\n" };
const linux = (path: string): string | null => mtus[path.split("/").at(-2)!] ?? null;

test.each([
  ["127.0.0.2", 65_508],
  ["::1", 65_488],
  ["10.2.0.5", 65_508],
  ["10.0.0.6", 8_972],
  ["10.0.1.6", 8_972],
  ["fd00::6", 8_952],
  ["10.1.200.1", 1_422],
  ["fe80::7%eth0", 1_402],
  ["10.2.0.6", null],
  ["10.0.2.6", null],
  ["fd01::6", null],
])("on Linux, datagrams to %s have at most %p bytes", (host, bytes) => {
  expect(localDatagramBytes(host, interfaces, linux)).toBe(bytes);
});

test("where the system reports no MTU, only this machine is local", () => {
  expect(["127.0.0.1", "10.0.0.6"].map((host) => localDatagramBytes(host, interfaces, () => null)))
    .toEqual([16_356, null]);
});
