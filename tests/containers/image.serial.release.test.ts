/** The release's image, built from the release's archive as tools/release/try.sh does, and a newcomer's first commands. */
import { expect } from "bun:test";
import { join } from "node:path";
import { version } from "../../edge/version.ts";
import { run } from "../../tools/release/run.ts";
import { Engine, releaseImage, testMsMax, withEngine } from "./engine.ts";
import { Writer } from "./writer.ts";

const root = join(import.meta.dir, "../..");
const url = "http://127.0.0.1:4100";

withEngine(
  "the release's image passes its smoke test, and its advice starts a node with a token",
  async () => {
    await using engine = await Engine.start("docker");
    await run([process.execPath, "tools/release.ts", "--only", "linux-x64", "--out", engine.path("assets")], {
      cwd: root,
    });
    await engine.run("tar -xzf assets/carillon-linux-x64.tar.gz");
    await engine.buildReleaseImage("carillon-linux-x64");
    engine.copy(join(root, "tools/release/smoke.sh"), "smoke.sh");
    expect(
      await engine.run(
        `docker run --rm --read-only --volume /var/lib/carillon --env TMPDIR=/var/lib/carillon \\
      --entrypoint sh ${releaseImage} -c "$(cat smoke.sh)" smoke.sh ${version} carillon`,
      ),
    ).toContain("has kept a write across a crash");

    const bare = await engine.attempt(`docker run --rm ${releaseImage}`);
    const advice = "docker run -p 127.0.0.1:4100:4100 IMAGE dev";
    expect([bare.code, bare.stderr]).toEqual([2, expect.stringContaining(advice)]);

    const node = engine.spawn(`${advice.replace("IMAGE", releaseImage)} > printed 2> warnings`);
    const exported = await engine.until("grep 'export CARILLON_TOKEN=' printed");
    const refused = await engine.attempt(`carillon kv put hello world --url ${url}`);
    expect([refused.code === 0, refused.stderr]).toEqual([false, expect.stringContaining("token")]);
    expect(await engine.run(`${exported}carillon kv put hello world > /dev/null; carillon kv get hello`))
      .toBe("world");
    await engine.until("docker ps --quiet --filter health=healthy | grep .");
    await engine.run("docker stop $(docker ps --quiet)");
    expect([await node.exited, engine.read("warnings")]).toEqual([0, ""]);
  },
  testMsMax,
);

withEngine(
  "with a volume, a dev node keeps every acknowledged write when its container is killed",
  async () => {
    await using engine = await Engine.start("docker");
    await engine.buildReleaseImage();
    engine.write("secrets/clients/app.token", crypto.randomUUID());
    const start =
      `docker run --detach --name dev -p 127.0.0.1:4100:4100 -v carillon:/var/lib/carillon ${releaseImage} \\
    dev --data /var/lib/carillon/data --token $(cat secrets/clients/app.token)`;
    await engine.run(start);
    const writer = await Writer.start(engine, { directory: ".", urls: [url] });
    await writer.progresses(100);
    await engine.run(`docker rm --force dev; ${start}`);
    await writer.finish();
  },
  testMsMax,
);
