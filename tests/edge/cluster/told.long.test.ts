/** The messages for a node that joins, and for one that returns after its removal. */
import { expect, test } from "bun:test";
import { clusterConfig, succeed } from "../../harness/operator.ts";
import { RealCluster } from "../../harness/real_cluster.ts";
import { runProgram } from "../../harness/program.ts";
import { until } from "../../harness/until.ts";

test(
  "an invited machine is told to listen where the others will look for it, and a removed one that it is removed",
  async () => {
    await using cluster = await RealCluster.start();
    const [n1, , n3] = cluster.nodes as [typeof cluster.nodes[0], unknown, typeof cluster.nodes[0]];
    const invite = async (http: string, env: Record<string, string>) =>
      await runProgram(["nodes", "invite", "n4", "--link", "n4.example:4101", "--http", http], {
        env: { CARILLON_URL: n1!.url, ...env },
      });
    const own = { CARILLON_TOKEN: "it's secret" };
    expect((await invite("http://n4.example:4200", own)).stdout).toMatch(
      /^env CARILLON_INVITATION=ci1_\S+ CARILLON_LISTEN_TOKEN='it'\\''s secret' carillon start --node\.data \.\/n4 --listen\.http :4200 --listen\.plaintext on\n$/,
    );
    const open = await invite("http://n4.example:4200", {});
    expect([open.stdout.includes("--listen"), open.stderr]).toEqual([
      false,
      expect.stringMatching(
        /set CARILLON_LISTEN_TOKEN there, and add: --listen.http :4200 --listen.plaintext on\n[^]*earlier invitation/,
      ),
    ]);
    // A TLS proxy connects to the node from the same machine, and admits callers with the token.
    for (const http of ["https://n4.example", "http://127.0.0.1:9"]) {
      expect((await invite(http, own)).stdout).toMatch(
        /^env CARILLON_INVITATION=ci1_\S+ CARILLON_LISTEN_TOKEN='it'\\''s secret' carillon start --node\.data \.\/n4\n$/,
      );
    }

    // It is suspended while the others remove it, so it misses the change in the log.
    n3!.signal("SIGSTOP");
    await succeed(n1!, "nodes remove n3");
    await until(
      "n3 has left",
      async () => (await clusterConfig(n1!)).nodes.every(({ name }) => name !== "n3"),
    );
    const from = n3!.output.length;
    n3!.signal("SIGCONT");
    expect(await n3!.exited()).toBe(8);
    expect(n3!.output.slice(from)).toContain("the cluster has removed it, and continues without its data");
  },
  60_000,
);
