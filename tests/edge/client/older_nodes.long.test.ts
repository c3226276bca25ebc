/** This client against nodes of the earlier releases, which have no batch route. */
import { expect } from "bun:test";
import { connect } from "../../../edge/client.ts";
import { newHttpClient } from "../../../edge/client/http_client.ts";
import type { Send } from "../../../edge/client/send.ts";
import { needsRelease, OlderRelease } from "../../harness/older_release.ts";
import { RealCluster } from "../../harness/real_cluster.ts";

for (const commit of ["d04397d", "c2bd5cb"]) {
  needsRelease(commit)(`concurrent calls fall back to single requests at a node of ${commit}`, async () => {
    await using older = await OlderRelease.of(commit);
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
    const http = await newHttpClient(() => false);
    let batches = 0;
    const send: Send = (url, outgoing) => {
      if (url.endsWith("/v1/batch")) batches++;
      return http.send(url, outgoing);
    };
    await using client = connect(cluster.nodes[0]!.url, { send, batch: true, onClose: http.close });
    const log = client.log("once");
    await log.create();
    const keys = Array.from({ length: 100 }, (_, index) => `key/${index}`);
    // The node refuses these batches before it has read their large bodies.
    const written = await Promise.all(keys.map((key) => client.kv.insert(key, key.padEnd(8_000))));
    expect(written.every(({ ok }) => ok)).toBeTrue();
    const refused = batches;
    expect(refused).toBeGreaterThan(0);
    expect((await client.kv.getMany(keys)).map((entry) => entry!.text().trimEnd())).toEqual(keys);
    await Promise.all(keys.flatMap((key) => [log.append(key), client.kv.delete(key)]));
    expect([(await log.info()).next, (await client.kv.scan()).entries, batches]).toEqual([100, [], refused]);
  }, 120_000);
}
