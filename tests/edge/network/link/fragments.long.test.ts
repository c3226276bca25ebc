/** The kernel fragments no datagram of a link, probes included. Each case builds its network in namespaces of its own. */
import { expect } from "bun:test";
import { needs } from "../../../harness/prerequisite.ts";

const apart = ["unshare", "--map-root-user", "--net"];
const withNetworks = needs(
  "ip, nsenter, and unshare with user and network namespaces",
  ["ip", "nsenter", "unshare"].every((name) => Bun.which(name) !== null) &&
    Bun.spawnSync([...apart, "ip", "link", "add", "name", "one", "type", "veth"]).exitCode === 0,
);

/** `on N COMMAND` runs on host N. The script's own namespace is the router. */
const hosts = `set -e
host() { unshare --net sleep 60 >/dev/null 2>&1 & }
host; pid1=$!; host; pid2=$!
trap 'kill $pid1 $pid2' EXIT
for pid in $pid1 $pid2; do until [ "$(cat /proc/$pid/comm)" = sleep ]; do sleep 0.01; done; done
on() { eval "pid=\\$pid$1"; shift; nsenter --net=/proc/$pid/ns/net "$@"; }`;

const families = {
  4: { address: (net: number, host: number) => `10.0.${net}.${host}`, suffix: "/24" },
  6: { address: (net: number, host: number) => `fd00:${net}::${host}`, suffix: "/64 nodad" },
};

async function exchange(setUp: readonly string[], addresses: readonly string[]): Promise<unknown> {
  const peer = (node: number) =>
    `on ${node} "${process.execPath}" "${import.meta.dir}/fragments_peer.ts" ${node} ${addresses.join(" ")}`;
  // Node 2 ends with its input, which is the output of node 1.
  const script = [hosts, ...setUp, `${peer(1)} | tee /dev/fd/3 | ${peer(2)}`].join("\n");
  const child = Bun.spawn([...apart, "bash", "-c", `exec 3> >(cat)\n${script}`], { stdin: "pipe" });
  return await new Response(child.stdout).json();
}

for (
  const [family, mtu, mtuBytes] of [[4, 1_420, 1_392], [6, 1_450, 1_402], [6, 1_280, 1_232], [
    4,
    9_000,
    8_972,
  ]] as const
) {
  withNetworks(`on an IPv${family} LAN with an MTU of ${mtu}, datagrams fill the frames`, async () => {
    const { address, suffix } = families[family];
    const setUp = [
      "ip link add name wire netns $pid1 type veth peer name wire netns $pid2",
      ...[1, 2].flatMap((node) => [
        `on ${node} ip link set wire up mtu ${mtu}`,
        `on ${node} ip address add ${address(1, node)}${suffix} dev wire`,
      ]),
    ];
    expect(await exchange(setUp, [address(1, 1), address(1, 2)])).toEqual({ mtuBytes, fragmented: 0 });
  });
}

for (const family of [4, 6] as const) {
  withNetworks(`over IPv${family}, datagrams fit a hop of 1 280 bytes behind a router`, async () => {
    const { address, suffix } = families[family];
    const setUp = [
      "echo 1 | tee /proc/sys/net/ipv4/ip_forward > /proc/sys/net/ipv6/conf/all/forwarding",
      ...([[1, 1_500], [2, 1_280]] as const).flatMap(([node, mtu]) => [
        `ip link add name to${node} mtu ${mtu} up type veth peer name wire netns $pid${node}`,
        `ip address add ${address(node, 9)}${suffix} dev to${node}`,
        `on ${node} ip link set wire up mtu ${mtu}`,
        `on ${node} ip address add ${address(node, 1)}${suffix} dev wire`,
        `on ${node} ip -${family} route add default via ${address(node, 9)}`,
      ]),
    ];
    expect(await exchange(setUp, [address(1, 1), address(2, 1)])).toEqual({ mtuBytes: 1_200, fragmented: 0 });
  });
}
