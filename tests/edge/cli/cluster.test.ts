/**
 * Three node processes as an operator sees them: the table of `status`, events, and each node's log.
 */
import { expect, test } from "bun:test";
import { RealCluster } from "../../harness/real_cluster.ts";
import { runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTimeUnlessBinary } from "../../harness/virtual_time.ts";

onVirtualTimeUnlessBinary();

/** The lines a node wrote that are events. */
function logged(output: string): Record<string, unknown>[] {
  return output.split("\n").filter((line) => line.startsWith("{")).map((line) => JSON.parse(line)).filter((
    { kind },
  ) => kind !== "notice");
}

const rowsOf = (table: string): string[][] => table.trimEnd().split("\n").map((line) => line.split("\t"));

const isAboutRole = ({ kind }: Record<string, unknown>): boolean =>
  kind === "follows" || kind === "coordinates" || kind === "leaderless";

test(
  "status queries every node; a killed node shows in status, in events and in the others' logs",
  async () => {
    await using cluster = await RealCluster.start({ durability: "async" });
    // A busy machine can cause an election at any time, and make a node miss the command's timeout.
    const { coordinator, other, rows } = await until("a full status without an election", async () => {
      const coordinator = await cluster.coordinator();
      const other = cluster.nodes.find((node) => node !== coordinator)!;
      const { code, stdout } = await runProgram(["status"], { env: { CARILLON_URL: other.url } });
      const rows = rowsOf(stdout);
      const rowOf = (name: string) => rows.find((row) => row[0] === name)!;
      return code === 0 && rowOf("main")[3] === coordinator.name &&
        cluster.nodes.every(({ name }) => rowOf(name).length === 10 && !rowOf(name).includes("")) &&
        { coordinator, other, rows };
    });
    const carillon = (args: readonly string[]) => runProgram(args, { env: { CARILLON_URL: other.url } });
    expect(rows[0]!.join()).toContain("ready");
    for (const node of cluster.nodes) {
      const row = rows.find(([name]) => name === node.name)!;
      const [, , roles, http, groups, rtt, lag, disk, up, memory] = row;
      expect(memory).toMatch(/^\d+ MiB of [\d.]+ [MG]iB$/);
      expect([roles, http, groups]).toEqual([
        node === coordinator ? "coordinator(main)" : "acceptor",
        node.url,
        "main",
      ]);
      expect(rtt).toMatch(node === other ? /^\(this\)$/ : /^\d+\.\d ms$/);
      expect([lag, disk, up]).toEqual([
        expect.stringMatching(/^\d+( \(.*\))?$/),
        expect.stringMatching(/^\d+ MiB$/),
        expect.stringMatching(/ (ms|s)$/),
      ]);
    }
    expect(rows.find(([name]) => name === "main")!.slice(1, 4)).toEqual([
      "star",
      "n1 n2 n3",
      coordinator.name,
    ]);

    // A node reports what has happened a moment later, and the binary's commands are faster than that.
    await until("its start is reported", () => other.output.includes('"kind":"ready"'));
    const before: string = JSON.parse((await carillon(["events", "--json"])).stdout).next;
    const following = carillon(["events", "--follow", "--after", before, "-n", "2"]);
    // Otherwise the third node may take over before `other` has noticed that the coordinator is gone.
    const third = cluster.nodes.find((node) => node !== coordinator && node !== other)!;
    third.signal("SIGSTOP");
    await coordinator.kill();
    const [led, { group, lost, why }] = await until("the loss of the coordinator is logged", () => {
      const lines = logged(other.output);
      const roles = lines.filter(isAboutRole).slice(-2);
      const peer = lines.findLast(({ kind, peer }) =>
        peer === coordinator.name && (kind === "suspected" || kind === "returned")
      );
      return peer?.["kind"] === "suspected" && roles[1]?.["kind"] === "leaderless" &&
        [roles[0]!, roles[1]] as const;
    });
    // It is the killed node, unless there was an election after the status.
    expect([group, lost, typeof why]).toEqual(["main", led["coordinator"] ?? other.name, "string"]);
    third.signal("SIGCONT");
    await until("the failover", () => logged(other.output).findLast(isAboutRole)!["kind"] !== "leaderless");

    const followed = rowsOf((await following).stdout);
    expect(followed.length).toBe(2);
    expect(rowsOf((await carillon(["events", "--after", before])).stdout).slice(0, 2)).toEqual(followed);
    const told = rowsOf((await carillon(["events"])).stdout);
    expect(new Set(told.map(([, node]) => node))).toEqual(new Set([other.name]));
    expect(told.map(([, , kind]) => kind)).toEqual(expect.arrayContaining(["suspected", "leaderless"]));
    expect(told.map(([, , kind, text]) => `${kind} ${text}`)).toContainEqual(
      expect.stringContaining(`leaderless lost the coordinator of group main, ${lost}: `),
    );

    const later = await until("the two remaining nodes are ready", async () => {
      const status = await carillon(["status"]);
      return status.stdout.split("\n")[0]!.includes("ready, but nodes are missing · 2 of 3 nodes") && status;
    });
    expect(later.code).toBe(5);
    expect(later.stdout).toContain(
      `${other.name} has no connection to node ${coordinator.name}: is it running?`,
    );
    const dead = rowsOf(later.stdout).find(([name]) => name === coordinator.name)!;
    expect(dead.slice(5)).toEqual(["cut off", "", "", "", ""]);

    const lines = logged(other.output);
    expect(lines.map(({ kind }) => kind)).toEqual(
      expect.arrayContaining(["ready", "follows", "suspected", "leaderless"]),
    );
    for (const { at, node, text } of lines) {
      expect([new Date(String(at)).toISOString(), node, typeof text]).toEqual([at, other.name, "string"]);
    }
  },
  60_000,
);
