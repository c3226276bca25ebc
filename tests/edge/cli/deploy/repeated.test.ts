/** `deploy --force` keeps what the flags of an earlier run have chosen. */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployed, filesIn, newFolder, severalOnLoopback } from "./kit.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const layout =
  "--name c --regions fra,iad,sin --nodes-per-region 3 --survive region --replicas all --local-reads home --global g/";
const backups = "--backup-to /mnt/b --backup-every 2h --backup-encrypt";

test.each([
  ["systemd", `${layout} ${backups} --hosts a.invalid`],
  ["systemd --config own.toml", `${backups} --tls`],
  ["kubernetes", `${layout} --no-tls --image a.invalid/c@sha256:00ff`],
  ["fly", "--no-tls --image a.invalid/c:1"],
])("%s keeps %s", async (always, once) => {
  const cwd = mkdtempSync(join(root, "in-"));
  writeFileSync(join(cwd, "own.toml"), severalOnLoopback([5001, 5002, 5003, 5004, 5005, 5006]).text);
  await deployed(cwd, `${always} ${once}`.split(" "));
  const before = filesIn(cwd);
  await deployed(cwd, `${always} --force`.split(" "));
  expect(filesIn(cwd)).toEqual(before);
});
