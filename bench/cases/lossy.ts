/** Puts over a lossy path, for any link driver, path and version. */
import { basename } from "node:path";
import { builtCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags, usageError } from "../command/flags.ts";
import type { Sample } from "../load/measure.ts";
import { machine, printLine, printTable, progress } from "../report/results.ts";
import { sum } from "../report/statistics.ts";
import { count, spread } from "../report/table.ts";
import { measureLossy, type Start } from "../scenarios/lossy.ts";
import { etcdInstalled } from "../systems/etcd.ts";
import { congestionControls } from "../systems/network.ts";
import { commandAt, get, startWideCarillon, startWideEtcd } from "../systems/wide_area.ts";

const options = parseFlags(
  "lossy",
  {
    systems: flag.choices(["auto", "udp", "h2", "etcd"], "this version with a link driver, or etcd"),
    against: flag.path("an executable or checkout of another version, which is also measured, with auto"),
    tcp: flag.choices(congestionControls, "TCP's congestion control"),
    loss: flag.numbers("random loss in each direction, in percent", "0,0.1,0.5,2"),
    rtt: flag.number("round-trip time in milliseconds", 80),
    megabits: flag.number("rate of a bottleneck between any two nodes (default: none)"),
    "udp-loss": flag.number("additional loss of UDP packets, in percent"),
    "udp-megabits": flag.number("rate above which UDP packets are dropped"),
    callers: flag.count("closed-loop callers", 512),
    bytes: flag.count("size of a value", 1_000),
    seconds: flag.number("duration of each measurement", 5),
    "warm-up": flag.number("seconds of load before each measurement", 5),
    rounds: flag.count("rounds, in each of which all systems take turns", 1),
    links: flag.toggle("show the coordinator's link statistics after each measurement"),
    binary: flag.binary,
    dir: flag.directory,
  },
  `Each measurement starts a new cluster in network namespaces with an MTU of 1 500 bytes, and takes about 13 seconds.
Needs Linux, iproute2, user namespaces and /dev/net/tun. The machine's own network is not changed.`,
);
if (options.systems.includes("etcd") && !etcdInstalled()) {
  usageError("this case needs etcd (Debian: etcd-server), or --systems auto,udp,h2");
}

const { dir: directory, against } = options;
const command = options.binary === undefined ? builtCommand() : commandAt(options.binary);
const systems = new Map(options.systems.map((driver): [string, Start] => [
  driver,
  (network) =>
    driver === "etcd"
      ? startWideEtcd(network, directory)
      : startWideCarillon(network, { directory, command, driver }),
]));
if (against !== undefined) {
  const other = { directory, command: commandAt(against), driver: "auto" } as const;
  systems.set(`${basename(against)}, auto`, (network) => startWideCarillon(network, other));
}

function sample(start: Start, tcp: typeof options.tcp[number], lossPercent: number): Promise<Sample> {
  const udp = { udpLossPercent: options["udp-loss"], udpMegabits: options["udp-megabits"] };
  return measureLossy(start, {
    path: { roundTripMs: options.rtt, megabits: options.megabits, lossPercent, ...udp },
    tcp,
    callers: options.callers,
    valueBytes: options.bytes,
    warmUpMs: options["warm-up"] * 1_000,
    measureMs: options.seconds * 1_000,
    async inspect(coordinator) {
      if (!options.links || start === systems.get("etcd")) return;
      progress(await (await get(coordinator, "/v1/links")).text());
    },
  });
}

const rows = options.tcp.flatMap((tcp) =>
  [...systems].map(([name, start]) => ({ name, start, tcp, cells: options.loss.map((): Sample[] => []) }))
);
for (let round = 0; round < options.rounds; round++) {
  for (const [column, loss] of options.loss.entries()) {
    for (const { name, start, tcp, cells } of round % 2 === 0 ? rows : rows.toReversed()) {
      const measured = await sample(start, tcp, loss);
      cells[column]!.push(measured);
      progress(`${name}, ${tcp}, ${loss} % loss: ${count(measured.operationsPerSecond)} puts/s`);
    }
  }
}

printLine(machine(directory));
printLine(`${options.callers} callers, ${options.bytes} bytes, round trip ${options.rtt} ms\n`);
for (const [title, field] of [["puts/s", "operationsPerSecond"], ["p99 ms", "p99Ms"]] as const) {
  printTable(
    [title, "TCP", ...options.loss.map((loss) => `${loss} % loss`), "failed"],
    rows.map(({ name, tcp, cells }) => [
      name,
      tcp,
      ...cells.map((cell) => spread(cell.map((one) => one[field]), count)),
      count(sum(cells.flat().flatMap(({ failures }) => Object.values(failures)))),
    ]),
  );
}
