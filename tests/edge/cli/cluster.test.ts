/**
 * Three node processes as an operator sees them: the table of `status`, events, and each node's log.
 */
import { expect, test } from "bun:test";
import { RealCluster } from "../../harness/real_cluster.ts";
import { runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";

/** The lines a node wrote that are events. */
function logged(output: string): Record<string, unknown>[] {
  return output.split("\n").filter((line) => line.startsWith("{")).map((line) => JSON.parse(line)).filter((
    { kind },
  ) => kind !== "notice");
}

test(
  "status queries every node; a killed node shows in status, in events and in the others' logs",
  async () => {
    await using cluster = await RealCluster.start({ durability: "async" });
    // A busy machine can cause an election at any time.
    const { coordinator, other, status } = await until("a status without an election", async () => {
      const coordinator = await cluster.coordinator();
      const other = cluster.nodes.find((node) => node !== coordinator)!;
      const status = await runProgram(["status"], { env: { CARILLON_URL: other.url } });
      return status.code === 0 && coordinator === await cluster.coordinator() &&
        { coordinator, other, status };
    });
    const carillon = (args: readonly string[]) => runProgram(args, { env: { CARILLON_URL: other.url } });
    const rows = status.stdout.split("\n").map((line) => line.split("\t"));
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
    await coordinator.kill();
    const followed = (await following).stdout.trimEnd().split("\n");
    expect(followed.length).toBe(2);
    // Wait for the failover.
    let told: string[][] = [];
    while (!told.some(([, , kind]) => kind === "follows" || kind === "coordinates")) {
      told = (await carillon(["events", "--after", before])).stdout.trimEnd().split("\n").map((line) =>
        line.split("\t")
      );
    }
    expect(told.slice(0, 2).map((cells) => cells.join("\t"))).toEqual(followed);
    expect(new Set(told.map(([, node]) => node))).toEqual(new Set([other.name]));
    expect(told.map(([, , kind]) => kind)).toEqual(expect.arrayContaining(["suspected", "leaderless"]));
    expect(told.find(([, , kind]) => kind === "leaderless")![3]).toContain(
      `lost the coordinator of group main, ${coordinator.name}: `,
    );

    const later = await carillon(["status"]);
    expect([later.code, later.stdout.split("\n")[0]]).toEqual([
      5,
      expect.stringContaining("ready, but nodes are missing · 2 of 3 nodes"),
    ]);
    expect(later.stdout).toContain(
      `${other.name} has no connection to node ${coordinator.name}: is it running?`,
    );
    const dead = later.stdout.split("\n").map((line) => line.split("\t")).find(([name]) =>
      name === coordinator.name
    )!;
    expect(dead.slice(5)).toEqual(["cut off", "", "", "", ""]);

    const lines = logged(other.output);
    expect(lines.map(({ kind }) => kind)).toEqual(
      expect.arrayContaining(["ready", "follows", "suspected", "leaderless"]),
    );
    const { group, lost, why } = lines.find(({ kind }) => kind === "leaderless")!;
    expect([group, lost, typeof why]).toEqual(["main", coordinator.name, "string"]);
    for (const { at, node, text } of lines) {
      expect([new Date(String(at)).toISOString(), node, typeof text]).toEqual([at, other.name, "string"]);
    }
  },
  60_000,
);
