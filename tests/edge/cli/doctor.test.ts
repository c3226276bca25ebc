/** The findings of `doctor`, from synthetic reports and from three running nodes. */
import { expect, test } from "bun:test";
import type { ClusterConfig } from "../../../edge/cluster/control.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { configurationFindings } from "../../../edge/cli/doctor/configuration.ts";
import { type Finding, findingsOf, type Report } from "../../../edge/cli/doctor/findings.ts";
import { withLinksFolded } from "../../../edge/cli/doctor/outages.ts";
import { isDiskFullIn, syncsIn } from "../../../edge/cli/doctor/samples.ts";
import type { LinkStatus } from "../../../edge/admin/api.ts";
import { Mtu } from "../../../edge/network/link/udp/mtu.ts";
import { RealCluster } from "../../harness/real_cluster.ts";
import { runProgram } from "../../harness/program.ts";
import { Simulation } from "../../harness/simulation/simulation.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime({ stepMs: 2 });

const good: LinkStatus = {
  peer: "sin-1",
  region: "sin",
  suspected: false,
  address: "sin-1.internal:4101",
  connected: true,
  connectedMs: 60_000,
  heardMsAgo: 10,
  driver: "udp",
  reason: "it answers",
  rttMs: 158,
  lossRatio: 0.001,
  mtuBytes: 1_452,
  congestionWindowBytes: 100_000,
  sentBytes: 1,
  receivedBytes: 1,
  retransmitted: 0,
  learnedKey: null,
  udp: { state: "open", failure: null, failingMs: null, passedBytes: 1_452, stuckBytes: null },
};

function report(name: string, link: Partial<LinkStatus> = {}, rest: Partial<Report> = {}): Report {
  return {
    name,
    url: `http://${name}:4100`,
    trouble: null,
    notReady: [],
    durability: "sync",
    links: { links: [{ ...good, ...link }], counts: null },
    clockAheadMs: 0,
    clockErrorMs: 1,
    syncs: { p50Ms: 0.5, p99Ms: 2.5, count: 512 },
    diskFull: false,
    ...rest,
  };
}

const lines = (reports: readonly Report[]): string[] =>
  findingsOf(reports).map(({ level, what, text, remedy }: Finding) =>
    `${{ fine: "✓", warning: "!", wrong: "✗" }[level]} ${what}: ${text}${
      remedy === null ? "" : ` → ${remedy}`
    }`
  );

/** The findings that are warnings or errors. */
const trouble = (one: Report): string[] =>
  lines([one, report("sin-1", { peer: one.name, rttMs: 158.4 })]).filter((line) => !line.startsWith("✓"));

test("healthy nodes yield four findings", () => {
  const sin = report("sin-1", { peer: "fra-1", rttMs: 158.4, driver: "h2" }, {
    clockAheadMs: 3.2,
    syncs: { p50Ms: 1, p99Ms: 5, count: 7 },
  });
  expect(lines([report("fra-1"), sin])).toEqual([
    "✓ nodes: all 2 respond and are ready",
    "✓ clock: 3 ms apart at most, measured to ± 2 ms",
    "✓ disk: the slowest of 2 is sin-1: fdatasync p50 ≤ 1 ms, p99 ≤ 5 ms (7 calls)",
    "✓ links: 2 of 2 connected: 1 over UDP, 1 over HTTP/2, round trips 158.0 to 158.4 ms",
  ]);
  expect(lines([report("dev", {}, { links: null, syncs: null, durability: "memory" })])).toEqual([
    "✓ nodes: dev is ready",
    "✓ disk: no node writes to its disk (durability memory)",
  ]);
});

test("packet loss and a small path MTU", () => {
  const udp = { ...good.udp!, passedBytes: 1_232, stuckBytes: 1_253 };
  expect(trouble(report("fra-1", { lossRatio: 0.12, mtuBytes: 1_232, udp }))).toEqual([
    "! udp fra-1→sin-1: 12 % packet loss; datagrams of 1253 bytes are dropped, so it sends at most 1232 → set link.mtu = 1232 in the configuration of fra-1 to skip path MTU discovery",
  ]);
  expect(trouble(report("fra-1", { lossRatio: 0.05 }))).toEqual([
    "! udp fra-1→sin-1: 5 % packet loss",
  ]);
  // What is too long for any path does not get through, and that is as it should be.
  expect(trouble(report("fra-1", { udp: { ...good.udp!, stuckBytes: 1_473 } }))).toEqual([]);
});

test("no MTU finding before the search ends, or while the peer is silent", () => {
  const mtu = new Mtu(1_452, 0);
  const seen = (link: Partial<LinkStatus> = {}): string[] => {
    const udp = { ...good.udp!, passedBytes: mtu.bytes, stuckBytes: mtu.stuckBytes };
    return trouble(report("fra-1", { mtuBytes: mtu.bytes, udp, ...link }));
  };
  // The path carries 1240 bytes.
  const sizes = new Set<number>();
  while (mtu.probeAt === 0) {
    expect(seen()).toEqual([]);
    const bytes = mtu.probeBytes;
    sizes.add(bytes);
    mtu.probed(bytes);
    if (bytes <= 1_240) mtu.probeAcked(bytes, 0);
    else mtu.probeLost(bytes, 0);
  }
  expect(sizes.size).toBeGreaterThan(2);
  expect(seen()).toEqual([expect.stringContaining(`sends at most ${mtu.bytes} →`)]);
  expect(seen({ connected: false, lossRatio: 0.9 })).toEqual([expect.stringMatching(/^✗ link fra-1→sin-1/)]);
  // As after a peer has stopped responding.
  mtu.reset(0);
  expect(seen()).toEqual([]);
});

test("a node admitted by a join token: the finding has its key line", () => {
  const reports = ["fra-1", "iad-1"].map((name) => report(name, { learnedKey: "ck1_a" }));
  const told = (all: readonly Report[]): string[] => lines(all).filter((line) => line.includes("join"));
  expect(told([...reports, report("sin-1", { peer: "fra-1" })])).toEqual([
    '! join sin-1: fra-1, iad-1 have learned its key from its join token → replace "join" with key = "ck1_a" in its [[nodes]] entry',
  ]);
  expect(told([reports[0]!, report("iad-1", { learnedKey: "ck1_b" })]).map((line) => line.slice(0, 26)))
    .toEqual([
      "! join sin-1: fra-1 has le",
      "! join sin-1: iad-1 has le",
    ]);
});

test("a stopped node of a large cluster yields two findings on a terminal, whatever was refused long ago", () => {
  const lost = { ...good, connected: false, heardMsAgo: 9_000 };
  const counts = { handshakes: 20, handshakesRefused: 11, datagramsIgnored: 0 };
  const others = ["a", "b", "c", "d"].map((name) =>
    report(name, {}, { links: { links: [lost], counts }, refusalsHaveStopped: true })
  );
  const subjects = (peer: Report) =>
    withLinksFolded(findingsOf([...others, peer])).filter(({ level }) => level !== "fine").map(({ what }) =>
      what
    );
  expect(subjects(report("sin-1", {}, { trouble: "no server is listening" })))
    .toEqual(["node sin-1", "links"]);
  expect(subjects(report("sin-1", { peer: "a" }))).toEqual(expect.arrayContaining(["link d→sin-1", "keys"]));
  expect(trouble(report("a", { connected: false, address: "" }))[0]).toContain("reach its link port over");
});

test("blocked UDP, and no connection at all", () => {
  const udp = {
    state: "failing",
    failure: "no answer in 3 s",
    failingMs: 61_000,
    passedBytes: null,
    stuckBytes: null,
  } as const;
  const narrow = { lossRatio: null, mtuBytes: null, udp };
  expect(trouble(report("fra-1", { ...narrow, driver: "h2" }))).toEqual([
    "✗ udp fra-1→sin-1: UDP does not work, for 61.0 s now: no answer in 3 s; the link uses HTTP/2 instead → allow UDP from fra-1 to port 4101 of sin-1, and check that its link.driver is not h2",
  ]);
  expect(trouble(report("fra-1", { ...narrow, connected: false, connectedMs: null, heardMsAgo: 12_345 })))
    .toEqual([
      "✗ link fra-1→sin-1: no connection to sin-1.internal:4101, last contact 12.3 s ago; over UDP: no answer in 3 s → if sin-1 is running, check that it lists the key of fra-1, and that fra-1 can reach its port 4101 over TCP and UDP",
    ]);
  expect(
    trouble(
      report("fra-1", { connected: false, heardMsAgo: null, udp: null, mtuBytes: null, lossRatio: null }),
    )[0],
  ).toContain(
    "no connection to sin-1.internal:4101, never connected →",
  );
});

test("nodes, clocks, disks and keys", () => {
  expect(trouble(report("fra-1", {}, { trouble: "Cannot reach it", links: null }))).toEqual([
    "✗ node fra-1: does not respond at http://fra-1:4100: Cannot reach it → if it is not running, start it: carillon start",
  ]);
  expect(trouble(report("fra-1", {}, { trouble: "", url: "", links: null }))).toEqual([
    '! node fra-1: cannot be queried: its entry in the configuration has no http address → add http = "http://fra-1:4100" to its [[nodes]] entry',
  ]);
  expect(trouble(report("fra-1", {}, { notReady: ["group eu has no coordinator yet"] }))).toEqual([
    "✗ node fra-1: is not ready: group eu has no coordinator yet → carillon status --url http://fra-1:4100",
  ]);
  expect(trouble(report("fra-1", {}, { clockAheadMs: 400 }))).toEqual([
    "! clock: fra-1 is 400 ms ahead of sin-1, measured to ± 2 ms → run a time service such as chrony on sin-1 and fra-1",
  ]);
  // The measurement is too imprecise for a finding.
  expect(trouble(report("fra-1", {}, { clockAheadMs: 400, clockErrorMs: 380 }))).toEqual([]);
  expect(trouble(report("fra-1", {}, { diskFull: true, syncs: { p50Ms: 10, p99Ms: 100, count: 9 } })))
    .toEqual([
      "✗ disk: fra-1 refuses writes: its disk is full → free some space on its disk; df -h shows the usage",
      "! disk: fra-1: fdatasync p50 ≤ 10 ms, p99 ≤ 100 ms (9 calls) → every write waits for this: use a faster or dedicated disk",
    ]);
  const refused = {
    ...report("fra-1").links!,
    counts: { handshakes: 0, handshakesRefused: 3, datagramsIgnored: 0 },
  };
  expect(trouble(report("fra-1", {}, { links: refused }))[0]).toStartWith(
    "! keys: fra-1 has refused 3 connections since its start",
  );
});

test("a recovery is suggested for a missing quorum, unless nodes are refused for their release", () => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name, connected: name === "n1" }));
  const configurationGroup = { name: "+cluster", acceptors: ["n1", "n2", "n3"] };
  const cluster = { nodes, configurationGroup } as unknown as ClusterConfig & ClusterStatus;
  const blocked = [{ group: "eu", by: ["us"], commands: 1, sinceMs: 0, keys: [], logs: [], messages: true }];
  const remedies = (refused: readonly string[]): (string | null)[] => {
    const refusals = refused.map((name) => ({ name, refusal: `node ${name} is refused. Upgrade it` }));
    const reports = [report("n1", {}, { refusals, blocked })];
    return [...findingsOf(reports), ...configurationFindings(cluster, cluster, reports)]
      .filter(({ level, what }) => level === "wrong" && what !== "release").map(({ remedy }) => remedy);
  };
  expect(remedies([])).toEqual(Array(2).fill(expect.stringContaining("carillon recover")));
  expect(remedies(["n2", "n3"])).toEqual(
    Array(2).fill(
      "follow the upgrade steps above first: nodes that are refused for their release (n2, n3) are not lost",
    ),
  );
});

test("parsing metrics", () => {
  const bucket = (le: string, total: number): string =>
    `carillon_journal_sync_duration_seconds_bucket{le="${le}"} ${total}\n`;
  expect(syncsIn(bucket("0.0005", 60) + bucket("0.001", 99) + bucket("+Inf", 100))).toEqual({
    p50Ms: 0.5,
    p99Ms: 1,
    count: 100,
  });
  expect([syncsIn(""), syncsIn(bucket("+Inf", 0))]).toEqual([null, null]);
  expect(["carillon_disk_full 1\n", "carillon_disk_full 0\n"].map(isDiskFullIn)).toEqual([true, false]);
});

test(
  "three nodes: links, a healthy cluster, and the findings after a node is killed",
  async () => {
    await using cluster = await RealCluster.start({ durability: "async" });
    const [n1, n2, n3] = cluster.nodes;
    const carillon = (...args: string[]) => runProgram(args, { env: { CARILLON_URL: n1!.url } });
    const rows = (await carillon("links")).stdout.trimEnd().split("\n").map((line) => line.split("\t"));
    expect(rows.map(([peer, , state]) => [peer, state])).toEqual([["n2", "connected"], ["n3", "connected"]]);
    for (const [, driver, , rtt] of rows) {
      expect([driver, rtt]).toEqual([
        expect.stringMatching(/^(udp|h2)$/),
        expect.stringMatching(/ ms$/),
      ]);
    }
    const { node, links } = JSON.parse((await carillon("links", "--json")).stdout);
    expect([node, links.map(({ address }: LinkStatus) => address)]).toEqual([
      "n1",
      [n2, n3].map((peer) => `127.0.0.1:${peer!.linkPort}`),
    ]);

    // A busy machine can cause an election at any time, which doctor rightly reports.
    let well = await carillon("doctor");
    await until(
      () => `a healthy cluster:\n${well.stdout}`,
      async () => well.code === 0 || (well = await carillon("doctor")).code === 0,
    );
    expect(well.stdout.split("\n").filter((line) => !/^[✓!]/.test(line))).toEqual([""]);
    expect(well.stdout).toContain("✓\tnodes\tall 3 respond and are ready\n");
    expect(well.stdout).toContain("✓\tlinks\t6 of 6 connected: ");
    expect([well.code, well.stderr]).toEqual([0, ""]);

    await n3!.kill();
    await n2!.kill();
    // One of three has no quorum: it is not ready, and reports why.
    for (;;) {
      const { findings } = JSON.parse((await carillon("doctor", "--json")).stdout) as { findings: Finding[] };
      const own = findings.filter(({ what }) => what === "node n1").map(({ text }) => text);
      if (own.some((text) => text.startsWith("is not ready: quorum: group main has no coordinator"))) break;
    }
    n2!.start();
    for (;;) {
      const { code, stdout } = await carillon("doctor", "--json");
      const wrong = (JSON.parse(stdout).findings as Finding[]).filter(({ level }) => level === "wrong").map((
        { what },
      ) => what);
      // The two others are ready again after a while.
      if (wrong.filter((what) => what.startsWith("node")).join() !== "node n3") continue;
      if (!["link n1→n3", "link n2→n3"].every((way) => wrong.includes(way))) continue;
      expect(code).toBe(1);
      break;
    }
  },
  60_000,
);

slow.test(
  "a firewall that blocks UDP is detected, reported and explained, and so is its removal",
  async () => {
    await using cluster = await RealCluster.start({ durability: "memory" });
    const [n1, , n3] = cluster.nodes;
    const carillon = (...args: string[]) => runProgram(args, { env: { CARILLON_URL: n1!.url } });
    const driverOf = async (peer: string): Promise<string | undefined> =>
      (JSON.parse((await carillon("links", "--json")).stdout).links as LinkStatus[]).find((link) =>
        link.peer === peer
      )!.driver;
    await until("the link uses UDP", async () => await driverOf("n3") === "udp");
    const unblock = Simulation.current!.blockUdp(n3!.machine!);
    await until("the link falls back to HTTP/2", async () => await driverOf("n3") === "h2");
    expect(await driverOf("n2")).toBe("udp");

    const { code, stdout } = await carillon("doctor");
    const told = stdout.split("\n").map((line) => line.split("\t")).find(([, what]) => what === "udp n1→n3")!;
    expect(told).toEqual([
      "✗",
      "udp n1→n3",
      expect.stringMatching(/^UDP does not work, .+; the link uses HTTP\/2 instead$/),
      `allow UDP from n1 to port ${n3!.linkPort} of n3, and check that its link.driver is not h2`,
    ]);
    expect(code).toBe(1);
    const switched = async (): Promise<string[]> => {
      const lines = (await carillon("events")).stdout.split("\n").map((line) => line.split("\t"));
      return lines.filter(([, , kind, text]) => kind === "link-driver" && text!.includes("n3")).map((
        [, , , text],
      ) => text!.split(":")[0]!);
    };
    await until(
      "the switch is reported",
      async () => (await switched()).at(-1) === "reaches node n3 over HTTP/2",
    );

    unblock();
    await until(
      "the switch is reported",
      async () => (await switched()).at(-1) === "reaches node n3 over UDP",
    );
    // Each of the three sees it within a second of the others.
    await until("doctor finds no error", async () => (await carillon("doctor")).code === 0);
  },
  60_000,
);
