/** A dry run of a change is refused exactly if the change is, with the same error, and changes nothing. */
import { expect } from "bun:test";
import { startRegional } from "../../harness/regional_cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const commands = `
  nodes invite eu1
  nodes invite eu9 --region EU
  nodes invite eu9 eu8 --region eu --link a:1
  nodes invite eu9 --region eu
  nodes replace eu1 --by eu9
  nodes replace eu1 --by nobody
  nodes remove eu9
  nodes remove nobody
  nodes drain nobody
  nodes drain eu2
  nodes drain eu2 --undo
  regions add nowhere
  regions add eu
  regions set eu --survive region
  regions set eu --replicas all
  regions remove us
  groups add extra --acceptors eu1,nobody
  groups add extra --acceptors eu1
  groups add extra --acceptors eu2
  groups set extra --acceptors eu1,eu2,eu3 --q1 1 --q2 1
  groups set extra --acceptors eu1,eu2,eu3
  keys move extra --prefix x/
  keys move nobody --prefix x/
  keys cancel extra
  groups remove extra
  keys split x/m us
  keys merge x/m
  keys merge zzz
  log move extra absent
  log move extra jobs
  log move us jobs
  log cancel us
  log cancel nobody
  keys move eu --prefix x/
  groups remove extra
  groups remove nobody
  global add g/
  global remove other/
  global remove g/ --to us
  place t/1/ us
  place t/1/ nowhere
  kv del --prefix t/1
  kv del --prefix t/1/
  erase t/
  erase t/1/ --unplace
  quota set t/*/ --keys 1
  quota set t/*/ --logs 1
  quota rm t/*/
  quota rm t/*/
  token create shop --read-only
  token revoke nobody
  regions remove us --to eu
  nodes remove us1
  nodes remove eu1 eu2 eu3`;

slow.test("each change of the cluster ends as its dry run does", async () => {
  await using cluster = await startRegional({ regions: { eu: 3, us: 1 } });
  const { admin, log } = cluster.node("eu1");
  await log("jobs").create();
  for (const line of commands.trim().split(/\n */)) {
    const end = async (...flags: string[]): Promise<unknown> => {
      const { code, stderr } = await cluster.carillon(1, [...line.split(" "), ...flags]);
      return { line, code, error: stderr.match(/✗.*/)?.[0] };
    };
    const { groups } = await admin.config();
    const dry = await end("--dry-run");
    expect((await admin.config()).groups).toEqual(groups);
    expect(await end()).toEqual(dry);
  }
});

slow.test("the dry run of a group's removal shows the cluster without it", async () => {
  await using cluster = await startRegional({ regions: { eu: 1 } });
  expect((await cluster.carillon(1, ["groups", "add", "extra", "--acceptors", "eu1"])).code).toBe(0);
  const words = ["groups", "remove", "extra", "--dry-run"];
  const { code, stdout } = await cluster.carillon(1, words);
  expect([code, stdout]).toEqual([0, expect.not.stringContaining("extra")]);
  const { groups } = JSON.parse((await cluster.carillon(1, [...words, "--json"])).stdout);
  expect(groups).toMatchObject([{ name: "eu" }]);
});
