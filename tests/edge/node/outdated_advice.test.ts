/** The advice for a node whose file lacks an edit that the cluster has accepted. */
import { expect } from "bun:test";
import { wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { Site, splitAt } from "./edit_kit.ts";

slow.test.each(["kept", "wiped"])(
  "a node with an outdated file is told to take its peers' file: %s",
  async (disk) => {
    await using site = await Site.start(3, splitAt("x"));
    site.cluster.kill("n3");
    await site.edit(splitAt("m"), ["n1", "n2"]);
    await site.cluster.node("n1").kv.put("user/ada", "Ada", { timeoutMs: 10_000 });
    await site.edit(splitAt("x"), ["n3"], disk === "wiped" ? wipe : undefined);
    const advice =
      "If this node's file is outdated, copy the groups and key ranges from the file of a running node, and only restart this one. Otherwise restore";
    expect(String(await site.refusalOf("n3"))).toContain(advice);
    // A supervisor restarts the node before an operator reads its log.
    for (let starts = 0; starts < 2; starts++) {
      await site.edit(splitAt("x"), ["n3"]);
      expect(String(await site.refusalOf("n3"))).toContain(advice);
    }
    await site.edit(splitAt("m"), ["n3"]);
    await site.cluster.ready();
    expect(await site.read("n3", "user/ada")).toBe("Ada");
  },
);
