/** What a team goes through on every platform, after `Operator.install` of the cluster "c". */
import { expect } from "bun:test";
import type { Shell } from "../deploy/operator.ts";

/** `via`: the flags that name a node for `rollout fetch`. */
export async function expectShareable(operator: Shell, platform: string, via: string): Promise<void> {
  const mine = `deploy/${platform}`;
  const up = (directory: string): Promise<string> =>
    operator.run(`sh ${directory}/up.sh --wait 60s 2>&1 || echo "exit $?"`);
  const unchanged = /^up to date and ready: .*\n$/;

  await operator.run(
    `cp -a ${mine} theirs; echo second-value > ${mine}/secrets/node/extra; sed -i 's/$/rotated/' ${mine}/secrets/token*`,
  );
  expect(await up(mine)).toMatch(/secrets\/node\/extra: changed[^]*up to date and ready/);
  const refused = await up("theirs");
  expect(refused).toMatch(
    /secrets\/token.*, secrets\/node\/extra that this directory has not seen[^]*exit 4/,
  );
  expect(refused).not.toMatch(/second-value|rotated/);
  await operator.run(`carillon rollout fetch --dir theirs; diff -r ${mine}/secrets theirs/secrets`);
  expect(await up("theirs")).toMatch(unchanged);

  // The node's check finds that this secret is missing.
  await operator.run(`cd theirs; echo third-value > secrets/node/extra
    printf '[backup]\\nto = "s3://b/c"\\nrecipients = []\\nendpoint = "http://localhost:9"\\naccessKeyId = "file:/etc/carillon/extra"\\nsecretAccessKey = "file:/etc/carillon/none"\\n' >> carillon.toml`);
  expect(await up("theirs")).toMatch(/Cannot install .*none[^]*exit 2/);
  expect(await up(mine)).toMatch(unchanged);

  // Only a start finds this. The executable and the secret go back too.
  await operator.run(
    `sed 's#/tls.key#/none.key#' ${mine}/carillon.toml > theirs/carillon.toml; echo >> theirs/carillon`,
  );
  expect(await up("theirs")).toMatch(
    /Cannot start .*none\.key.* is back on its previous files, and is ready[^]*exit 2/,
  );
  expect(await up(mine)).toMatch(unchanged);

  const rebuilt = await operator.run(
    `rm -r theirs; carillon rollout fetch --dir rebuilt --platform ${platform} --name c ${via}`,
  );
  expect(rebuilt.match(/(?<=^warning: secrets\/)\S+/gm)).toEqual([
    "tls/ca.key",
    "clients/app.token",
    "clients/metrics.token",
  ]);
  const lost = [
    ".rollout",
    ".generated",
    "ca.key",
    "backup.key",
    "clients",
    ...platform === "kubernetes" ? ["carillon"] : [],
  ];
  await operator.run(`diff -rB ${lost.map((name) => `-x ${name}`).join(" ")} ${mine} rebuilt`);
  expect(await operator.run("find rebuilt/secrets -perm /077")).toBe("");
  expect(await up("rebuilt")).toMatch(unchanged);

  // A fresh clone.
  await operator.run("rm -r rebuilt/secrets rebuilt/.rollout; cd rebuilt; carillon rollout fetch");
  expect(await up("rebuilt")).toMatch(unchanged);
  await operator.run("rm -r rebuilt");
}
